//! Walks a message and its layout together, in one pass.

use relay_accel_books::{Level, read_changes, read_side};

use super::node::{Form, Node};
use super::row::Row;
use crate::exchanges::{Best, DecimalsOf};
use crate::json::Scanner;

/// What the message is read as. Only trades may have several rows.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'l> {
    Trades,
    Quote,
    Delta(DecimalsOf<'l>),
}

#[derive(Default)]
enum Side<'a> {
    #[default]
    Absent,
    Levels(Vec<Level>),
    /// It came before the symbol, on which its decimals depend, or its levels are no pairs of strings.
    Text(&'a [u8]),
}

pub(super) struct Reader<'a, 'l> {
    json: Scanner<'a>,
    wanted: Wanted<'l>,
    sides: [Side<'a>; 2],
    /// The levels of both sides, if the message has them in one list.
    changes: Option<&'a [u8]>,
    /// The rows in an array of trades, without the values around it.
    pub(super) items: Vec<Row<'a>>,
}

impl<'a, 'l> Reader<'a, 'l> {
    pub(super) fn new(message: &'a [u8], wanted: Wanted<'l>) -> Self {
        Self { json: Scanner(message), wanted, sides: Default::default(), changes: None, items: Vec::new() }
    }

    /// Reads the whole message, and returns the values that are not in [`Self::items`].
    #[inline]
    pub(super) fn message(&mut self, root: &Node) -> Option<Row<'a>> {
        let mut row = Row::default();
        self.value(root, &mut row)?;
        self.json.skip_space();
        self.json.0.is_empty().then_some(row)
    }

    /// Returns the bids and the asks of a delta, in units of its book's decimals.
    pub(super) fn sides(self, symbol: &[u8]) -> Option<[Vec<Level>; 2]> {
        let Wanted::Delta(decimals_of) = self.wanted else { return None };
        if let Some(text) = self.changes {
            return read_changes(text, decimals_of(symbol)?);
        }
        let levels = |index, side| match side {
            Side::Absent => Some(Vec::new()),
            Side::Levels(levels) => Some(levels),
            Side::Text(text) => read_side(text, index, decimals_of(symbol)?),
        };
        let [bids, asks] = self.sides;
        Some([levels(0, bids)?, levels(1, asks)?])
    }

    #[inline]
    fn value(&mut self, node: &Node, row: &mut Row<'a>) -> Option<()> {
        let Form::Scalar(rule) = &node.form else { return self.container(node, row) };
        let value = self.json.scalar()?;
        if value.0 == b"null" { node.is_optional.then_some(()) } else { row.read(rule, value) }
    }

    fn container(&mut self, node: &Node, row: &mut Row<'a>) -> Option<()> {
        match &node.form {
            Form::Object(members, required) => self.object(members, *required, row),
            Form::Tuple(items) => self.tuple(items, row),
            Form::Rows(item) => self.rows(item, row),
            Form::Side(side) => self.side(*side, row),
            Form::Changes => self.json.any().map(|text| self.changes = Some(text)),
            Form::Unread | Form::Scalar(_) => self.json.any().map(drop),
        }
    }

    fn object(&mut self, members: &[Node], required: u64, row: &mut Row<'a>) -> Option<()> {
        self.json.mark(b'{')?;
        let mut seen = 0;
        loop {
            let key = self.json.name()?;
            match members.iter().position(|member| is_same(&member.key, key)) {
                // Of a repeated key, Python reads the last value.
                Some(at) if seen & 1 << at != 0 => return None,
                Some(at) => {
                    seen |= 1 << at;
                    self.value(&members[at], row)?;
                }
                None => drop(self.json.any()?),
            }
            if !self.json.continues(b'}')? {
                return (seen & required == required).then_some(());
            }
        }
    }

    fn tuple(&mut self, items: &[Node], row: &mut Row<'a>) -> Option<()> {
        self.json.mark(b'[')?;
        for (at, item) in items.iter().enumerate() {
            if at > 0 {
                self.json.mark(b',')?;
            }
            self.value(item, row)?;
        }
        self.rest_of_array()
    }

    fn rows(&mut self, item: &Node, row: &mut Row<'a>) -> Option<()> {
        self.json.mark(b'[')?;
        if !matches!(self.wanted, Wanted::Trades) {
            self.value(item, row)?;
            return self.json.mark(b']');
        }
        loop {
            let mut own = Row::default();
            self.value(item, &mut own)?;
            self.items.push(own);
            if !self.json.continues(b']')? {
                return Some(());
            }
        }
    }

    fn side(&mut self, side: usize, row: &mut Row<'a>) -> Option<()> {
        let Wanted::Delta(decimals_of) = self.wanted else {
            row.best[side] = self.only_level()?;
            return Some(());
        };
        let pairs = row.symbol.and_then(decimals_of).and_then(|decimals| self.json.levels(decimals));
        self.sides[side] = match pairs {
            Some(levels) => Side::Levels(levels),
            None => Side::Text(self.json.any()?),
        };
        Some(())
    }

    /// Reads a list of exactly one level.
    fn only_level(&mut self) -> Option<Best<'a>> {
        self.json.mark(b'[')?;
        self.json.mark(b'[')?;
        let price = self.json.scalar()?;
        self.json.mark(b',')?;
        let amount = self.json.scalar()?;
        while self.json.continues(b']')? {
            self.json.scalar()?;
        }
        self.json.mark(b']')?;
        Some((price.text(), amount.text()))
    }

    fn rest_of_array(&mut self) -> Option<()> {
        while self.json.continues(b']')? {
            self.json.any()?;
        }
        Some(())
    }
}

/// Keys are so short that a loop is faster than a call of `memcmp`.
#[inline]
fn is_same(key: &[u8], other: &[u8]) -> bool {
    key.len() == other.len() && key.iter().zip(other).all(|(one, another)| one == another)
}

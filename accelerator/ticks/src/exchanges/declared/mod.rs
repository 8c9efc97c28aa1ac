//! The messages of a declared exchange, by the layout that `ingestors/exchanges/declared/layout.py` derives.
//!
//! A message that is accepted here has the same rows as by `ingestors/exchanges/declared/compiler.py` and `events.py`.

mod node;
mod reader;
mod row;
mod tokens;

pub use node::{LayoutNode, Node};

use relay_accel_books::Level;

use super::{Best, DecimalsOf, Fields, Update};
use crate::json::units_at;
use reader::{Reader, Wanted};

/// The usual data message of a channel.
pub struct Layout {
    /// The whole message.
    pub root: Node,
    /// The order of a message's trades.
    pub is_newest_first: bool,
    /// The depth to which a delta cuts its book; 0 for none.
    pub depth: usize,
    /// A delta names no predecessor, and follows the last one of its connection.
    pub is_linked: bool,
}

impl Layout {
    pub(super) fn trades<'a>(&self, message: &'a [u8], mut take: impl FnMut(Fields<'a>) -> Option<()>) -> Option<()> {
        let mut reader = Reader::new(message, Wanted::Trades);
        let common = reader.message(&self.root)?;
        if reader.items.is_empty() {
            return take(common.trade(&common)?);
        }
        if self.is_newest_first {
            reader.items.reverse();
        }
        reader.items.iter().try_for_each(|item| take(item.trade(&common)?))
    }

    pub(super) fn quote<'a>(&self, message: &'a [u8]) -> Option<Update<'a, Best<'a>>> {
        let row = Reader::new(message, Wanted::Quote).message(&self.root)?;
        let [bids, asks] = row.best;
        Some(Update {
            symbol: row.symbol?,
            time_ns: row.time_ns.or(row.sent_ns),
            sequence: row.sequence,
            previous: None,
            checksum: None,
            bids,
            asks,
        })
    }

    pub(super) fn delta<'a>(&self, message: &'a [u8], decimals_of: DecimalsOf<'_>) -> Option<Update<'a, Vec<Level>>> {
        let mut reader = Reader::new(message, Wanted::Delta(decimals_of));
        let row = reader.message(&self.root).filter(|row| !row.is_snapshot)?;
        let symbol = row.symbol?;
        let time_ns = row.time_ns.or(row.sent_ns)?;
        let mut sides = reader.sides(symbol)?;
        if let Some(price) = row.price {
            let decimals = decimals_of(symbol)?;
            let level = (units_at(price, decimals.0)?, units_at(row.amount?, decimals.1)?);
            sides[usize::from(!row.is_buy?)] = vec![level];
        }
        let sequence = row.sequence.or(self.is_linked.then_some(time_ns / 1_000));
        let [bids, asks] = sides;
        Some(Update {
            symbol,
            time_ns: Some(time_ns),
            sequence,
            previous: row.previous,
            checksum: row.checksum,
            bids,
            asks,
        })
    }
}

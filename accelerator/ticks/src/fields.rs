//! Serialized messages as one column for each field. `relay/model/message_columns.py` does the same in Python.
//!
//! It reads what ingestors write, and declines the rest, which Python then decodes or rejects with a reason.

use relay_accel_codec::market::protobuf::{DELIMITED, Reader, VARINT};

use super::RECORD_BATCH;

/// How a field is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FieldKind {
    /// A number from 0 to this limit.
    Number(u64),
    /// A string.
    Text,
    /// A string that equals the record's key. Its column stays empty.
    Key,
    /// A packed list of numbers that fit 63 bits.
    List,
    /// A packed list of signed differences. The column has their sums, which are not negative.
    Steps,
    /// A message. Its column tells only whether it is there; its own fields have columns too.
    Message,
}

/// One field of all messages.
pub struct FieldColumn {
    kind: FieldKind,
    /// For a message: the column of each field number.
    members: Vec<Option<usize>>,
    /// For each message, 1 if it has the field.
    pub present: Vec<u8>,
    /// For a text or a list: where each message's part ends.
    pub ends: Vec<i64>,
    /// The numbers: one for each message, or the lists end to end.
    pub numbers: Vec<i64>,
    /// The texts end to end.
    pub text: Vec<u8>,
}

/// The columns of one type of message.
pub struct FieldColumns {
    members: Vec<Option<usize>>,
    /// In the order in which they were added.
    pub columns: Vec<FieldColumn>,
    count: usize,
}

impl FieldColumns {
    /// Takes each field's number and kind, and the index of the field that it is a member of, which comes before it.
    pub fn new(fields: &[(Option<usize>, u8, FieldKind)]) -> Option<Self> {
        let mut found = Self { members: Vec::new(), columns: Vec::new(), count: 0 };
        for (index, &(parent, number, kind)) in fields.iter().enumerate() {
            let members = match parent {
                Some(parent) => &mut found.columns.get_mut(parent)?.members,
                None => &mut found.members,
            };
            members.resize(members.len().max(usize::from(number) + 1), None);
            members[usize::from(number)] = Some(index);
            found.columns.push(FieldColumn {
                kind,
                members: Vec::new(),
                present: Vec::new(),
                ends: Vec::new(),
                numbers: Vec::new(),
                text: Vec::new(),
            });
        }
        Some(found)
    }

    /// Adds all messages of a record batch of this type, or none. Returns how many.
    pub fn add_record(&mut self, type_id: u8, key: &[u8], value: &[u8]) -> usize {
        let bodies = value.strip_prefix(&[RECORD_BATCH, type_id]).and_then(bodies_of);
        bodies.filter(|bodies| self.add_all(key, bodies)).map_or(0, |bodies| bodies.len())
    }

    /// Adds all of these messages or none; returns whether it did.
    pub fn add_all(&mut self, key: &[u8], bodies: &[&[u8]]) -> bool {
        let before = self.count;
        for column in &mut self.columns {
            column.present.resize(before + bodies.len(), 0);
            match column.kind {
                FieldKind::Number(_) => column.numbers.resize(before + bodies.len(), 0),
                FieldKind::Text | FieldKind::List | FieldKind::Steps => column.ends.resize(before + bodies.len(), 0),
                FieldKind::Key | FieldKind::Message => {}
            }
        }
        let is_read = bodies.iter().all(|body| {
            let read = self.read(None, Reader::new(body), key);
            self.count += 1;
            read.is_some()
        });
        let is_whole = is_read && self.columns.iter_mut().all(|column| column.finish(before));
        if !is_whole {
            self.truncate(before);
        }
        is_whole
    }

    fn read(&mut self, parent: Option<usize>, mut reader: Reader<'_>, key: &[u8]) -> Option<()> {
        while !reader.is_done() {
            let tag = reader.tag().ok()?;
            let members = parent.map_or(&self.members, |parent| &self.columns[parent].members);
            let index = (*members.get(tag.number() as usize)?)?;
            let column = &mut self.columns[index];
            let is_repeated = std::mem::replace(&mut column.present[self.count], 1) == 1;
            match (column.kind, tag.wire()) {
                // As in protobuf, a later number replaces an earlier one.
                (FieldKind::Number(limit), VARINT) => {
                    column.numbers[self.count] = reader.varint().ok().filter(|value| *value <= limit)? as i64;
                }
                _ if is_repeated => return None,
                (FieldKind::Text, DELIMITED) => {
                    column.text.extend_from_slice(reader.text("").ok()?.as_bytes());
                    column.ends[self.count] = column.text.len() as i64;
                }
                (FieldKind::Key, DELIMITED) => (reader.delimited().ok()? == key).then_some(())?,
                (FieldKind::List | FieldKind::Steps, DELIMITED) => {
                    column.read_list(reader.delimited().ok()?)?;
                    column.ends[self.count] = column.numbers.len() as i64;
                }
                (FieldKind::Message, DELIMITED) => self.read(Some(index), reader.nested().ok()?, key)?,
                _ => return None,
            }
        }
        Some(())
    }

    fn truncate(&mut self, count: usize) {
        self.count = count;
        for column in &mut self.columns {
            column.present.truncate(count);
            column.ends.truncate(count);
            let end = column.ends.last().map_or(0, |end| *end as usize);
            column.text.truncate(end);
            column.numbers.truncate(if matches!(column.kind, FieldKind::Number(_)) { count } else { end });
        }
    }
}

fn bodies_of(mut framed: &[u8]) -> Option<Vec<&[u8]>> {
    let mut bodies = Vec::with_capacity(128);
    while !framed.is_empty() {
        let (length, rest) = framed.split_first_chunk()?;
        let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        bodies.push(body);
        framed = rest;
    }
    Some(bodies)
}

impl FieldColumn {
    /// Gives an empty part to the messages from `first` on that lack the field. Returns false if they must have it.
    fn finish(&mut self, first: usize) -> bool {
        for at in first.max(1)..self.ends.len() {
            self.ends[at] = self.ends[at].max(self.ends[at - 1]);
        }
        self.kind != FieldKind::Key || !self.present[first..].contains(&0)
    }

    fn read_list(&mut self, packed: &[u8]) -> Option<()> {
        let mut values = Reader::new(packed);
        let mut sum = 0i64;
        while !values.is_done() {
            let value = values.varint().ok()?;
            let number = if self.kind == FieldKind::Steps {
                sum = sum.checked_add((value >> 1) as i64 ^ -((value & 1) as i64))?;
                sum
            } else {
                value as i64
            };
            if number < 0 {
                return None;
            }
            self.numbers.push(number);
        }
        Some(())
    }
}

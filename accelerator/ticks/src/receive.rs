//! The client's lanes: accept the tick or quote whose stamp, and trade id, are the next of its topic.

use std::collections::HashMap;

use relay_accel_codec::market::protobuf::{DELIMITED, Reader, VARINT};

use super::message::Tick;
use super::{DECIMALS_MAX, QUOTE_TYPE, TICK_HEAD};

/// The next message of a topic.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Expected {
    /// The publisher's epoch.
    pub epoch: u64,
    /// The stamp's sequence number.
    pub sequence: u64,
    /// The trade id; 0 for a quote.
    pub number: i64,
}

/// What becomes of a record.
pub enum Verdict<'a> {
    /// The expected message: its lane's owner and its protobuf bytes.
    Accepted(usize, &'a [u8]),
    /// The topic is not subscribed.
    Foreign,
    /// Python has to look at it.
    Declined,
}

struct Lane {
    owner: usize,
    is_quotes: bool,
    next: Expected,
    accepted: u64,
}

/// A client's topics, some of them with an open lane.
#[derive(Default)]
pub struct ReceiveLanes(HashMap<Box<[u8]>, Option<Lane>>);

impl ReceiveLanes {
    /// Adds a topic.
    pub fn subscribe(&mut self, topic: &[u8]) {
        self.0.entry(topic.into()).or_default();
    }

    /// Removes a topic with its lane.
    pub fn unsubscribe(&mut self, topic: &[u8]) {
        self.0.remove(topic);
    }

    /// Opens the lane of a subscribed topic.
    pub fn open(&mut self, topic: &[u8], owner: usize, next: Expected) {
        if let Some(lane) = self.0.get_mut(topic) {
            *lane = Some(Lane { owner, is_quotes: topic.ends_with(b"|quote"), next, accepted: 0 });
        }
    }

    /// Closes a lane; returns how many messages it has accepted.
    pub fn close(&mut self, topic: &[u8]) -> u64 {
        self.0.get_mut(topic).and_then(Option::take).map_or(0, |lane| lane.accepted)
    }

    /// Judges a ring record: topic length, topic, version, body.
    pub fn take<'a>(&mut self, record: &'a [u8]) -> Verdict<'a> {
        let parts = record
            .split_first_chunk()
            .and_then(|(length, rest)| rest.split_at_checked(u16::from_le_bytes(*length).into()));
        let Some((topic, message)) = parts else { return Verdict::Declined };
        let Some(lane) = self.0.get_mut(topic) else { return Verdict::Foreign };
        let Some(lane) = lane else { return Verdict::Declined };
        let head = if lane.is_quotes { [TICK_HEAD[0], QUOTE_TYPE] } else { TICK_HEAD };
        let Some(body) = message.strip_prefix(&head) else { return Verdict::Declined };
        let found = if lane.is_quotes { place_of_quote(body) } else { place_of_tick(body) };
        if found != Some(lane.next) || lane.next.sequence == u64::MAX {
            return Verdict::Declined;
        }
        lane.next.sequence += 1;
        lane.next.number += i64::from(!lane.is_quotes);
        lane.accepted += 1;
        Verdict::Accepted(lane.owner, body)
    }
}

fn place_of_tick(body: &[u8]) -> Option<Expected> {
    let (tick, ..) = Tick::decode(body)?;
    Some(Expected { epoch: tick.epoch, sequence: tick.topic_sequence, number: tick.number })
}

/// Declines a quote that an ingestor would not write, so that the accepted ones fit their columns.
fn place_of_quote(body: &[u8]) -> Option<Expected> {
    let mut reader = Reader::new(body);
    let mut stamped = Tick::default();
    while !reader.is_done() {
        let tag = reader.tag().ok()?;
        match (tag.number(), tag.wire()) {
            (1 | 12, DELIMITED) => reader.text("quote").ok().map(drop)?,
            (6 | 7, VARINT) => reader.varint().ok().filter(|value| *value <= DECIMALS_MAX.into()).map(drop)?,
            (2..=11, VARINT) => i64::try_from(reader.varint().ok()?).ok().map(drop)?,
            (15, DELIMITED) => stamped.decode_stamp(reader.nested().ok()?)?,
            _ => return None,
        }
    }
    Some(Expected { epoch: stamped.epoch, sequence: stamped.topic_sequence, number: 0 })
}

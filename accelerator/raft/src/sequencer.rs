//! A total order over the events of several streams.

use std::collections::VecDeque;

use crate::Error;

/// The most streams of a sequencer.
pub const STREAMS_MAX: usize = 64;

/// An event's place in the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sequenced {
    /// Counts without gaps over all streams.
    pub sequence: u64,
    /// Never lower than that of an earlier event.
    pub timestamp: u64,
    /// Where the event came from.
    pub stream: usize,
    /// The caller's reference to the event, such as a file offset.
    pub offset: u64,
}

/// Numbers events and indexes the latest. It reads no clock, so replicas that get the same calls agree.
pub struct Sequencer {
    next: u64,
    timestamp: u64,
    streams: Vec<(u64, Option<Sequenced>)>,
    index: VecDeque<Sequenced>,
    capacity: usize,
}

impl Sequencer {
    /// Starts at `first`, and indexes the last `capacity` events.
    pub fn new(streams: usize, first: u64, capacity: usize) -> Result<Self, Error> {
        if !(1..=STREAMS_MAX).contains(&streams) {
            return Err(Error::Argument(format!("expected 1 to {STREAMS_MAX} streams, found {streams}")));
        }
        Ok(Self { next: first, timestamp: 0, streams: vec![(0, None); streams], index: VecDeque::new(), capacity })
    }

    /// Gives an event the next number.
    pub fn assign(&mut self, stream: usize, offset: u64, now: u64) -> Result<Sequenced, Error> {
        let (count, _) = self.statistics(stream)?;
        let event = Sequenced { sequence: self.next, timestamp: self.timestamp.max(now), stream, offset };
        self.next = self
            .next
            .checked_add(1)
            .ok_or_else(|| Error::Argument("the numbers are used up; reset the sequencer".into()))?;
        (self.timestamp, self.streams[stream]) = (event.timestamp, (count + 1, Some(event)));
        self.index.push_back(event);
        if self.index.len() > self.capacity {
            self.index.pop_front();
        }
        Ok(event)
    }

    /// The next number.
    pub fn peek(&self) -> u64 {
        self.next
    }

    /// Starts again at `first`, without statistics or index. Timestamps still do not go back.
    pub fn reset(&mut self, first: u64) {
        self.next = first;
        self.streams.fill((0, None));
        self.index.clear();
    }

    /// A stream's number of events, and its last one.
    pub fn statistics(&self, stream: usize) -> Result<(u64, Option<Sequenced>), Error> {
        let count = self.streams.len();
        self.streams
            .get(stream)
            .copied()
            .ok_or_else(|| Error::Argument(format!("expected a stream below {count}, found {stream}")))
    }

    /// The indexed events from a number on.
    pub fn range_from(&self, sequence: u64) -> impl Iterator<Item = Sequenced> {
        self.index.range(self.index.partition_point(|event| event.sequence < sequence)..).copied()
    }
}

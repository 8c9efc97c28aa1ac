//! What the lanes of all kinds share: whose messages they may take, and how they publish them.

use crate::wire::put_stamp;

const ENVELOPE_VERSION: u8 = 1;
/// As in `ingestors/feeds/lanes.py`: the read counts for a lane whichever connection that follows.
const ANY_CONNECTION: u64 = u64::MAX;

/// What holds for all messages of one socket read.
pub struct Read {
    /// The wall clock when they arrived.
    pub received_ns: i64,
    /// The wall clock now.
    pub published_ns: i64,
    /// The monotonic clock now.
    pub now_ns: i64,
    /// The connection's number.
    pub connection: u64,
    /// A state with an earlier exchange time may not be the present one. `i64::MAX` if no state is known to be.
    pub current_from_ns: i64,
    /// Whether they were read on time, however long they have waited since.
    pub is_prompt: bool,
    /// Whether topics that nobody is known to read are published too.
    pub publishes_all: bool,
}

/// Messages for the ring, end to end.
#[derive(Default)]
pub struct RingRecords {
    /// Each is topic length, topic, version and body.
    pub bytes: Vec<u8>,
    /// Where each ends.
    pub ends: Vec<usize>,
}

/// What a connection's protocol checks each ticker's next message against. Python's parser reads and writes it too.
///
/// That is the last message's count, sequence or position, or the decimals of a book's checksum.
pub trait Positions {
    /// Returns `None` if the next message need not follow one.
    fn get(&self, ticker: &str) -> Option<i64>;
    /// Records a message that a lane has taken.
    fn set(&self, ticker: &str, position: i64);
}

/// A lane's topic, and the conditions under which its feed has opened it.
#[derive(Clone)]
pub struct Outlet {
    /// `BASE/QUOTE.EXCHANGE`.
    pub ticker: String,
    /// The publisher's epoch.
    pub epoch: u64,
    /// The next stamp's sequence number.
    pub sequence: u64,
    /// Whether the topic has a subscriber.
    pub is_read: bool,
    /// The only connection whose messages it takes; 0 for all.
    pub connection: u64,
    /// The monotonic time at which the feed's lease ends.
    pub lease_end_ns: i64,
    /// The feed's state is in doubt, so nothing is stamped or published.
    pub is_withheld: bool,
    /// Only the sink waits for its records, so they are flushed together with those of all other steady lanes.
    pub is_steady: bool,
}

impl Outlet {
    pub(super) fn admits(&self, read: &Read) -> bool {
        let is_followed = self.connection == 0 || [self.connection, ANY_CONNECTION].contains(&read.connection);
        is_followed && read.now_ns < self.lease_end_ns
    }

    /// Whether a read is of the very connection that it follows. Without sequences, no other's can be placed.
    pub(super) fn is_own(&self, read: &Read) -> bool {
        self.connection == read.connection
    }

    /// Whether a state may pass without a new look at its connection's proof.
    pub(super) fn admits_state(&self, read: &Read, time_ns: Option<i64>) -> bool {
        let is_current = read.current_from_ns <= time_ns.unwrap_or(i64::MAX - 1);
        self.admits(read) && (is_current || self.is_withheld)
    }

    /// Uses up a stamp. If somebody may read the topic, `body` writes the message with that stamp.
    pub(super) fn publish(
        &mut self,
        (suffix, type_id): (&[u8], u8),
        read: &Read,
        out: &mut RingRecords,
        body: impl FnOnce(&Self, &mut Vec<u8>),
    ) {
        if self.is_read || read.publishes_all {
            let length = (self.ticker.len() + suffix.len()) as u16;
            for part in [&length.to_le_bytes(), self.ticker.as_bytes(), suffix, &[ENVELOPE_VERSION, type_id]] {
                out.bytes.extend_from_slice(part);
            }
            body(self, &mut out.bytes);
            out.ends.push(out.bytes.len());
        }
        self.sequence += 1;
    }

    /// Publishes a message that is serialized but for its stamp.
    pub(super) fn publish_body(&mut self, topic: (&[u8], u8), body: &[u8], read: &Read, out: &mut RingRecords) {
        self.publish(topic, read, out, |outlet, out| {
            out.extend_from_slice(body);
            put_stamp(outlet.epoch, outlet.sequence, read.published_ns, out);
        });
    }
}

//! The lane of a book's deltas. It continues a run of `relay/model/books/journal.py`.
//!
//! After a delta that calls for more than its own row, such as a checkpoint, it declines until it is opened again.

use std::sync::{Arc, Mutex, PoisonError};

use relay_accel_books::{Level, PART_LEVELS_MAX, PriceLevels};

use super::leads::{Leads, STEP_NS};
use super::log_batch::{Framed, LogBatch};
use super::outlet::{Outlet, Read, RingRecords};
use crate::BOOK_TYPE;
use crate::exchanges::Update;
use crate::wire::put_text;

const TOPIC: (&[u8], u8) = (b"|book", BOOK_TYPE);
/// How far the exchange's clock may be ahead, as in `ingestors/feeds/kinds/book_driver.py`.
const AHEAD_NS_MAX: i64 = 600_000_000_000;

/// Levels that Python reads while a lane changes them.
pub type SharedLevels = Arc<Mutex<PriceLevels>>;

/// Where a book stands, and what its next delta may be.
#[derive(Clone, Copy)]
pub struct BookStart {
    /// The depth to which the book is cut; 0 for none.
    pub depth: usize,
    /// The exchange's sequence.
    pub sequence: i64,
    /// The last row's number.
    pub number: i64,
    /// The last row's time.
    pub row_ns: i64,
    /// The last update's time.
    pub time_ns: i64,
    /// Up to this time the book is stored as unchanged.
    pub quiet_ns: i64,
    /// From this time on a checkpoint must come first.
    pub checkpoint_ns: i64,
    /// After so many bytes of deltas a checkpoint follows.
    pub room_bytes: i64,
    /// The lowest best bid and the highest best ask that need no new snapshot.
    pub safe: (i64, i64),
    /// Of the messages so far.
    pub leads: Leads,
}

/// What a lane has accepted since it was last drained.
pub struct BookRun {
    /// For the log, without those that were flushed.
    pub records: Vec<Framed>,
    /// Where the book stands now.
    pub next: BookStart,
    /// When the last delta arrived.
    pub received_ns: i64,
}

/// An open lane.
pub struct BookLane {
    outlet: Outlet,
    levels: SharedLevels,
    decimals: (u32, u32),
    next: BookStart,
    /// The field `ticker`.
    head: Vec<u8>,
    batch: LogBatch,
    /// When the last delta arrived, if there was one since the lane was drained.
    received_ns: Option<i64>,
    is_halted: bool,
}

impl BookLane {
    /// Opens it.
    pub fn new(outlet: Outlet, levels: SharedLevels, next: BookStart) -> Self {
        let decimals = levels.lock().unwrap_or_else(PoisonError::into_inner).decimals;
        let mut head = Vec::new();
        put_text(1, outlet.ticker.as_bytes(), &mut head);
        Self { outlet, levels, decimals, next, head, batch: LogBatch::default(), received_ns: None, is_halted: false }
    }

    /// Returns what it has accepted since the last call, if anything.
    pub fn drain(&mut self) -> Option<BookRun> {
        let received_ns = self.received_ns.take()?;
        Some(BookRun { records: self.batch.drain(), next: self.next, received_ns })
    }

    /// When the last delta arrived, if there was one since the lane was drained.
    pub fn received_ns(&self) -> Option<i64> {
        self.received_ns
    }

    pub(super) fn decimals(&self) -> (u32, u32) {
        self.decimals
    }

    pub(super) fn undrained(&self) -> Option<&str> {
        (self.received_ns.is_some() && !self.is_steady()).then_some(&self.outlet.ticker)
    }

    pub(super) fn flush_steady(&mut self) -> Option<(&str, Vec<Framed>)> {
        (!self.batch.is_empty() && self.is_steady()).then(|| (self.outlet.ticker.as_str(), self.batch.drain()))
    }

    pub(super) fn take(&mut self, delta: Update<'_, Vec<Level>>, read: &Read, out: &mut RingRecords) -> Option<i64> {
        let time_ns = delta.time_ns?;
        // Cutting the book to its depth may add a removal for each level.
        let is_one_part = 2 * (delta.bids.len() + delta.asks.len()) <= PART_LEVELS_MAX;
        let is_next = delta.previous == Some(self.next.sequence) && self.is_timely(time_ns, read);
        let is_open = !self.is_halted && !self.batch.is_full() && self.outlet.admits_state(read, delta.time_ns);
        if !(is_one_part && is_next && is_open) {
            return None;
        }
        let next = &mut self.next;
        let mut levels = self.levels.lock().unwrap_or_else(PoisonError::into_inner);
        let is_cut = next.depth == 0 || (0..2).all(|side| levels.side(side).len() <= next.depth);
        if !is_cut || levels.apply_changes([delta.bids, delta.asks], next.depth).is_err() {
            return None;
        }
        next.leads.take(time_ns - read.received_ns);
        next.sequence = delta.sequence;
        next.number += 1;
        next.row_ns = next.row_ns.max(time_ns);
        next.time_ns = next.row_ns;
        self.received_ns = Some(read.received_ns);
        let head = [next.row_ns, read.received_ns, next.sequence, next.number].map(|value| Some(value as u64));
        let body = levels.take_delta(&self.head, head).expect("the delta was counted as one part");
        if !self.outlet.is_withheld {
            self.outlet.publish_body(TOPIC, &body, read, out);
        }
        self.batch.add(&body);
        next.room_bytes -= body.len() as i64;
        let bid = levels.side(0).last().map_or(0, |level| level.0);
        let ask = levels.side(1).last().map_or(i64::MAX, |level| level.0);
        self.is_halted = next.room_bytes < 0 || bid >= ask || bid < next.safe.0 || ask > next.safe.1;
        Some(time_ns)
    }

    fn is_steady(&self) -> bool {
        self.outlet.is_steady && !self.is_halted
    }

    fn is_timely(&self, time_ns: i64, read: &Read) -> bool {
        let next = &self.next;
        let lead_ns = time_ns - read.received_ns;
        let is_in_order = time_ns >= next.time_ns - STEP_NS && time_ns > next.quiet_ns;
        is_in_order && time_ns < next.checkpoint_ns && lead_ns <= AHEAD_NS_MAX && next.leads.is_usual(lead_ns)
    }
}

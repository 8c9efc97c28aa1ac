//! The lane of a book's deltas. It continues a run of `relay/model/books/journal.py`.
//!
//! After a delta that calls for more than its own row, such as a checkpoint, it declines until it is opened again.
//! The lane of a feed of quotes applies the deltas in the same way, but gives them to [`BookQuotes`].

use std::sync::{Arc, Mutex, PoisonError};

use relay_accel_books::{Level, PART_LEVELS_MAX, PriceLevels};

use super::book_quotes::BookQuotes;
use super::leads::{Leads, STEP_NS};
use super::log_batch::{Framed, LogBatch};
use super::outlet::{Outlet, Positions, Read, RingRecords};
use super::quotes::{QuoteLane, QuoteStart, Timing};
use crate::BOOK_TYPE;
use crate::exchanges::{Layout, Update};
use crate::wire::put_text;

const TOPIC: (&[u8], u8) = (b"|book", BOOK_TYPE);
/// How far the exchange's clock may be ahead, as in `ingestors/feeds/kinds/book_driver.py`.
const AHEAD_NS_MAX: i64 = 600_000_000_000;
/// These two are as in `ingestors/exchanges/kraken/books.py`.
const CHECKED_LEVELS: usize = 10;
const PRECISIONS_BASE: i64 = 100;

/// Levels that Python reads while a lane changes them.
pub type SharedLevels = Arc<Mutex<PriceLevels>>;

/// Where a book stands, and what its next delta may be.
#[derive(Clone, Copy)]
pub struct BookStart {
    /// The depth to which the book is cut, unless its layout has another; 0 for none.
    pub depth: usize,
    /// The exchange's sequence, if it has one.
    pub sequence: Option<i64>,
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
    /// If the feed is one of quotes. The book then has no rows.
    quotes: Option<BookQuotes>,
}

impl BookLane {
    /// Opens it.
    pub fn new(outlet: Outlet, levels: SharedLevels, next: BookStart) -> Self {
        let decimals = levels.lock().unwrap_or_else(PoisonError::into_inner).decimals;
        let mut head = Vec::new();
        put_text(1, outlet.ticker.as_bytes(), &mut head);
        let batch = LogBatch::default();
        Self { outlet, levels, decimals, next, head, batch, received_ns: None, is_halted: false, quotes: None }
    }

    /// Opens the lane of the quotes that are read off a book. Without `quotes`, it declines each change of them.
    pub fn of_quotes(outlet: Outlet, levels: SharedLevels, next: BookStart, quotes: Option<QuoteStart>) -> Self {
        let lane = quotes.map(|start| QuoteLane::new(outlet.clone(), start));
        Self { quotes: Some(BookQuotes::new(lane)), ..Self::new(outlet, levels, next) }
    }

    pub(super) fn quotes(&mut self) -> Option<&mut QuoteLane> {
        self.quotes.as_mut()?.lane.as_mut()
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
        if !self.is_steady() {
            return None;
        }
        let records = match &mut self.quotes {
            Some(quotes) => quotes.flush(),
            None => (!self.batch.is_empty()).then(|| self.batch.drain()),
        };
        Some((&self.outlet.ticker, records?))
    }

    pub(super) fn take(
        &mut self,
        mut delta: Update<'_, Vec<Level>>,
        layout: Option<&Layout>,
        read: &Read,
        positions: &dyn Positions,
        out: &mut RingRecords,
    ) -> Option<i64> {
        let time_ns = delta.time_ns?;
        let sequence = delta.sequence;
        let is_linked = layout.is_some_and(|layout| layout.is_linked);
        if is_linked {
            delta.previous = positions.get(&self.outlet.ticker).filter(|last| Some(*last) <= sequence);
        }
        // Cutting the book to its depth may add a removal for each level.
        let is_one_part = 2 * (delta.bids.len() + delta.asks.len()) <= PART_LEVELS_MAX;
        let is_next = self.is_next(&delta, read) && self.is_timely(time_ns, read);
        let is_open = !self.is_halted && !self.batch.is_full() && self.outlet.admits_state(read, delta.time_ns);
        if !(is_one_part && is_next && is_open) {
            return None;
        }
        let next = &mut self.next;
        let depth = layout.map_or(next.depth, |layout| layout.depth);
        let row_ns = next.row_ns.max(time_ns);
        let mut changes = [delta.bids, delta.asks];
        let mut levels = self.levels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(checksum) = delta.checksum {
            let precisions = positions.get(&self.outlet.ticker)?;
            let decimals = ((precisions / PRECISIONS_BASE) as u32, (precisions % PRECISIONS_BASE) as u32);
            levels.crc32_after(&mut changes, CHECKED_LEVELS, decimals).filter(|found| *found == checksum)?;
        }
        let timing = Timing { time_ns: Some(row_ns), sequence, position: None };
        let outcome = match &self.quotes {
            Some(quotes) => Some(quotes.foresee(&levels, &mut changes, next.safe, timing, read)?),
            None => None,
        };
        let is_cut = depth == 0 || (0..2).all(|side| levels.side(side).len() <= depth);
        if !is_cut || levels.apply_changes(changes, depth).is_err() {
            return None;
        }
        if let Some(sequence) = sequence.filter(|_| is_linked) {
            positions.set(&self.outlet.ticker, sequence);
        }
        next.leads.take(time_ns - read.received_ns);
        next.sequence = sequence;
        next.number += 1;
        next.row_ns = row_ns;
        next.time_ns = row_ns;
        self.received_ns = Some(read.received_ns);
        if let Some((quotes, outcome)) = self.quotes.as_mut().zip(outcome) {
            quotes.add(&outcome, read, out);
            return Some(time_ns);
        }
        let head = [Some(next.row_ns), Some(read.received_ns), next.sequence, Some(next.number)];
        let head = head.map(|value| value.map(|value| value as u64));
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

    fn is_next(&self, delta: &Update<'_, Vec<Level>>, read: &Read) -> bool {
        match self.next.sequence {
            Some(last) => delta.sequence.is_some() && delta.previous == Some(last),
            None => delta.sequence.is_none() && delta.previous.is_none() && self.outlet.is_own(read),
        }
    }

    fn is_timely(&self, time_ns: i64, read: &Read) -> bool {
        let next = &self.next;
        let lead_ns = time_ns - read.received_ns;
        let is_in_order = time_ns >= next.time_ns - STEP_NS && time_ns > next.quiet_ns;
        is_in_order && time_ns < next.checkpoint_ns && lead_ns <= AHEAD_NS_MAX && next.leads.is_usual(lead_ns)
    }
}

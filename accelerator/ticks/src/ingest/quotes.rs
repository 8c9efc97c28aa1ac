//! The lane of a ticker's quotes. It continues a run of `ingestors/feeds/engine/messages/`.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use super::leads::{Leads, STEP_NS};
use super::log_batch::{Framed, LogBatch};
use super::outlet::{Outlet, Positions, Read, RingRecords};
use crate::QUOTE_TYPE;
use crate::exchanges::{Best, Update};
use crate::json::scaled;
use crate::wire::{implicit, put_numbers, put_text};

const TOPIC: (&[u8], u8) = (b"|quote", QUOTE_TYPE);
/// A lane with so many late quotes declines, which makes Python drain it.
const LATE_MAX: usize = 10_000;
/// These are as in `ingestors/feeds/engine/positions.py`.
const SHARED_POSITION_MIN: i64 = 1 << 40;
const REMEMBERED: RangeInclusive<usize> = 128..=4_096;
const STALE_NS: i64 = 2_750_000_000;

/// The bid's price and amount and the ask's, and the decimals of prices and of amounts.
pub type QuoteLevels = ((i64, i64, i64, i64), (u8, u8));

/// A quote's exchange time, sequence and position, where it has them.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    pub(super) time_ns: Option<i64>,
    pub(super) sequence: Option<i64>,
    pub(super) position: Option<i64>,
}

/// Which quote may come next.
pub struct QuoteStart {
    /// The fewest decimals of prices and of amounts.
    pub decimals: (u8, u8),
    /// As published quotes name it.
    pub amount_unit: String,
    /// The last quote's number; 0 if its run has ended.
    pub number: i64,
    /// The next quote's sequence is above this, if quotes are ordered by sequence.
    pub after_sequence: Option<i64>,
    /// The next quote's time is after this, if quotes are ordered by time.
    pub after_ns: Option<i64>,
    /// The highest time so far.
    pub newest_ns: i64,
    /// `None` while the exchange has dated too few quotes.
    pub leads: Option<Leads>,
    /// The last quote's position and levels, if quotes are ordered by position.
    pub positioned: Option<(i64, QuoteLevels)>,
}

/// What a lane has accepted since it was last drained.
pub struct QuoteRun {
    /// For the log, without those that were flushed.
    pub records: Vec<Framed>,
    /// How many it has accepted, and how many of them were stamped.
    pub counts: (u64, u64),
    /// The last one, without a stamp.
    pub last: Vec<u8>,
    /// When it was stamped.
    pub published_ns: i64,
    /// The highest time so far.
    pub newest_ns: i64,
    /// After the last one.
    pub leads: Option<Leads>,
    /// Those before the last one that came late and have no exchange time. They have no numbers.
    pub late: Vec<Vec<u8>>,
    /// The levels and times of receipt of the last ones, if they have positions.
    pub recent: Vec<(QuoteLevels, i64)>,
}

/// An open lane.
pub struct QuoteLane {
    outlet: Outlet,
    next: QuoteStart,
    batch: LogBatch,
    late: Vec<Vec<u8>>,
    recent: VecDeque<(QuoteLevels, i64)>,
    last: Vec<u8>,
    published_ns: i64,
    taken: u64,
    levels: QuoteLevels,
}

impl QuoteLane {
    /// Opens it.
    pub fn new(outlet: Outlet, next: QuoteStart) -> Self {
        Self {
            outlet,
            next,
            batch: LogBatch::default(),
            late: Vec::new(),
            recent: VecDeque::new(),
            last: Vec::new(),
            published_ns: 0,
            taken: 0,
            levels: QuoteLevels::default(),
        }
    }

    /// Returns what it has accepted since the last call, if anything.
    pub fn drain(&mut self) -> Option<QuoteRun> {
        if self.last.is_empty() {
            return None;
        }
        let taken = std::mem::take(&mut self.taken);
        let published = if self.outlet.is_withheld { 0 } else { taken };
        Some(QuoteRun {
            records: self.batch.drain(),
            counts: (taken, published),
            last: std::mem::take(&mut self.last),
            published_ns: self.published_ns,
            newest_ns: self.next.newest_ns,
            leads: self.next.leads,
            late: std::mem::take(&mut self.late),
            recent: std::mem::take(&mut self.recent).into(),
        })
    }

    /// How many quotes it has accepted since it was last drained.
    pub fn taken(&self) -> u64 {
        self.taken
    }

    /// The last of those quotes.
    pub fn levels(&self) -> Option<QuoteLevels> {
        (self.taken > 0).then_some(self.levels)
    }

    pub(super) fn undrained(&self) -> Option<&str> {
        (self.taken > 0 && !self.outlet.is_steady).then_some(&self.outlet.ticker)
    }

    pub(super) fn flush_steady(&mut self) -> Option<(&str, Vec<Framed>)> {
        (!self.batch.is_empty() && self.outlet.is_steady).then(|| (self.outlet.ticker.as_str(), self.batch.drain()))
    }

    pub(super) fn take(
        &mut self,
        quote: &Update<'_, Best<'_>>,
        read: &Read,
        positions: &dyn Positions,
        out: &mut RingRecords,
    ) -> Option<i64> {
        let (bid_price, ask_price, price_decimals) = both(quote.bids.0, quote.asks.0, self.next.decimals.0)?;
        let (bid_amount, ask_amount, amount_decimals) = both(quote.bids.1, quote.asks.1, self.next.decimals.1)?;
        let levels = ((bid_price, bid_amount, ask_price, ask_amount), (price_decimals, amount_decimals));
        let timing = match self.next.positioned {
            None => Timing { time_ns: quote.time_ns, sequence: quote.sequence, position: None },
            Some((last, last_levels)) => {
                // Its timestamp gives only the position. Python drops a repeat, and places another connection's quote.
                let before = positions.get(&self.outlet.ticker).filter(|before| *before >= SHARED_POSITION_MIN)?;
                let position = quote.time_ns?.max(before + 1);
                (position > last && levels != last_levels && self.outlet.is_own(read)).then_some(())?;
                Timing { time_ns: None, sequence: None, position: Some(position) }
            }
        };
        if !self.admits(timing, read) {
            return None;
        }
        if let Some(position) = timing.position {
            positions.set(&self.outlet.ticker, position);
            self.next.positioned = Some((position, levels));
            self.remember(levels, read.received_ns);
        }
        self.add(levels, timing, read, out);
        Some(timing.time_ns.unwrap_or(0))
    }

    pub(super) fn admits(&self, quote: Timing, read: &Read) -> bool {
        let time_ns = quote.time_ns.unwrap_or(read.received_ns);
        let is_numbered = self.is_numbered(quote);
        // Python ends the run of a withheld quote that has only its time of receipt, if that was read late.
        if quote.time_ns.is_none() && self.outlet.is_withheld && is_numbered && !read.is_prompt {
            return false;
        }
        // Python raises an exchange's time that steps back.
        let step_ns = if quote.time_ns.is_some() { 0 } else { STEP_NS };
        if is_numbered && (self.next.number == 0 || time_ns < self.next.newest_ns - step_ns) {
            return false;
        }
        self.outlet.admits_state(read, quote.time_ns) && self.follows(quote, time_ns, read)
    }

    /// Numbers, publishes and stores a quote that it [admits](Self::admits).
    pub(super) fn add(&mut self, levels: QuoteLevels, quote: Timing, read: &Read, out: &mut RingRecords) {
        let ((bid_price, bid_amount, ask_price, ask_amount), (price_decimals, amount_decimals)) = levels;
        let time_ns = quote.time_ns.unwrap_or(read.received_ns);
        let is_numbered = self.is_numbered(quote);
        let next = &mut self.next;
        next.after_sequence = next.after_sequence.and(quote.sequence);
        next.after_ns = next.after_ns.map(|_| time_ns);
        if let (Some(leads), Some(_)) = (&mut next.leads, quote.time_ns) {
            leads.take(time_ns - read.received_ns);
        }
        // As in `Numbering`: the copy of a faster connection does not take a run back in time.
        let is_raised = is_numbered && quote.time_ns.is_none() && time_ns < next.newest_ns;
        let time_ns = if is_raised { next.newest_ns } else { time_ns };
        let received_ns = if is_raised { time_ns } else { read.received_ns };
        next.number = if is_numbered { next.number + 1 } else { 0 };
        let fields = [
            (2, implicit(time_ns)),
            (3, implicit(received_ns)),
            (4, implicit(next.number)),
            (5, quote.sequence),
            (6, implicit(price_decimals)),
            (7, implicit(amount_decimals)),
            (8, Some(bid_price)),
            (9, Some(bid_amount)),
            (10, Some(ask_price)),
            (11, Some(ask_amount)),
        ];
        if !is_numbered && !self.last.is_empty() {
            self.late.push(self.last.clone());
        }
        self.taken += 1;
        self.levels = levels;
        self.last.clear();
        put_text(1, self.outlet.ticker.as_bytes(), &mut self.last);
        put_numbers(fields, &mut self.last);
        if !self.outlet.is_withheld {
            put_text(12, next.amount_unit.as_bytes(), &mut self.last);
        }
        put_numbers([(13, quote.position)], &mut self.last);
        if !self.outlet.is_withheld {
            self.outlet.publish_body(TOPIC, &self.last, read, out);
            self.published_ns = read.published_ns;
        }
        if is_numbered {
            next.newest_ns = next.newest_ns.max(time_ns);
            self.batch.add(&self.last);
        }
    }

    pub(super) fn has_passed(&self, quote: &Update<'_, Best<'_>>) -> bool {
        match self.next.after_sequence {
            // Without a run, the first copy came late, and this one may not have.
            _ if self.next.number == 0 => false,
            Some(after) => quote.sequence.is_some_and(|sequence| sequence < after),
            None => quote.time_ns.zip(self.next.after_ns).is_some_and(|(time_ns, after_ns)| time_ns < after_ns),
        }
    }

    fn remember(&mut self, levels: QuoteLevels, received_ns: i64) {
        let recent = &mut self.recent;
        recent.push_back((levels, received_ns));
        while recent.len() > *REMEMBERED.start()
            && (recent.len() > *REMEMBERED.end() || received_ns - recent[1].1 >= STALE_NS)
        {
            recent.pop_front();
        }
    }

    /// A withheld quote that has only its time of receipt begins no run.
    fn is_numbered(&self, quote: Timing) -> bool {
        quote.time_ns.is_some() || !self.outlet.is_withheld || self.next.number != 0
    }

    fn follows(&self, quote: Timing, time_ns: i64, read: &Read) -> bool {
        let next = &self.next;
        let lead_ns = time_ns - read.received_ns;
        // Python takes a quote without a lead for an undated one.
        let is_timely =
            quote.time_ns.is_none() || (lead_ns != 0 && next.leads.is_some_and(|all| all.is_usual(lead_ns)));
        is_timely
            && next.after_sequence.is_none_or(|sequence| quote.sequence > Some(sequence))
            && next.after_ns.is_none_or(|after_ns| time_ns > after_ns)
            && !self.batch.is_full()
            && self.late.len() < LATE_MAX
    }
}

/// Returns two numbers in units of the decimals that both need, and those decimals.
fn both(bid: &[u8], ask: &[u8], decimals_min: u8) -> Option<(i64, i64, u8)> {
    let (bid_units, bid_decimals) = scaled(bid, decimals_min)?;
    let (ask_units, decimals) = scaled(ask, bid_decimals)?;
    let bid_units = bid_units.checked_mul(10i64.pow((decimals - bid_decimals).into()))?;
    Some((bid_units, ask_units, decimals))
}

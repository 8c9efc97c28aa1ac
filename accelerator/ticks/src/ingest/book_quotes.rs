//! Quotes that are read off a book. It follows `ingestors/feeds/engine/books/quotes.py`.

use relay_accel_books::{Level, PriceLevels};

use super::log_batch::Framed;
use super::outlet::{Read, RingRecords};
use super::quotes::{QuoteLane, QuoteLevels, Timing};

/// What a book's lane makes of its deltas, instead of rows.
pub(super) struct BookQuotes {
    /// Without one, only deltas that leave the best levels as they are can pass.
    pub(super) lane: Option<QuoteLane>,
    /// A delta has come since the last flush. The witnesses need to know that even if it gave no quote.
    is_heard: bool,
}

/// What a delta will do to the best levels.
pub(super) enum Outcome {
    Unchanged,
    Changed(QuoteLevels, Timing),
}

impl BookQuotes {
    pub(super) fn new(lane: Option<QuoteLane>) -> Self {
        Self { lane, is_heard: false }
    }

    /// Looks ahead, because a delta cannot be undone. `None` if its quote or its book needs Python.
    pub(super) fn foresee(
        &self,
        levels: &PriceLevels,
        changes: &mut [Vec<Level>; 2],
        safe: (i64, i64),
        timing: Timing,
        read: &Read,
    ) -> Option<Outcome> {
        let best = levels.best_after(changes);
        if best == [0, 1].map(|side| levels.side(side).last().copied()) {
            return Some(Outcome::Unchanged);
        }
        let (bid, ask) = best[0].zip(best[1])?;
        let is_safe = safe.0.max(1) <= bid.0 && bid.0 < ask.0 && ask.0 <= safe.1;
        let quote = ((bid.0, bid.1, ask.0, ask.1), (levels.decimals.0 as u8, levels.decimals.1 as u8));
        (is_safe && self.lane.as_ref()?.admits(timing, read)).then_some(Outcome::Changed(quote, timing))
    }

    /// Publishes what [`Self::foresee`] has found, once the delta is applied.
    pub(super) fn add(&mut self, outcome: &Outcome, read: &Read, out: &mut RingRecords) {
        self.is_heard = true;
        if let (Some(lane), Outcome::Changed(quote, timing)) = (&mut self.lane, outcome) {
            lane.add(*quote, *timing, read, out);
        }
    }

    /// Takes the new records, which may be none, if a delta has come since the last call.
    pub(super) fn flush(&mut self) -> Option<Vec<Framed>> {
        let records = self.lane.as_mut().and_then(QuoteLane::flush_steady).map(|(_, records)| records);
        std::mem::take(&mut self.is_heard).then(|| records.unwrap_or_default())
    }
}

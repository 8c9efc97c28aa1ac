//! Follows `TimestampCheck` of `relay/model/books/validity.py` for as long as no timestamp is suspect.

/// Timestamps may be out of order by this much.
pub(super) const STEP_NS: i64 = 1_000_000_000;

/// A lead is a message's timestamp minus its time of receipt.
#[derive(Clone, Copy)]
pub struct Leads {
    /// The longest that two messages in a row have had.
    pub known_ns: i64,
    /// That of the last message.
    pub previous_ns: i64,
}

impl Leads {
    pub(super) fn is_usual(self, lead_ns: i64) -> bool {
        lead_ns <= self.known_ns.max(self.previous_ns).saturating_add(STEP_NS)
    }

    pub(super) fn take(&mut self, lead_ns: i64) {
        self.known_ns = self.known_ns.max(lead_ns.min(self.previous_ns));
        self.previous_ns = lead_ns;
    }
}

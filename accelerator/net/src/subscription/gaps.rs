//! The missing ranges of a stream, and when to ask for each.

use std::collections::VecDeque;
use std::ops::Range;

use crate::SECOND;
use crate::mutants::Mutant;

const TRACKED_MAX: usize = 4096;
const REQUESTED_MAX: usize = 64;
/// NAKs come at intervals that double five times. Beyond the tenth they double again, but only while the sender is
/// heard: the answers may be waiting in a queue that more of them would lengthen.
const DOUBLINGS: u32 = 5;

/// When to give a gap up.
#[derive(Clone, Copy)]
pub(super) struct Patience {
    pub(super) naks_max: u32,
    /// The sender is more than a window past these positions, so it does not wait for this receiver.
    pub(super) outrun_before: u64,
    /// Any other gap is requested for at least this long, because the sender still holds its data.
    pub(super) timeout: u64,
}

struct Gap {
    range: Range<u64>,
    due: u64,
    first_requested_at: u64,
    requested_at: u64,
    naks: u32,
    /// NAKs after which the sender was seen.
    ignored: u32,
    /// Those of them since this gap leads.
    unanswered: u32,
}

impl Gap {
    fn new(range: Range<u64>, due: u64) -> Self {
        Self { range, due, first_requested_at: u64::MAX, requested_at: u64::MAX, naks: 0, ignored: 0, unanswered: 0 }
    }
}

/// Sorted and disjoint.
#[derive(Default)]
pub(super) struct Gaps {
    open: VecDeque<Gap>,
    /// Given up, and waiting for the reader to reach them. All precede the open ones.
    lost: VecDeque<Range<u64>>,
}

impl Gaps {
    pub(super) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.open.len() + self.lost.len() >= TRACKED_MAX
    }

    /// Where reading has to stop.
    pub(super) fn first(&self) -> Option<u64> {
        self.lost.front().or(self.open.front().map(|gap| &gap.range)).map(|range| range.start)
    }

    pub(super) fn has_lost(&self) -> bool {
        !self.lost.is_empty()
    }

    pub(super) fn take_lost_at(&mut self, position: u64) -> Option<Range<u64>> {
        if self.lost.front()?.start == position { self.lost.pop_front() } else { None }
    }

    pub(super) fn add(&mut self, range: Range<u64>, due: u64) {
        self.open.push_back(Gap::new(range, due));
    }

    pub(super) fn give_up_all(&mut self) {
        self.lost.extend(self.open.drain(..).map(|gap| gap.range));
    }

    /// Accepts a frame only if all of it is missing, so stored frames never overlap. The rest of its gap is due at `due`.
    pub(super) fn fill(&mut self, frame: Range<u64>, due: u64) -> bool {
        let index = self.open.partition_point(|gap| gap.range.end <= frame.start);
        let Some(gap) = self.open.get(index).map(|gap| gap.range.clone()) else { return false };
        if frame.start < gap.start || frame.end > gap.end || (frame.start > gap.start && self.is_full()) {
            return false;
        }
        if let Some(answered) = self.open.remove(index).filter(|gap| gap.naks == 1) {
            // Senders answer in order, so an earlier NAK or its answer was lost. Waiting for the timer would stall the
            // window at high rates.
            for earlier in self.open.iter_mut().take(index) {
                if earlier.naks == 1 && earlier.requested_at <= answered.requested_at {
                    earlier.due = 0;
                }
            }
        }
        for rest in [frame.end..gap.end, gap.start..frame.start] {
            if !rest.is_empty() {
                self.open.insert(index, Gap::new(rest, due));
            }
        }
        true
    }

    /// Requests the gaps that are due; returns when the next one is.
    ///
    /// Only the leading gap is ever given up, and a NAK counts only if the sender was seen after it. Neither a partition
    /// nor a sender that is busy with earlier gaps nor a queue on the path causes loss.
    pub(super) fn request(
        &mut self,
        now: u64,
        retry: u64,
        seen_at: u64,
        Patience { naks_max, outrun_before, timeout }: Patience,
        mut nak: impl FnMut(&Range<u64>),
    ) -> u64 {
        while let Some(gap) = self.open.front_mut().filter(|gap| gap.due <= now) {
            gap.unanswered += u32::from(seen_at > gap.requested_at);
            let is_outrun =
                (gap.range.start < outrun_before || Mutant::GiveUpQueuedGap.is_on()) && gap.unanswered >= naks_max;
            let is_overdue = now.saturating_sub(gap.first_requested_at) >= timeout && gap.ignored >= naks_max;
            if !(is_outrun || is_overdue || naks_max == 0) {
                break;
            }
            self.lost.extend(self.open.pop_front().map(|gap| gap.range));
            if let Some(next) = self.open.front_mut() {
                next.naks = next.naks.min(DOUBLINGS);
            }
        }
        let mut next = u64::MAX;
        for gap in self.open.iter_mut().take(REQUESTED_MAX) {
            if gap.due <= now {
                nak(&gap.range);
                let doublings = gap.naks.min(DOUBLINGS) + gap.naks.saturating_sub(2 * DOUBLINGS);
                let was_ignored = gap.requested_at < seen_at;
                gap.ignored += u32::from(was_ignored);
                gap.naks += u32::from(gap.naks < DOUBLINGS || (gap.naks < 3 * DOUBLINGS && was_ignored));
                gap.first_requested_at = gap.first_requested_at.min(now);
                (gap.requested_at, gap.due) = (now, now + (retry << doublings).min(SECOND));
            }
            next = next.min(gap.due);
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_to_a_later_nak_repeats_an_earlier_one_once() {
        let mut gaps = Gaps::default();
        let naks = |gaps: &mut Gaps| {
            let mut starts = Vec::new();
            gaps.request(1, SECOND, 0, Patience { naks_max: 10, outrun_before: 0, timeout: SECOND }, |gap| {
                starts.push(gap.start);
            });
            starts
        };
        for start in [0, 64, 128] {
            gaps.add(start..start + 32, 0);
        }
        assert_eq!(naks(&mut gaps), [0, 64, 128]);
        gaps.fill(64..96, SECOND);
        assert_eq!(naks(&mut gaps), [0]);
        gaps.fill(128..160, SECOND);
        assert_eq!(naks(&mut gaps), [0; 0]);
    }
}

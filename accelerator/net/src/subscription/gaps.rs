//! The missing ranges of a stream, and when to ask for each.

use std::collections::VecDeque;
use std::ops::Range;

use crate::SECOND;

const TRACKED_MAX: usize = 4096;
const REQUESTED_MAX: usize = 64;
const DOUBLINGS_MAX: u32 = 5;

struct Gap {
    range: Range<u64>,
    due: u64,
    requested_at: u64,
    naks: u32,
    /// NAKs that count towards giving up.
    unanswered: u32,
}

impl Gap {
    fn new(range: Range<u64>, due: u64) -> Self {
        Self { range, due, requested_at: u64::MAX, naks: 0, unanswered: 0 }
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
    /// nor a sender that is busy with earlier gaps causes loss.
    pub(super) fn request(
        &mut self,
        now: u64,
        retry: u64,
        seen_at: u64,
        naks_max: u32,
        mut nak: impl FnMut(&Range<u64>),
    ) -> u64 {
        while let Some(gap) = self.open.front_mut().filter(|gap| gap.due <= now) {
            gap.unanswered += u32::from(seen_at > gap.requested_at);
            if gap.unanswered < naks_max {
                break;
            }
            self.lost.extend(self.open.pop_front().map(|gap| gap.range));
        }
        let mut next = u64::MAX;
        for gap in self.open.iter_mut().take(REQUESTED_MAX) {
            if gap.due <= now {
                nak(&gap.range);
                (gap.requested_at, gap.due) = (now, now + (retry << gap.naks).min(SECOND));
                gap.naks = DOUBLINGS_MAX.min(gap.naks + 1);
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
            gaps.request(1, SECOND, 0, 10, |gap| starts.push(gap.start));
            starts
        };
        for start in [0, 64, 128] {
            gaps.add(start..start + 32, 0);
        }
        assert_eq!(naks(&mut gaps), [0, 64, 128]);
        gaps.fill(64..96, SECOND);
        assert_eq!(naks(&mut gaps), [0]);
        gaps.fill(128..160, SECOND);
        assert!(naks(&mut gaps).is_empty());
    }
}

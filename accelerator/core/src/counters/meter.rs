//! Feeds private running totals into the standard counters.

use super::{Counter, CounterSet, standard};

/// Adds the growth of `N` totals to counters that other ends may share.
#[derive(Debug)]
pub struct Meter<const N: usize> {
    counters: Vec<Counter>,
    reported: [u64; N],
}

impl<const N: usize> Meter<N> {
    /// Finds or allocates the standard counters with these ids. `None` if the set is full or an id is not standard.
    pub fn new(set: &CounterSet, type_ids: [i32; N]) -> Option<Self> {
        let counter = |type_id| {
            let label = standard(type_id)?.label;
            set.find(type_id, label).or_else(|| set.allocate(type_id, label))
        };
        Some(Self { counters: type_ids.into_iter().map(counter).collect::<Option<_>>()?, reported: [0; N] })
    }

    /// Reports the totals, in the order of the ids.
    pub fn update(&mut self, totals: [u64; N]) {
        for ((counter, reported), total) in self.counters.iter().zip(self.reported).zip(totals) {
            if total != reported {
                counter.add(total.wrapping_sub(reported) as i64);
            }
        }
        self.reported = totals;
    }
}

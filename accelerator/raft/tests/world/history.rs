//! What clients saw, and the search for an order that explains it (Wing and Gong, with memoisation).

use std::collections::HashSet;

/// On one register. Written values are unique.
#[derive(Clone, Copy, Debug)]
pub enum Operation {
    Read,
    Write(u64),
    Swap { expected: u64, value: u64 },
}

impl Operation {
    pub fn after(self, current: u64) -> u64 {
        match self {
            Self::Write(value) => value,
            Self::Swap { expected, value } if expected == current => value,
            _ => current,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Call {
    pub key: usize,
    pub operation: Operation,
    pub started: u64,
    /// When, and the register's value before the operation. An unanswered call may or may not have happened.
    pub answer: Option<(u64, u64)>,
}

/// The calls are of one register that starts at 0, in the order in which they started.
pub fn is_linearizable(mut calls: Vec<Call>) -> bool {
    // An unanswered call whose value nobody saw or expected can be taken not to have happened.
    let seen: HashSet<u64> = calls
        .iter()
        .filter_map(|call| match (call.answer, call.operation) {
            (Some((_, value)), _) | (None, Operation::Swap { expected: value, .. }) => Some(value),
            _ => None,
        })
        .collect();
    calls.retain(|call| call.answer.is_some() || matches!(call.operation, Operation::Write(value) | Operation::Swap { value, .. } if seen.contains(&value)));
    let (mut visited, mut stack) = (HashSet::new(), vec![((0..calls.len()).collect::<Vec<_>>(), 0)]);
    while let Some((left, value)) = stack.pop() {
        let Some(deadline) = left.iter().filter_map(|at| Some(calls[*at].answer?.0)).min() else { return true };
        let possible =
            left.iter().map(|at| calls[*at]).enumerate().take_while(|(_, call)| call.started <= deadline).filter(
                |(_, call)| call.answer.map_or(call.operation.after(value) != value, |(_, found)| found == value),
            );
        // A call that fits and changes nothing can always go first. Trying every order of those takes exponential time.
        let harmless = possible.clone().find(|(_, call)| call.operation.after(value) == value);
        for (place, call) in possible.filter(|(place, _)| harmless.is_none_or(|(first, _)| first == *place)) {
            let next = ([&left[..place], &left[place + 1..]].concat(), call.operation.after(value));
            if visited.insert(next.clone()) {
                stack.push(next);
            }
        }
    }
    false
}

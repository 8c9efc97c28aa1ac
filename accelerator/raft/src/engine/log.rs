//! The log in memory, and how much of it is on disk.

use std::collections::VecDeque;

use crate::mutants::Mutant;
use crate::{Entry, Members, Position, Snapshot};

/// The newest snapshot, the entries after it, and some before it.
pub struct Log {
    pub(super) snapshot: Option<Snapshot>,
    /// Just before the first entry.
    base: Position,
    entries: VecDeque<Entry>,
    /// By index; never empty.
    configurations: Vec<(u64, Members)>,
    /// Handed to the disk up to here.
    pub(super) submitted: u64,
    /// Synced up to here.
    pub(super) durable: u64,
    /// What `durable` becomes when the current write completes.
    pub(super) completing: u64,
}

impl Log {
    pub(super) fn new(snapshot: Option<Snapshot>, entries: Vec<Entry>) -> Self {
        let (base, members) = snapshot.as_ref().map_or_default(|one| (one.at, one.members.clone()));
        let (last, configurations) = (base.index + entries.len() as u64, vec![(base.index, members)]);
        let mut log = Self {
            snapshot,
            base,
            entries: VecDeque::new(),
            configurations,
            submitted: last,
            durable: last,
            completing: last,
        };
        for entry in entries {
            log.push(entry);
        }
        log
    }

    /// The position of the last entry.
    pub fn last(&self) -> Position {
        self.entries.back().map_or(self.base, |entry| entry.at)
    }

    /// An entry, unless it is compacted or not there yet.
    pub fn get(&self, index: u64) -> Option<&Entry> {
        self.entries.get(index.checked_sub(self.base.index + 1)? as usize)
    }

    /// The last index of the newest snapshot.
    pub fn snapshot_index(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.at.index)
    }

    /// The configuration in force: the last one appended, committed or not.
    pub fn members(&self) -> &Members {
        self.members_at(u64::MAX)
    }

    pub(super) fn members_at(&self, index: u64) -> &Members {
        &self.configurations.iter().rfind(|(at, _)| *at <= index).unwrap_or(&self.configurations[0]).1
    }

    pub(super) fn has_change_after(&self, index: u64) -> bool {
        self.configurations.iter().any(|(at, _)| *at > index)
    }

    pub(super) fn position(&self, index: u64) -> Option<Position> {
        if index == self.base.index { Some(self.base) } else { self.get(index).map(|entry| entry.at) }
    }

    pub(super) fn contains(&self, at: Position) -> bool {
        self.position(at.index) == Some(at)
    }

    /// The last position that can match a log which holds `other`.
    pub(super) fn possible_match(&self, other: Position) -> Position {
        let count = self.entries.partition_point(|entry| entry.at.index <= other.index && entry.at.term <= other.term);
        count.checked_sub(1).map_or(self.base, |last| self.entries[last].at)
    }

    pub(super) fn after(&self, index: u64) -> impl Iterator<Item = &Entry> {
        self.entries.range((index.saturating_sub(self.base.index) as usize).min(self.entries.len())..)
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.configurations.extend(entry.members().map(|members| (entry.at.index, members)));
        self.entries.push_back(entry);
    }

    pub(super) fn truncate_after(&mut self, index: u64) {
        self.entries.truncate((index - self.base.index) as usize);
        self.configurations.retain(|(at, _)| *at <= index);
        self.submitted = self.submitted.min(index);
        self.durable = self.durable.min(index);
        if !Mutant::CountReplacedWrite.is_on() {
            self.completing = self.completing.min(index);
        }
    }

    /// How many of the entries up to `index`, counted backwards, fit both limits.
    pub(super) fn fitting(&self, index: u64, entries_max: usize, bytes_max: usize) -> usize {
        let mut bytes = 0;
        let fitting =
            self.entries.range(..(index - self.base.index) as usize).rev().take(entries_max).take_while(|entry| {
                bytes += entry.size();
                bytes <= bytes_max
            });
        fitting.count()
    }

    /// Keeps some entries before the snapshot, so that a short absence costs a follower no snapshot.
    pub(super) fn compact(&mut self, snapshot: Snapshot, kept: usize) {
        let dropped = (snapshot.at.index - self.base.index) as usize - kept;
        self.base = self.entries.drain(..dropped).next_back().map_or(self.base, |entry| entry.at);
        self.configurations.retain(|(at, _)| *at > snapshot.at.index);
        self.configurations.insert(0, (snapshot.at.index, snapshot.members.clone()));
        self.snapshot = Some(snapshot);
    }
}

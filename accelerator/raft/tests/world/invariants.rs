//! What must hold after every step.

use std::collections::BTreeMap;

use relay_accel_raft::engine::{Engine, Write};
use relay_accel_raft::{Body, Entry, Message, NodeId, Position, Vote};

/// What a node's completed writes add up to.
#[derive(Default)]
struct Synced {
    vote: Vote,
    base: Position,
    entries: Vec<Position>,
}

impl Synced {
    fn holds(&self, at: Position) -> bool {
        at.index <= self.base.index || self.entries.get((at.index - self.base.index - 1) as usize) == Some(&at)
    }

    fn last(&self) -> Position {
        self.entries.last().copied().unwrap_or(self.base)
    }
}

#[derive(Default)]
pub struct Invariants {
    pub leaders: BTreeMap<u64, NodeId>,
    pub committed: BTreeMap<u64, Entry>,
    /// The highest commit, and the term in which it was seen.
    pub high: (Position, u64),
    contents: BTreeMap<Position, Entry>,
    states: BTreeMap<u64, super::Registers>,
    synced: BTreeMap<NodeId, Synced>,
    progress: BTreeMap<NodeId, [u64; 3]>,
}

impl Invariants {
    pub fn proposed(&mut self, write: &Write) {
        for entry in &write.entries {
            assert_eq!(self.contents.entry(entry.at).or_insert_with(|| entry.clone()), entry, "two contents");
        }
    }

    pub fn written(&mut self, id: NodeId, write: &Write) {
        let synced = self.synced.entry(id).or_default();
        if let Some(vote) = write.vote {
            let before = std::mem::replace(&mut synced.vote, vote);
            assert!(
                vote.term > before.term || vote == before || (vote.term == before.term && before.candidate.is_none()),
                "vote went back"
            );
        }
        if let Some(snapshot) = &write.snapshot {
            (synced.base, synced.entries) = (snapshot.at, Vec::new());
        }
        for entry in &write.entries {
            synced.entries.truncate((entry.at.index - synced.base.index - 1) as usize);
            synced.entries.push(entry.at);
        }
    }

    pub fn recovered(&mut self, id: NodeId, stored: &Write) {
        let synced = self.synced.entry(id).or_default();
        let held = self.committed.values().map(|entry| entry.at).rfind(|at| synced.holds(*at));
        *synced = Synced { vote: synced.vote, ..Synced::default() };
        self.written(id, stored);
        self.progress.remove(&id);
        assert!(held.is_none_or(|at| self.synced[&id].holds(at)), "a restart lost a committed entry");
    }

    pub fn sent(&self, engine: &Engine, message: &Message) {
        let synced = &self.synced[&message.from];
        let has_voted =
            |id| synced.vote.term > message.term || synced.vote == Vote { term: message.term, candidate: Some(id) };
        let is_kept = match message.body {
            Body::Ack { matched, .. } if message.term == engine.term() => {
                synced.vote.term == message.term
                    && engine.log().get(matched).map_or(synced.last().index >= matched, |entry| synced.holds(entry.at))
            }
            Body::VoteReply { granted: true, pre: false } => has_voted(message.to),
            Body::Vote { pre: false, .. } => has_voted(message.from),
            _ => true,
        };
        assert!(is_kept, "sent before it was synced: {message:?}");
    }

    pub fn agree(&mut self, entry: &Entry) {
        assert_eq!(self.committed.entry(entry.at.index).or_insert_with(|| entry.clone()), entry, "commits differ");
    }

    pub fn applied(&mut self, index: u64, state: super::Registers) {
        assert_eq!(*self.states.entry(index).or_insert(state), state, "states differ");
    }

    pub fn leads(&mut self, id: NodeId, term: u64) {
        assert_eq!(*self.leaders.entry(term).or_insert(id), id, "two leaders in a term");
    }

    pub fn stepped(&mut self, engine: &Engine) {
        let (log, now) = (engine.log(), [engine.term(), engine.commit(), engine.applied()]);
        let before = self.progress.insert(engine.id(), now).unwrap_or_default();
        assert!(before[0] <= now[0] && before[1] <= now[1] && before[2] <= now[2], "progress went back");
        assert!(engine.applied().max(log.snapshot_index()) <= engine.commit() && engine.commit() <= log.last().index);
        (before[1] + 1..=now[1]).filter_map(|index| log.get(index)).for_each(|entry| self.agree(entry));
        assert!(
            log.get(engine.applied()).is_none_or(|entry| self.synced[&engine.id()].holds(entry.at)),
            "applied before it was synced"
        );
        if engine.leader() != Some(engine.id()) {
            return;
        }
        self.leads(engine.id(), engine.term());
        let (high, term) = self.high;
        assert!(
            engine.term() < term
                || high.index <= log.snapshot_index()
                || log.get(high.index).is_some_and(|entry| entry.at == high),
            "a leader lacks a committed entry"
        );
        if let Some(entry) = log.get(engine.commit()).filter(|entry| entry.at.index > high.index.max(before[1])) {
            self.high = (entry.at, engine.term());
            let disks: Vec<_> = log.members().voters().map(|id| &self.synced[&id]).collect();
            assert!(
                2 * disks.iter().filter(|disk| disk.holds(entry.at)).count() > disks.len(),
                "committed without a majority of disks"
            );
            for lacking in disks.iter().filter(|disk| !disk.holds(entry.at)) {
                assert!(
                    2 * disks.iter().filter(|disk| disk.last() <= lacking.last()).count() <= disks.len(),
                    "a committed entry can be overwritten"
                );
            }
        }
    }
}

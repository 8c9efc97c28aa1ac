//! Bugs that Raft implementations have shipped. Tests switch each one on and must notice it. Without the
//! `mutants` feature they are compiled out.

/// A bug, with where it was reported or what it does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// logcabin 44
    CommitOlderTerm,
    /// openraft 1802
    CommitWithoutMajority,
    /// etcd 14370
    LeaderCountsUnsynced,
    /// yugabyte-db 32875
    FollowerAcksUnsynced,
    /// canonical/raft 320
    ReuseIndexAfterFailedWrite,
    /// etcd's "ABA" scenario
    CountReplacedWrite,
    /// etcd 15247
    LeadWithHungDisk,
    /// etcd 8243
    IgnoreTermOfRefusal,
    /// fluree/db 1845
    EqualTimeouts,
    /// yugabyte-db 32876
    NeverProbeLower,
    /// tikv 6340
    ReadBeforeOwnCommit,
    /// openraft 2091
    LeaderRemovesItself,
    /// etcd 12483
    ReuseNodeId,
    /// A folder without its log passes for a new one.
    StartWithoutLog,
    /// The entries after a snapshot are dropped while it is being sent.
    CompactDuringTransfer,
    /// An election timeout discards the chunks received so far.
    ForgetChunksOnTimeout,
    /// Answers to heartbeats that queued behind a chunk cause the next chunk to be sent again.
    RepeatQueuedChunks,
    /// A removal leaves the running voters in the minority.
    RemoveMajority,
    /// Learners that never answer keep their places.
    KeepDeadLearners,
    /// Snapshots are taken whatever their size.
    SnapshotByCountAlone,
}

#[cfg(feature = "mutants")]
thread_local! {
    /// The bug that is switched on in this thread.
    pub static ACTIVE: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

impl Mutant {
    /// Whether this bug is switched on.
    #[inline]
    pub fn is_on(self) -> bool {
        cfg_select! {
            feature = "mutants" => ACTIVE.get() == Some(self),
            _ => false,
        }
    }
}

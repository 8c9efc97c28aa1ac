//! A node's folder: identity, vote, log and snapshots.

mod wal;

use std::sync::Arc;

use relay_accel_disk::{Disk, check_crc, with_crc};
pub use wal::{SEGMENT_BYTES, Salvage, SyncPolicy, Wal, salvage};

use crate::bytes::Reader;
use crate::engine::Write;
use crate::mutants::Mutant;
use crate::{Error, NodeId, Snapshot, Vote};

const SNAPSHOTS_KEPT: usize = 3;

/// Written once, when the folder is created.
#[derive(Clone, Copy, Debug, Default)]
pub struct Identity {
    /// Drawn by the first node.
    pub cluster: u64,
    /// This node.
    pub id: NodeId,
}

fn unreadable(disk: &dyn Disk, name: &str) -> Error {
    Error::Damaged(disk.path(name), "it is missing or fails its checksum".into())
}

/// The identity and the vote have the same layout.
fn write_pair(disk: &dyn Disk, name: &str, wide: u64, narrow: u32) -> Result<(), Error> {
    Ok(disk.replace(name, &with_crc([&wide.to_le_bytes()[..], &narrow.to_le_bytes()].concat()))?)
}

fn read_pair(disk: &dyn Disk, name: &str) -> Result<(u64, u32), Error> {
    let bytes = disk.read(name)?.unwrap_or_default();
    let mut from = Reader(check_crc(&bytes).unwrap_or_default());
    from.u64().zip(from.u32()).ok_or_else(|| unreadable(disk, name))
}

/// The log is created before a node first takes part in a term, and leaders have terms from 2 on.
fn has_taken_part(disk: &dyn Disk) -> bool {
    read_pair(disk, "vote").is_ok_and(|(term, _)| term > 1) && !Mutant::StartWithoutLog.is_on()
}

fn snapshot_name(index: u64) -> String {
    format!("snapshot_{index}.zbsp")
}

fn snapshot_indexes(disk: &dyn Disk) -> std::io::Result<Vec<u64>> {
    disk.numbered("snapshot_", ".zbsp")
}

/// Writes a snapshot. Any thread may do this while another one writes the log.
pub fn save_snapshot(disk: &dyn Disk, snapshot: &Snapshot) -> Result<(), Error> {
    Ok(disk.replace(&snapshot_name(snapshot.at.index), snapshot.file())?)
}

/// Carries out an engine's writes.
pub struct Store {
    disk: Arc<dyn Disk>,
    wal: Wal,
}

impl Store {
    /// Whose folder this is; `None` if it is new.
    pub fn identity(disk: &dyn Disk) -> Result<Option<Identity>, Error> {
        if disk.read("node")?.is_none() && !wal::exists(disk)? && !has_taken_part(disk) {
            return Ok(None);
        }
        read_pair(disk, "node").map(|(cluster, id)| Some(Identity { cluster, id }))
    }

    /// Prepares a new folder, with the first snapshot if the node founds the cluster.
    pub fn create(disk: &dyn Disk, identity: Identity, first: Option<&Snapshot>) -> Result<(), Error> {
        match (first, &snapshot_indexes(disk)?[..]) {
            (Some(snapshot), [] | [1]) => save_snapshot(disk, snapshot)?,
            (None, []) => {}
            _ => return Err(unreadable(disk, "node")),
        }
        write_pair(disk, "vote", first.map_or(0, |snapshot| snapshot.at.term), NodeId::MAX)?;
        write_pair(disk, "node", identity.cluster, identity.id)
    }

    /// Recovers a folder, and returns what it holds.
    pub fn open(disk: Arc<dyn Disk>, segment_bytes: u64) -> Result<(Self, Write), Error> {
        disk.sync()?;
        let (term, candidate) = read_pair(&*disk, "vote")?;
        if !wal::exists(&*disk)? && has_taken_part(&*disk) {
            let what = format!("the log's files are missing, but the node has reached term {term}");
            return Err(Error::Damaged(disk.path("wal_*.log"), what));
        }
        let (mut snapshot, mut corrupt) = (None, Vec::new());
        for name in snapshot_indexes(&*disk)?.into_iter().rev().map(snapshot_name) {
            snapshot = disk.read(&name)?.and_then(Snapshot::decode);
            if snapshot.is_some() {
                break;
            }
            corrupt.push(name);
        }
        let base = snapshot.as_ref().map_or_default(|snapshot| snapshot.at);
        if let Some(&first) = wal::segments(&*disk)?.first().filter(|first| **first > base.index + 1) {
            let what = format!("the log starts at entry {first}, but valid snapshots end at {}", base.index);
            return Err(Error::Damaged(disk.path(corrupt.first().unwrap_or(&wal::name(first))), what));
        }
        let mut wal = Wal::open(disk.clone(), SyncPolicy::EveryEntry, segment_bytes, base.index)?;
        // A crash while the leader's snapshot was being installed leaves the log that it replaces.
        if wal.last_index() < base.index || wal.read(base.index, base.index + 1)?.iter().any(|entry| entry.at != base) {
            wal.reset(base.index)?;
        }
        // Corrupt snapshots must not count among those that are kept.
        for name in disk.list()?.iter().filter(|name| name.strip_suffix(".tmp").is_some()).chain(&corrupt) {
            disk.remove(name)?;
        }
        let vote = Some(Vote { term, candidate: (candidate != NodeId::MAX).then_some(candidate) });
        let entries = wal.read(base.index + 1, u64::MAX)?;
        Ok((Self { disk, wal }, Write { vote, snapshot, entries }))
    }

    /// Makes a write durable. If the disk is full, the same write may be repeated.
    pub fn write(&mut self, write: &Write) -> Result<(), Error> {
        if let Some(vote) = write.vote {
            write_pair(&*self.disk, "vote", vote.term, vote.candidate.unwrap_or(NodeId::MAX))?;
        }
        if let Some(snapshot) = &write.snapshot {
            save_snapshot(&*self.disk, snapshot)?;
            self.wal.reset(snapshot.at.index)?;
        }
        if let Some(first) = write.entries.first() {
            self.wal.truncate_from(first.at.index)?;
            self.wal.append(&write.entries)?;
        }
        Ok(())
    }

    /// Syncs the mark and removes old files. The log reaches back to the second newest snapshot, in case the newest
    /// turns out corrupt.
    pub fn maintain(&mut self) -> Result<(), Error> {
        self.wal.sync_mark()?;
        let indexes = snapshot_indexes(&*self.disk)?;
        for index in indexes.iter().rev().skip(SNAPSHOTS_KEPT) {
            self.disk.remove(&snapshot_name(*index))?;
        }
        indexes.iter().nth_back(1).map_or(Ok(()), |index| self.wal.discard_through(*index))
    }
}

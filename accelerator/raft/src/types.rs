//! Entries, votes and snapshots.

use std::sync::Arc;

use relay_accel_disk::{check_crc, with_crc};

use crate::bytes::{Reader, put_numbers};
use crate::{Error, Members};

/// Never 0 or `u32::MAX`, and never used twice.
pub type NodeId = u32;

/// The longest command.
pub const COMMAND_BYTES_MAX: usize = 1 << 20;

/// A place in a log. The greater of two last positions belongs to the more up-to-date log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Term of the leader that appended the entry.
    pub term: u64,
    /// Counts from 1.
    pub index: u64,
}

/// One record of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Where it is.
    pub at: Position,
    /// In a node's log, the first byte is the kind.
    pub payload: Arc<[u8]>,
}

impl Entry {
    pub(crate) const EMPTY: u8 = 0;
    pub(crate) const COMMAND: u8 = 1;
    pub(crate) const MEMBERS: u8 = 2;

    /// What the application proposed, unless the entry is Raft's own.
    pub fn command(&self) -> Option<&[u8]> {
        self.payload.strip_prefix(&[Self::COMMAND])
    }

    pub(crate) fn members(&self) -> Option<Members> {
        Members::decode(&mut Reader(self.payload.strip_prefix(&[Self::MEMBERS])?))
    }

    /// Length as a WAL record.
    pub(crate) fn size(&self) -> usize {
        self.payload.len() + 24
    }
}

/// The current term and the vote in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vote {
    /// The highest term seen.
    pub term: u64,
    /// Who got the vote.
    pub candidate: Option<NodeId>,
}

/// The state after an entry, as the bytes of its file.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// The last entry included.
    pub at: Position,
    /// The configuration there.
    pub members: Members,
    file: Arc<Vec<u8>>,
    state_start: usize,
}

impl Snapshot {
    /// Magic 0x5A425350 and version 1.
    const PREFIX: &[u8] = b"PSBZ\x01\x00";
    pub(crate) const BYTES_MAX: usize = 1 << 30;

    /// Encodes a snapshot.
    pub fn new(at: Position, members: Members, state: &[u8]) -> Result<Self, Error> {
        let (mut file, list) = (Self::PREFIX.to_vec(), members.encode());
        put_numbers(&mut file, &[at.term, at.index]);
        file.extend(((list.len() + state.len()) as u32).to_le_bytes());
        file.extend(list);
        let state_start = file.len();
        if state_start + state.len() + 4 > Self::BYTES_MAX {
            return Err(Error::Argument(format!("expected a snapshot below 1 GiB, found {} bytes", state.len())));
        }
        file.reserve_exact(state.len() + 4);
        file.extend_from_slice(state);
        Ok(Self { at, members, file: with_crc(file).into(), state_start })
    }

    /// Checks and decodes a file.
    pub fn decode(file: Vec<u8>) -> Option<Self> {
        let mut from = Reader(check_crc(&file)?.strip_prefix(Self::PREFIX)?);
        let at = Position { term: from.number()?, index: from.number()? };
        from.u32().filter(|size| *size as usize == from.0.len())?;
        let members = Members::decode(&mut from)?;
        Some(Self { at, members, state_start: file.len() - 4 - from.0.len(), file: file.into() })
    }

    /// The application's part.
    pub fn state(&self) -> &[u8] {
        &self.file[self.state_start..self.file.len() - 4]
    }

    /// The whole file.
    pub fn file(&self) -> &[u8] {
        &self.file
    }
}

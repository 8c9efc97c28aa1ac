//! The file operations that a durable log needs. [`Folder`] is the real disk; `relay_accel_sim::FaultyDisk` tears
//! writes and loses what was not synced.

#![allow(clippy::missing_errors_doc, reason = "every operation fails as its system call does")]

mod folder;
mod mark;

use std::io::Result;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::Arc;

pub use folder::Folder;
pub use mark::SyncMark;

/// An open file. A power cut may undo or tear any change since the last `sync`.
pub trait File: Send + Sync {
    /// Fills `buffer` from `position`.
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> Result<()>;
    /// Writes all bytes. Only `StorageFull` may be retried.
    fn write_at(&self, position: u64, bytes: &[u8]) -> Result<()>;
    /// Sets the length.
    fn truncate(&self, length: u64) -> Result<()>;
    /// Makes the content durable. After a failure the content is unknown, so the error is never `StorageFull`.
    fn sync(&self) -> Result<()>;
    /// The length in bytes.
    fn length(&self) -> Result<u64>;

    /// Writes `head` followed by `body`, in one system call where possible.
    fn write_pair_at(&self, position: u64, head: &[u8], body: &[u8]) -> Result<()> {
        self.write_at(position, head)?;
        self.write_at(position + head.len() as u64, body)
    }

    /// Tries to set space aside for the file to grow to `length`.
    fn reserve(&self, _length: u64) {}

    /// The descriptor of a real file.
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

/// One directory. A power cut may undo any change of names since the last `sync`.
pub trait Disk: Send + Sync {
    /// Where a file is, for error messages.
    fn path(&self, name: &str) -> PathBuf;
    /// The names of all files and subdirectories.
    fn list(&self) -> Result<Vec<String>>;
    /// Opens a file, creating it if necessary.
    fn open(&self, name: &str) -> Result<Box<dyn File>>;
    /// The content of a file, if it exists.
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>>;
    /// Renames a file over any other of that name.
    fn rename(&self, from: &str, to: &str) -> Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> Result<()>;
    /// Makes the names durable.
    fn sync(&self) -> Result<()>;
    /// Opens a subdirectory, creating it durably if necessary.
    fn folder(&self, name: &str) -> Result<Arc<dyn Disk>>;
    /// Removes a subdirectory with its files, if it exists.
    fn remove_folder(&self, name: &str) -> Result<()>;

    /// Replaces a file atomically and durably. A crash may leave `NAME.tmp` behind.
    fn replace(&self, name: &str, bytes: &[u8]) -> Result<()> {
        let temporary = format!("{name}.tmp");
        let file = self.open(&temporary)?;
        if let Err(error) = file.truncate(0).and_then(|()| file.write_at(0, bytes)) {
            return self.remove(&temporary).and(Err(error));
        }
        file.sync()?;
        self.rename(&temporary, name)?;
        self.sync()
    }

    /// The numbers of the files named `{prefix}{number}{suffix}`, ascending.
    fn numbered(&self, prefix: &str, suffix: &str) -> Result<Vec<u64>> {
        let number = |name: &String| name.strip_prefix(prefix)?.strip_suffix(suffix)?.parse().ok();
        let mut numbers: Vec<u64> = self.list()?.iter().filter_map(number).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }
}

/// Appends the CRC-32 of the bytes.
pub fn with_crc(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// The bytes before a trailing CRC-32, if it matches.
pub fn check_crc(bytes: &[u8]) -> Option<&[u8]> {
    let (body, crc) = bytes.split_last_chunk()?;
    (crc32fast::hash(body).to_le_bytes() == *crc).then_some(body)
}

//! Checks every batch of a log without changing or locking it.

use relay_accel_disk::Disk;

use super::cursor::{Cursor, Damage, Place, SCAN_BYTES};
use super::recovery::{missing_head, read_mark, segment_bases};
use super::segment::file_name;
use super::store::{START, SYNCED};
use crate::{Pool, Result};

/// What a check found.
#[derive(Debug, Default)]
pub struct Verification {
    /// Segment files read.
    pub segments: u64,
    /// Intact records of topics.
    pub records: u64,
    /// Bytes read.
    pub bytes: u64,
    /// Every damaged place.
    pub damage: Vec<Damage>,
}

impl Verification {
    /// Checks one partition, and returns how many records are intact.
    pub(crate) fn check(&mut self, disk: &dyn Disk) -> Result<u64> {
        // In this order, a running server's appends and deletions cannot look like damage.
        let (synced, bases, start) = (read_mark(disk, SYNCED)?, segment_bases(disk)?, read_mark(disk, START)?);
        if synced.is_none() && !bases.is_empty() {
            self.damage.push(Damage { file: disk.path(SYNCED), position: 0, offsets: 0..0 });
        }
        let (synced, pool, mut records) = (synced.unwrap_or(0), Pool::new(usize::MAX), 0);
        self.damage.extend(missing_head(disk, start.unwrap_or(0), bases.first().copied().unwrap_or(synced)));
        for (index, &base) in bases.iter().enumerate() {
            let (name, end) = (file_name(base, "log"), bases.get(index + 1).copied().unwrap_or(synced));
            let file = match disk.open(&name) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                file => file?,
            };
            let length = file.length()?;
            (self.segments, self.bytes) = (self.segments + 1, self.bytes + length);
            let mut cursor = Cursor::new(file.into(), Place { offset: base, position: 0 }, length, &pool, SCAN_BYTES);
            loop {
                match cursor.advance()? {
                    Some(header) if header.is_control() => {}
                    Some(header) => records += header.count() as u64,
                    None if cursor.at.offset < end => self.damage.push(cursor.skip_damage(disk.path(&name), end)?),
                    None => break,
                }
            }
        }
        Ok(records)
    }
}

/// Checks the log in a folder, which may be in use.
pub fn verify(disk: &dyn Disk) -> Result<Verification> {
    let (mut found, mut names) = (Verification::default(), disk.list()?);
    crate::error::ensure!(
        names.iter().any(|name| name == crate::log::CATALOG),
        InvalidConfig,
        "expected a log in {}, but it has no catalog folder",
        disk.path("").display()
    );
    names.sort();
    for name in names {
        if crate::topic::is_partition_folder(&name) {
            found.records += found.check(&*disk.folder(&name)?)?;
        } else if [crate::log::CATALOG, crate::log::OFFSETS].contains(&&*name) {
            found.check(&*disk.folder(&name)?)?;
        }
    }
    Ok(found)
}

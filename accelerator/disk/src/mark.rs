//! How far a log was synced. A bad record after the mark is a torn write; one before it is damage.

use std::io::Result;

use crate::{Disk, File, check_crc, with_crc};

const SLOT_SPACING: usize = 512;

/// A number in a file of two slots. The slot that was synced last is never written, so a torn write leaves one intact.
pub struct SyncMark {
    file: Box<dyn File>,
    /// Of the slot that is being written.
    generation: u64,
    value: u64,
    is_dirty: bool,
}

fn slot(generation: u64, value: u64) -> Vec<u8> {
    with_crc([generation.to_le_bytes(), value.to_le_bytes()].concat())
}

fn newest_slot(disk: &dyn Disk, name: &str) -> Result<Option<(u64, u64)>> {
    let decode = |slot: &[u8]| {
        let body = check_crc(slot.get(..20)?)?;
        Some((u64::from_le_bytes(*body.first_chunk()?), u64::from_le_bytes(*body.last_chunk()?)))
    };
    Ok(disk.read(name)?.unwrap_or_default().chunks(SLOT_SPACING).filter_map(decode).max())
}

impl SyncMark {
    /// The value of a mark, without opening it for writing.
    pub fn read(disk: &dyn Disk, name: &str) -> Result<Option<u64>> {
        Ok(newest_slot(disk, name)?.map(|(_, value)| value))
    }

    /// Creates a mark of 0.
    pub fn create(disk: &dyn Disk, name: &str) -> Result<()> {
        let mut bytes = slot(0, 0);
        bytes.resize(2 * SLOT_SPACING, 0);
        disk.replace(name, &bytes)
    }

    /// Opens a mark; `None` if the file is missing or has no valid slot.
    pub fn open(disk: &dyn Disk, name: &str) -> Result<Option<Self>> {
        let Some((generation, value)) = newest_slot(disk, name)? else { return Ok(None) };
        let file = disk.open(name)?;
        file.sync()?;
        Ok(Some(Self { file, generation: generation + 1, value, is_dirty: false }))
    }

    /// The current value.
    pub fn get(&self) -> u64 {
        self.value
    }

    /// Writes a value without syncing it.
    pub fn set(&mut self, value: u64) -> Result<()> {
        self.file.write_at(self.generation % 2 * SLOT_SPACING as u64, &slot(self.generation, value))?;
        (self.value, self.is_dirty) = (value, true);
        Ok(())
    }

    /// Makes the value durable.
    pub fn sync(&mut self) -> Result<()> {
        if self.is_dirty {
            self.file.sync()?;
            (self.generation, self.is_dirty) = (self.generation + 1, false);
        }
        Ok(())
    }
}

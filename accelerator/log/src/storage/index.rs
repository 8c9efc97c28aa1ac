//! The sparse index of a segment, by offset and by time. It is derived from the segment and never synced.
//!
//! ```text
//! 0 u32 offset in the segment   4 u32 position   8 i64 newest time before this position      little-endian
//! ```

use std::io::Result;

use relay_accel_disk::Disk;

const ENTRY_BYTES: usize = 16;
const UNWRITTEN_MAX: usize = 256;

/// Which indexes are kept in memory. The others are searched in their files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IndexCache {
    /// Those of all segments.
    All,
    /// That of the segment being written.
    #[default]
    OpenSegment,
    /// Only entries that are not yet written.
    None,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Entry {
    pub offset: u32,
    pub position: u32,
    pub time_ms: i64,
}

impl Entry {
    fn encode(self) -> [u8; ENTRY_BYTES] {
        (u128::from(self.offset) | u128::from(self.position) << 32 | (self.time_ms as u128) << 64).to_le_bytes()
    }

    fn decode(bytes: [u8; ENTRY_BYTES]) -> Self {
        let bits = u128::from_le_bytes(bytes);
        Self { offset: bits as u32, position: (bits >> 32) as u32, time_ms: (bits >> 64) as i64 }
    }
}

#[derive(Default)]
pub(super) struct Index {
    name: String,
    /// The last entries, including all that are not in the file.
    cached: Vec<[u8; ENTRY_BYTES]>,
    written: usize,
    pub count: usize,
    pub checksum: u32,
}

impl Index {
    pub(super) fn new(name: String) -> Self {
        Self { name, ..Self::default() }
    }

    /// The first `count` entries of a file, if they have this checksum.
    pub(super) fn load(disk: &dyn Disk, name: String, count: usize, checksum: u32) -> Option<Self> {
        let cached = disk.read(&name).ok()?.unwrap_or_default().as_chunks().0.get(..count)?.to_vec();
        (crc32c::crc32c(cached.as_flattened()) == checksum).then_some(Self {
            name,
            cached,
            written: count,
            count,
            checksum,
        })
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.cached.push(entry.encode());
        (self.count, self.checksum) = (self.count + 1, crc32c::crc32c_append(self.checksum, &entry.encode()));
    }

    pub(super) fn has_unwritten(&self) -> bool {
        self.count > self.written
    }

    pub(super) fn is_write_due(&self) -> bool {
        self.count - self.written >= UNWRITTEN_MAX
    }

    /// Writes the new entries. If that fails they stay in memory until the next attempt.
    pub(super) fn write(&mut self, disk: &dyn Disk, keeps_cache: bool) {
        let new = self.cached[self.cached.len() - (self.count - self.written)..].as_flattened();
        if new.is_empty()
            || disk.open(&self.name).and_then(|file| file.write_at((self.written * ENTRY_BYTES) as u64, new)).is_ok()
        {
            self.written = self.count;
            if !keeps_cache {
                self.cached = Vec::new();
            }
        }
    }

    /// The last entry that `is_before` the target, or else the start of the segment.
    pub(super) fn search(&self, disk: &dyn Disk, is_before: impl Fn(Entry) -> bool) -> Result<Entry> {
        let uncached = self.count - self.cached.len();
        let needs_file = uncached > 0 && !self.cached.first().is_some_and(|first| is_before(Entry::decode(*first)));
        let file = needs_file.then(|| disk.open(&self.name)).transpose()?;
        let (mut low, mut high) = (if needs_file { 0 } else { uncached }, self.count);
        let mut before = Entry::default();
        while low < high {
            let (middle, mut bytes) = (low.midpoint(high), [0; ENTRY_BYTES]);
            match &file {
                Some(file) if middle < uncached => file.read_at((middle * ENTRY_BYTES) as u64, &mut bytes)?,
                _ => bytes = self.cached[middle - uncached],
            }
            match Entry::decode(bytes) {
                entry if is_before(entry) => (low, before) = (middle + 1, entry),
                _ => high = middle,
            }
        }
        Ok(before)
    }
}

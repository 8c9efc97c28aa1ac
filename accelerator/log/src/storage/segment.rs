//! What is known about one segment file, and the checkpoint that saves a recovery from reading it.

use relay_accel_disk::{Disk, check_crc, with_crc};

use super::cursor::Place;
use super::index::{Entry, Index};
use super::producers::Producers;
use crate::batch::Header;
use crate::wire::{Reader, Writer};

pub(super) const INDEX_INTERVAL_BYTES: u64 = 4096;

pub(super) fn file_name(base: i64, extension: &str) -> String {
    format!("{base:020}.{extension}")
}

pub(super) struct Segment {
    pub base: i64,
    pub end: Place,
    pub max_time_ms: i64,
    /// By the server's clock, like `last_write_ms`.
    pub first_write_ms: i64,
    pub last_write_ms: i64,
    pub index: Index,
    next_entry_position: u64,
}

impl Segment {
    pub(super) fn new(base: i64) -> Self {
        let (end, index) = (Place { offset: base, position: 0 }, Index::new(file_name(base, "index")));
        Self { base, end, max_time_ms: -1, first_write_ms: 0, last_write_ms: 0, index, next_entry_position: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.end.offset == self.base
    }

    /// Accounts for a batch at the end of the file.
    pub(super) fn extend(&mut self, header: &Header, now_ms: i64) {
        let Place { offset, position } = self.end;
        if position == 0 {
            self.first_write_ms = now_ms;
        }
        if position >= self.next_entry_position {
            self.index.push(Entry {
                offset: (offset - self.base) as u32,
                position: position as u32,
                time_ms: self.max_time_ms,
            });
            self.next_entry_position = position + INDEX_INTERVAL_BYTES;
        }
        (self.max_time_ms, self.last_write_ms) = (self.max_time_ms.max(header.max_time_ms()), now_ms);
        self.end = Place { offset: header.end_offset(), position: position + header.length() as u64 };
    }

    pub(super) fn place_of(&self, entry: Entry) -> Place {
        Place { offset: self.base + i64::from(entry.offset), position: entry.position.into() }
    }

    pub(super) fn checkpoint(&self, producers: &Producers) -> Checkpoint {
        let mut out = Writer::default();
        out.i64(self.end.offset)
            .u64(self.end.position)
            .i64(self.max_time_ms)
            .i64(self.first_write_ms)
            .i64(self.last_write_ms);
        producers.encode(out.u32(self.index.count as u32).u32(self.index.checksum));
        Checkpoint { base: self.base, bytes: with_crc(out.bytes) }
    }

    /// The state at the last checkpoint, if that and the index are intact.
    pub(super) fn restore(disk: &dyn Disk, base: i64) -> Option<(Self, Producers)> {
        let bytes = disk.read(&file_name(base, "checkpoint")).ok()??;
        let mut reader = Reader::new(check_crc(&bytes)?);
        let segment = Self {
            base,
            end: Place { offset: reader.i64()?, position: reader.u64()? },
            max_time_ms: reader.i64()?,
            first_write_ms: reader.i64()?,
            last_write_ms: reader.i64()?,
            index: Index::load(disk, file_name(base, "index"), reader.u32()? as usize, reader.u32()?)?,
            next_entry_position: 0,
        };
        Some((segment, Producers::decode(&mut reader)?))
    }
}

pub(super) struct Checkpoint {
    pub base: i64,
    bytes: Vec<u8>,
}

impl Checkpoint {
    /// Call only once the batches it covers are synced. A failed or torn write merely lengthens the next recovery.
    pub(super) fn write(&self, disk: &dyn Disk) {
        if let Ok(file) = disk.open(&file_name(self.base, "checkpoint")) {
            _ = file.write_at(0, &self.bytes).and_then(|()| file.truncate(self.bytes.len() as u64));
        }
    }
}

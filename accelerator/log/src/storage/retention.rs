//! Removes the oldest segments of a partition.

use std::io::ErrorKind;

use super::segment::{Segment, file_name};
use super::store::{START, Store};
use crate::Result;

const ARCHIVE: &str = "archive";

impl Store {
    /// The first offset that the retention settings keep.
    pub(super) fn retained_from(&self, now_ms: i64) -> i64 {
        let is_expired = |segment: &Segment| {
            // Not by the records' times, which are often historical.
            self.config.retention_ms.is_some_and(|limit| now_ms - segment.last_write_ms > limit)
        };
        let mut bytes: u64 = self.segments().map(|segment| segment.end.position).sum();
        let removable = self.segments().take_while(|segment| {
            bytes -= segment.end.position;
            let is_surplus =
                segment.base < self.open.base && self.config.retention_bytes.is_some_and(|limit| bytes >= limit);
            is_surplus || is_expired(segment)
        });
        removable.last().map_or(self.start, |segment| segment.end.offset.min(self.visible))
    }

    pub(super) fn delete_before(&mut self, offset: i64) -> Result<()> {
        if offset > self.start {
            self.set_mark(START, offset)?;
            self.start = offset;
        }
        // Sealed segments go first: on a full disk, that makes the room for a new one.
        self.remove_segments()?;
        if self.start == self.end() {
            self.roll()?;
        }
        self.remove_segments()
    }

    fn remove_segments(&mut self) -> Result<()> {
        while let Some(base) =
            self.sealed.front().filter(|oldest| oldest.end.offset <= self.start).map(|oldest| oldest.base)
        {
            for extension in ["checkpoint", "index", "log"] {
                let name = file_name(base, extension);
                let removed = if self.config.archives && extension == "log" {
                    let archive = self.disk.folder(ARCHIVE)?;
                    self.disk.rename(&name, &format!("{ARCHIVE}/{name}")).and_then(|()| archive.sync())
                } else {
                    self.disk.remove(&name)
                };
                removed.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
            }
            self.sealed.pop_front();
            self.context.monitor.segments_deleted.add(1);
            self.disk.sync()?;
        }
        Ok(())
    }
}

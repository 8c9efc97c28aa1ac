//! The write path of one partition.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use relay_accel_disk::{Disk, File, SyncMark};

use super::cursor::Place;
use super::dedup::Window;
use super::producers::{Producers, Verdict};
use super::segment::{Checkpoint, Segment, file_name};
use super::write_times::WriteTimes;
use super::{Context, IndexCache};
use crate::batch::Batch;
use crate::config::TopicConfig;
use crate::{Code, Error, Result};

/// The mark of the offset below which every record is durable.
pub(super) const SYNCED: &str = "synced";
/// The mark of an offset above all that were shown to readers without being synced.
pub(super) const RESERVED: &str = "reserved";
/// The mark of the first offset that has not been deleted.
pub(super) const START: &str = "start";
const RESERVED_OFFSETS: i64 = 1 << 24;
const CHECKPOINT_INTERVAL_BYTES: u64 = 4 << 20;
const RECENT_BATCHES: usize = 32;

/// Where a batch was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The offset of its first record.
    pub offset: i64,
    /// The offset after its last record.
    pub end: i64,
    /// The append time, or -1 if the topic keeps producers' times.
    pub time_ms: i64,
}

/// A sync in progress. Appends continue meanwhile and share the next one.
pub(crate) struct SyncTicket {
    pub file: Arc<dyn File>,
    end: i64,
    checkpoint: Option<Checkpoint>,
}

pub(super) struct Store {
    pub context: Arc<Context>,
    pub disk: Arc<dyn Disk>,
    pub config: TopicConfig,
    pub sealed: VecDeque<Segment>,
    pub open: Segment,
    pub file: Arc<dyn File>,
    /// Where the open segment's last batches start, so that readers at the tail read nothing twice.
    pub recent: VecDeque<Place>,
    pub producers: Producers,
    pub dedup: Window,
    pub write_times: WriteTimes,
    pub start: i64,
    pub visible: i64,
    pub synced: SyncMark,
    pub reserved: i64,
    pub is_syncing: bool,
    pub checkpoint_position: u64,
    /// Set once the content of the files is unknown. Only a recovery clears it.
    pub failure: Option<Error>,
}

/// Opens a mark. A missing or damaged one starts again at 0.
pub(super) fn open_mark(disk: &dyn Disk, name: &str) -> io::Result<SyncMark> {
    if let Some(mark) = SyncMark::open(disk, name)? {
        return Ok(mark);
    }
    SyncMark::create(disk, name)?;
    SyncMark::open(disk, name)?.ok_or(io::ErrorKind::NotFound.into())
}

impl Store {
    pub(super) fn end(&self) -> i64 {
        self.open.end.offset
    }

    pub(super) fn synced(&self) -> i64 {
        self.synced.get() as i64
    }

    pub(super) fn segments(&self) -> impl DoubleEndedIterator<Item = &Segment> {
        self.sealed.iter().chain([&self.open])
    }

    pub(super) fn check_health(&self) -> Result<()> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Reports an error that a later attempt may not meet.
    pub(super) fn refuse(&self, error: io::Error) -> Error {
        let error = Error { text: format!("{}: {error}", self.disk.path("").display()), ..error.into() };
        self.context.monitor.disk_errors.add(1);
        self.context.monitor.report("write_refused", error.text.clone());
        error
    }

    fn fail(&mut self, error: &io::Error) -> Error {
        let error = self.refuse(io::Error::other(format!("{error}; check the disk, then restart the log")));
        self.failure.insert(error).clone()
    }

    pub(super) fn set_mark(&self, name: &str, offset: i64) -> Result<()> {
        open_mark(&*self.disk, name)
            .and_then(|mut mark| mark.set(offset as u64).and_then(|()| mark.sync()))
            .map_err(|error| self.refuse(error))
    }

    pub(super) fn append(&mut self, batch: Batch<'_>, newest_ms: i64, now_ms: i64) -> Result<Appended> {
        self.check_health()?;
        let (header, monitor) = (batch.header, &self.context.monitor);
        match self.producers.check(&header)? {
            Verdict::Append => {}
            Verdict::Repeated(stored) => {
                monitor.batches_repeated.add(1);
                return Ok(Appended {
                    offset: stored.offset,
                    end: stored.offset + header.span(),
                    time_ms: stored.time_ms,
                });
            }
            Verdict::Dropped => {
                monitor.batches_repeated.add(1);
                return Ok(self.nothing_appended());
            }
            Verdict::AppendAfterLoss(count) => {
                monitor.records_lost.add(count as u64);
                monitor.report(
                    "records_lost",
                    format!("{}: {count} records before {:?}", self.disk.path("").display(), header.producer()),
                );
            }
        }
        let compression = self.config.compression.unwrap_or(header.compression()?);
        let keeps_codec = compression == header.compression()?;
        if self.config.dedup_entries == 0 && keeps_codec {
            return self.stamp_and_write(batch, newest_ms, now_ms);
        }
        let (kept, ids) = self.dedup.filter(&batch, &self.config, now_ms)?;
        let dropped = header.count() as usize - kept.count();
        let appended = if dropped == 0 && keeps_codec {
            self.stamp_and_write(batch, newest_ms, now_ms)?
        } else if kept.count() == 0 {
            // A batch without records would crash kafka-go's readers, and make KafkaJS fetch it for ever.
            self.producers.record_dropped(&header, now_ms);
            self.nothing_appended()
        } else {
            let bytes = kept.build(compression, header.producer())?;
            let rebuilt = Batch::parse(&bytes).ok_or(Code::MessageTooLarge)?;
            self.stamp_and_write(rebuilt, rebuilt.header.max_time_ms(), now_ms)?
        };
        for id in ids {
            self.dedup.insert(id, now_ms);
        }
        self.context.monitor.records_deduplicated.add(dropped as u64);
        Ok(appended)
    }

    /// The acknowledgement of duplicates waits for the commit of their originals.
    fn nothing_appended(&self) -> Appended {
        Appended { offset: self.end(), end: self.end(), time_ms: -1 }
    }

    fn stamp_and_write(&mut self, mut batch: Batch<'_>, newest_ms: i64, now_ms: i64) -> Result<Appended> {
        let (offset, uses_append_time) = (self.end(), self.config.uses_append_time);
        batch.header.place_at(offset);
        batch.header.stamp(if uses_append_time { now_ms } else { newest_ms }, uses_append_time, batch.body);
        self.write(&batch, now_ms).inspect_err(|_| self.producers.expect_retry(&batch.header, now_ms))?;
        Ok(Appended { offset, end: self.end(), time_ms: batch.header.append_time_ms().unwrap_or(-1) })
    }

    pub(super) fn write(&mut self, batch: &Batch<'_>, now_ms: i64) -> Result<()> {
        let (header, shows_unsynced) = (&batch.header, self.config.sync_interval_ms.is_some());
        if self.open.end.position + header.length() as u64 > self.config.segment_bytes
            || header.end_offset() - self.open.base > i32::MAX.into()
            || now_ms - self.open.first_write_ms >= self.config.segment_ms
        {
            self.roll()?;
        }
        if shows_unsynced && header.end_offset() > self.reserved {
            self.set_mark(RESERVED, header.end_offset() + RESERVED_OFFSETS)?;
            self.reserved = header.end_offset() + RESERVED_OFFSETS;
        }
        let at = self.open.end;
        if self.config.dedup_entries > 0 {
            self.write_times
                .record(&*self.disk, &self.config, at.offset, now_ms)
                .map_err(|error| self.refuse(error))?;
        }
        if let Err(error) = self.file.write_pair_at(at.position, &header.0, batch.body) {
            let is_full = matches!(
                error.kind(),
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge
            );
            return Err(if is_full && self.file.truncate(at.position).is_ok() {
                self.refuse(error)
            } else {
                self.fail(&error)
            });
        }
        if self.recent.len() == RECENT_BATCHES {
            self.recent.pop_front();
        }
        self.recent.push_back(at);
        self.open.extend(header, now_ms);
        self.producers.record(header, now_ms);
        if self.open.index.is_write_due() {
            self.write_index();
        }
        if shows_unsynced {
            self.visible = self.end();
        }
        Ok(())
    }

    pub(super) fn write_index(&mut self) {
        self.open.index.write(&*self.disk, self.context.index_cache != IndexCache::None);
    }

    /// Seals the open segment. It is synced before the next one exists, so only the last segment can be torn.
    pub(super) fn roll(&mut self) -> Result<()> {
        self.check_health()?;
        if self.open.is_empty() {
            return Ok(());
        }
        self.file.sync().map_err(|error| self.fail(&error))?;
        self.file = self.disk.open(&file_name(self.end(), "log")).map_err(|error| self.refuse(error))?.into();
        let next = Segment::new(self.end());
        let mut sealed = std::mem::replace(&mut self.open, next);
        sealed.index.write(&*self.disk, self.context.index_cache == IndexCache::All);
        sealed.checkpoint(&self.producers).write(&*self.disk);
        self.sealed.push_back(sealed);
        self.recent.clear();
        self.checkpoint_position = 0;
        self.disk.sync().map_err(|error| self.fail(&error))
    }

    pub(super) fn begin_sync(&mut self) -> Option<SyncTicket> {
        if self.is_syncing || self.failure.is_some() || self.synced() >= self.end() {
            return None;
        }
        self.is_syncing = true;
        let is_due = self.open.end.position >= self.checkpoint_position + CHECKPOINT_INTERVAL_BYTES;
        Some(SyncTicket { file: self.file.clone(), end: self.end(), checkpoint: is_due.then(|| self.checkpoint()) })
    }

    fn checkpoint(&mut self) -> Checkpoint {
        self.write_index();
        self.checkpoint_position = self.open.end.position;
        self.open.checkpoint(&self.producers)
    }

    pub(super) fn finish_sync(&mut self, ticket: SyncTicket, result: io::Result<()>) {
        self.is_syncing = false;
        if self.failure.is_some() {
            return;
        }
        // The mark may lag on disk: recovery keeps intact batches beyond it.
        if let Err(error) = result.and_then(|()| self.synced.set(ticket.end as u64)) {
            self.fail(&error);
            return;
        }
        self.context.monitor.disk_syncs.add(1);
        self.visible = self.visible.max(ticket.end);
        if let Some(checkpoint) = ticket.checkpoint.filter(|checkpoint| checkpoint.base == self.open.base) {
            checkpoint.write(&*self.disk);
        }
    }

    /// Syncs without letting appends in. No other sync may be in progress.
    pub(super) fn sync(&mut self) -> Result<()> {
        if let Some(ticket) = self.begin_sync() {
            let result = ticket.file.sync();
            self.finish_sync(ticket, result);
        }
        self.check_health()
    }

    pub(super) fn close(mut self) -> Result<()> {
        self.sync()?;
        self.synced.sync()?;
        self.checkpoint().write(&*self.disk);
        if self.reserved > 0 { self.set_mark(RESERVED, 0) } else { Ok(()) }
    }
}

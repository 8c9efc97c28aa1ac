//! A durable map for metadata and consumer offsets, kept as a partition of changes. A null value removes its key.

use std::collections::BTreeMap;
use std::sync::Arc;

use relay_accel_disk::Disk;

use super::store::Store;
use super::{Context, Partition};
use crate::batch::{Batch, BatchBuilder, Producer, Record};
use crate::config::TopicConfig;
use crate::{Code, Compression, Result};

/// Space set aside, so that offsets can be committed and topics deleted on a full disk.
const SPARE_BYTES: u64 = 512 << 10;
const SNAPSHOT_BATCH_RECORDS: usize = 1000;

pub(crate) type Change = (Vec<u8>, Option<Vec<u8>>);

pub(crate) struct Journal {
    pub partition: Arc<Partition>,
    pub entries: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Journal {
    pub(crate) fn open(context: &Arc<Context>, disk: Arc<dyn Disk>) -> Result<Self> {
        let partition = Partition::open(context, disk, TopicConfig::parse(&[])?, 0)?;
        let mut journal = Self { partition: partition.clone(), entries: BTreeMap::new() };
        partition.scan(partition.bounds()?.start, |record| {
            journal.apply((record.key.unwrap_or_default().into(), record.value.map(Into::into)));
        })?;
        journal.reserve()?;
        Ok(journal)
    }

    fn apply(&mut self, (key, value): Change) {
        match value {
            Some(value) => self.entries.insert(key, value),
            None => self.entries.remove(&key),
        };
    }

    fn reserve(&self) -> Result<()> {
        self.partition.with(|store| store.file.reserve(store.open.end.position + SPARE_BYTES))
    }

    fn append<'a>(&self, changes: impl Iterator<Item = (&'a Vec<u8>, Option<&'a Vec<u8>>)>) -> Result<i64> {
        let mut builder = BatchBuilder::default();
        for (key, value) in changes {
            builder.push(&Record { key: Some(key), value: value.map(Vec::as_slice), ..Record::default() });
        }
        if builder.count() == 0 {
            return self.partition.written_end();
        }
        let bytes = builder.build(Compression::None, Producer::NONE)?;
        let batch = Batch::parse(&bytes).ok_or(Code::MessageTooLarge)?;
        Ok(self.partition.with(|store| store.append(batch, 0, 0))??.end)
    }

    /// Makes changes atomically. They are durable once the partition has committed the returned offset.
    pub(crate) fn write(&mut self, mut changes: Vec<Change>) -> Result<i64> {
        // Idle consumers commit the same offsets again and again.
        if changes.iter().all(|(key, value)| self.entries.get(key) == value.as_ref()) {
            changes.clear();
        }
        let end = self.append(changes.iter().map(|(key, value)| (key, value.as_ref())))?;
        for change in changes {
            self.apply(change);
        }
        Ok(end)
    }

    pub(crate) fn write_durably(&mut self, changes: Vec<Change>) -> Result<()> {
        let end = self.write(changes)?;
        self.partition.commit(end)
    }

    /// The entries whose keys start with `prefix`, without it.
    pub(crate) fn under<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        self.entries.range(prefix.to_vec()..).map_while(move |(key, value)| Some((key.strip_prefix(prefix)?, &**value)))
    }

    /// Once most changes are obsolete, writes all entries again and returns the offset before which nothing is needed.
    pub(crate) fn snapshot_if_due(&self) -> Result<Option<i64>> {
        self.reserve()?;
        let (start, end) = (self.partition.bounds()?.start, self.partition.written_end()?);
        if ((end - start) as usize) < 4 * self.entries.len() + SNAPSHOT_BATCH_RECORDS {
            return Ok(None);
        }
        // Fails on a full disk, where the reserved space of the open segment must not be given up.
        self.partition
            .with(|store| store.disk.replace("probe", &[0; 4096]).and_then(|()| store.disk.remove("probe")))??;
        self.partition.with(Store::roll)??;
        self.reserve()?;
        let mut entries = self.entries.iter().map(|(key, value)| (key, Some(value)));
        while entries.len() > 0 {
            self.append(entries.by_ref().take(SNAPSHOT_BATCH_RECORDS))?;
        }
        Ok(Some(end))
    }
}

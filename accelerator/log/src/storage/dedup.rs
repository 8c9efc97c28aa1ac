//! Deduplication by the record header `relay.id`.

use std::collections::{HashSet, VecDeque};

use crate::Result;
use crate::batch::{BATCH_BYTES_MAX, Batch, BatchBuilder, Record, for_each_header};
use crate::config::TopicConfig;

/// An id of 16 bytes is a little-endian number, where 0 means none. Other ids are hashed to that size.
pub(super) fn message_id(record: &Record<'_>) -> Option<u128> {
    let mut id = None;
    for_each_header(record.headers, |name, value| id = id.or(value.filter(|_| name == "relay.id")));
    let bytes = id?.try_into().ok().or_else(|| hmac_sha256::Hash::hash(id?).first_chunk().copied())?;
    Some(u128::from_le_bytes(bytes)).filter(|id| *id != 0)
}

/// The ids that a partition has stored recently.
#[derive(Default)]
pub(super) struct Window {
    ids: HashSet<u128>,
    by_age: VecDeque<(u128, i64)>,
}

impl Window {
    pub(super) fn insert(&mut self, id: u128, time_ms: i64) {
        if self.ids.insert(id) {
            self.by_age.push_back((id, time_ms));
        }
    }

    /// Returns the batch's records without duplicates, and the ids to insert once they are stored.
    pub(super) fn filter(
        &mut self,
        batch: &Batch<'_>,
        config: &TopicConfig,
        now_ms: i64,
    ) -> Result<(BatchBuilder, Vec<u128>)> {
        while let Some(&(id, time_ms)) = self.by_age.front()
            && (self.by_age.len() > config.dedup_entries || now_ms - time_ms >= config.dedup_ms)
        {
            self.ids.remove(&id);
            self.by_age.pop_front();
        }
        let (mut kept, mut ids, mut in_batch) = (BatchBuilder::default(), Vec::new(), HashSet::new());
        batch.walk(&batch.plain(BATCH_BYTES_MAX)?, |record| {
            let id = message_id(&record).filter(|_| config.dedup_entries > 0);
            if id.is_none_or(|id| !self.ids.contains(&id) && in_batch.insert(id)) {
                ids.extend(id);
                kept.push(&record);
            } else if batch.header.producer().id >= 0 {
                // Recovery derives a producer's sequence from the offsets that its batches span.
                kept.skip(1);
            }
        })?;
        Ok((kept, ids))
    }
}

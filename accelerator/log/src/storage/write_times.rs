//! When recent batches were stored. Records carry producers' times, so a restart could not tell which ids have expired.

use std::io::Result;

use relay_accel_disk::{Disk, check_crc, with_crc};

use crate::config::TopicConfig;
use crate::wire::Reader;

const FILE: &str = "write-times";
const SLOT_BYTES: usize = 20;
const STEPS: i64 = 60;
/// More than the steps of one window, so a slot is reused only after its ids have expired.
const SLOTS: i64 = 64;
/// No machine is back from a power cut before a shorter window has expired.
const SYNCED_WINDOW_MS: i64 = 2000;

/// Stores the offset and time of the first batch in each sixtieth of the deduplication window.
#[derive(Default)]
pub(super) struct WriteTimes {
    step: Option<i64>,
}

impl WriteTimes {
    /// Call before a batch is written at `offset`.
    pub(super) fn record(&mut self, disk: &dyn Disk, config: &TopicConfig, offset: i64, now_ms: i64) -> Result<()> {
        let step = now_ms / (config.dedup_ms / STEPS + 1);
        if self.step == Some(step) {
            return Ok(());
        }
        let (file, slot) = (disk.open(FILE)?, with_crc([offset.to_be_bytes(), now_ms.to_be_bytes()].concat()));
        file.write_at(step.rem_euclid(SLOTS) as u64 * SLOT_BYTES as u64, &slot)?;
        if config.sync_interval_ms.is_none() && config.dedup_ms >= SYNCED_WINDOW_MS {
            file.sync()?;
            if self.step.is_none() {
                disk.sync()?;
            }
        }
        self.step = Some(step);
        Ok(())
    }
}

/// Maps an offset to a time that is never later than its write: an error may double a message, but not drop one.
pub(super) fn load(disk: &dyn Disk) -> Result<impl Fn(i64) -> Option<i64> + use<>> {
    let decode = |slot: &[u8]| {
        let mut reader = Reader::new(check_crc(slot)?);
        reader.i64().zip(reader.i64())
    };
    let slots: Vec<_> = disk.read(FILE)?.unwrap_or_default().chunks(SLOT_BYTES).filter_map(decode).collect();
    Ok(move |offset| slots.iter().filter(|(first, _)| *first <= offset).map(|(_, time_ms)| *time_ms).max())
}

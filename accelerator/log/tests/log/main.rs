//! The log on a simulated disk, under a clock that the tests set.

mod crashes;
mod fuzz;
mod storage;

use std::collections::BTreeMap;
use std::sync::Arc;

use relay_accel_log::batch::{BatchBuilder, Producer, Record};
use relay_accel_log::{Compression, IndexCache, Log, LogOptions, Partition, Result};
use relay_accel_sim::FaultyDisk;

const CACHES: [IndexCache; 3] = [IndexCache::All, IndexCache::OpenSegment, IndexCache::None];

fn options(settings: &[(&str, &str)]) -> LogOptions {
    let topic_defaults = settings.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    LogOptions { topic_defaults, index_cache: IndexCache::default(), boot_id: "boot".into() }
}

/// The log with the only partition of its topic "t".
fn open(disk: &FaultyDisk, options: &LogOptions) -> Result<(Log, Arc<Partition>)> {
    let log = Log::open(Arc::new(disk.clone()), options.clone(), 0)?;
    let topic = log.topic("t").or_else(|_| log.create_topic("t", 1, BTreeMap::new()))?;
    Ok((log, topic.partitions[0].clone()))
}

/// Each number is a record's value and its time.
fn batch(numbers: impl IntoIterator<Item = i64>, producer: Producer) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    for number in numbers {
        builder.push(&Record { time_ms: number, value: Some(&number.to_be_bytes()), ..Record::default() });
    }
    builder.build(Compression::None, producer).unwrap()
}

fn producer(sequence: i32) -> Producer {
    Producer { id: 1, epoch: 0, sequence }
}

/// The numbers by offset.
fn contents(partition: &Partition) -> Result<BTreeMap<i64, i64>> {
    let mut found = BTreeMap::new();
    partition.scan(partition.bounds()?.start, |record| {
        assert!(found.insert(record.offset, i64::from_be_bytes(record.value.unwrap().try_into().unwrap())).is_none());
    })?;
    Ok(found)
}

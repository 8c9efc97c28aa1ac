//! Measures the engine for `benchmarks/accelerator/log.py`: `log_rate FOLDER sync|rate|latency COUNT`. Prints two numbers.

use std::hint::black_box;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use relay_accel_disk::Folder;
use relay_accel_log::batch::{BatchBuilder, Producer, Record, for_each_record};
use relay_accel_log::{Compression, Log, LogOptions, Partition, Result, now_ms};

const BATCH_RECORDS: u32 = 1000;

fn encode(builder: &mut BatchBuilder, records: u32) -> Result<Vec<u8>> {
    let record = Record { time_ms: now_ms(), value: Some(&[7; 64]), ..Record::default() };
    builder.clear();
    (0..records).for_each(|_| builder.push(black_box(&record)));
    builder.build(Compression::None, Producer::NONE)
}

fn timed(work: impl FnOnce() -> Result<()>) -> Result<Duration> {
    let started = Instant::now();
    work().map(|()| started.elapsed())
}

/// Synced batches a second, by the log and by a raw loop. They alternate, since a disk's speed drifts.
fn sync(partition: &Partition, folder: &Path, count: u32) -> Result<[f64; 2]> {
    let (batch, mut raw) = (encode(&mut BatchBuilder::default(), 100)?, std::fs::File::create(folder.join("raw"))?);
    let mut totals = [Duration::ZERO; 2];
    for _ in 0..count / 50 {
        totals[0] += timed(|| (0..50).try_for_each(|_| partition.commit(partition.append(&batch, now_ms())?.end)))?;
        totals[1] += timed(|| Ok((0..50).try_for_each(|_| raw.write_all(&batch).and_then(|()| raw.sync_data()))?))?;
    }
    Ok(totals.map(|total| f64::from(count) / total.as_secs_f64()))
}

/// Records a second, written and read.
fn rate(partition: &Partition, count: u32) -> Result<[f64; 2]> {
    let mut builder = BatchBuilder::default();
    let writing = timed(|| {
        (0..count / BATCH_RECORDS)
            .try_for_each(|_| partition.append(&encode(&mut builder, BATCH_RECORDS)?, now_ms()).map(drop))
    })?;
    let reading = timed(|| partition.scan(0, |record| _ = black_box(record)))?;
    Ok([writing, reading].map(|total| f64::from(count) / total.as_secs_f64()))
}

/// The median and the 99th percentile, in microseconds, of writing one record and reading it back.
fn latency(log: &Log, partition: &Partition, count: u32) -> Result<[f64; 2]> {
    let mut builder = BatchBuilder::default();
    let mut round_trip = || {
        let offset = partition.append(&encode(&mut builder, 1)?, now_ms())?.offset;
        for_each_record(&partition.read(offset, 0, log.pool())?, offset, |record| _ = black_box(record)).map(drop)
    };
    let mut times: Vec<_> = (0..count).map(|_| timed(&mut round_trip)).collect::<Result<_>>()?;
    times.sort();
    Ok([50, 99].map(|percent| times[times.len() * percent / 100].as_secs_f64() * 1e6))
}

fn main() -> Result<()> {
    let [_, folder, mode, count] =
        std::env::args().collect::<Vec<_>>().try_into().expect("a folder, a mode and a count");
    let (folder, count) = (Path::new(&folder), count.parse().expect("a count"));
    let log = Log::open(Arc::new(Folder::lock(folder)?), LogOptions::default(), now_ms())?;
    let topic =
        log.create_topic("t", 1, [("relay.sync".into(), if mode == "sync" { "ack" } else { "none" }.into())].into())?;
    let [first, second] = match &*mode {
        "sync" => sync(&topic.partitions[0], folder, count)?,
        "rate" => rate(&topic.partitions[0], count)?,
        _ => latency(&log, &topic.partitions[0], count)?,
    };
    println!("{first} {second}");
    log.delete_topic("t")
}

//! Indexes, retention, idempotence and deduplication.

use relay_accel_log::batch::{BatchBuilder, Producer, Record, encode_headers, for_each_record};
use relay_accel_log::{Code, Compression, LogOptions, Partition};
use relay_accel_sim::{FaultyDisk, Random};

use crate::{CACHES, batch, contents, open, options, producer};

#[test]
fn offsets_and_unordered_times_are_found_in_every_cache_mode() {
    for index_cache in CACHES {
        let (disk, mut random) = (FaultyDisk::default(), Random(1));
        let options = LogOptions { index_cache, ..options(&[("segment.bytes", "30000"), ("relay.sync", "none")]) };
        let times: Vec<_> = (0..4000).map(|index| index + random.below(500) as i64).collect();
        for (half, end) in times.chunks(2000).zip([2000, 4000]) {
            let (log, partition) = open(&disk, &options).unwrap();
            for chunk in half.chunks(7) {
                partition.append(&batch(chunk.iter().copied(), Producer::NONE), 0).unwrap();
            }
            for _ in 0..100 {
                let (offset, time_ms, mut first) = (random.below(end) as i64, random.below(end + 600) as i64, None);
                for_each_record(&partition.read(offset, 0, log.pool()).unwrap(), offset, |record| {
                    first = first.or(Some(record.time_ms));
                })
                .unwrap();
                assert_eq!(first, Some(times[offset as usize]));
                assert_eq!(
                    partition.find_time(time_ms).unwrap(),
                    (0..end as i64).zip(times.clone()).find(|(_, time)| *time >= time_ms)
                );
            }
        }
    }
}

#[test]
fn retention_by_time_removes_whole_segments_and_offsets_keep_counting() {
    let (disk, options) = (FaultyDisk::default(), options(&[("segment.ms", "10"), ("retention.ms", "100")]));
    let (log, partition) = open(&disk, &options).unwrap();
    for now_ms in 0..30 {
        partition.commit(partition.append(&batch([0], Producer::NONE), now_ms).unwrap().end).unwrap();
    }
    for (now_ms, start) in [(109, 0), (110, 10), (129, 20), (130, 30)] {
        log.clean(now_ms).unwrap();
        assert_eq!((partition.bounds().unwrap().start, partition.segments()[0].0), (start, start));
    }
    assert_eq!(open(&disk, &options).unwrap().1.append(&batch([0], Producer::NONE), 0).unwrap().offset, 30);
}

#[test]
fn an_interval_topic_is_durable_once_its_interval_has_passed() {
    let (log, partition) = open(&FaultyDisk::default(), &options(&[("relay.sync", "interval")])).unwrap();
    let syncs = || log.monitor().counters().into_iter().find(|(name, _)| *name == "disk_syncs").unwrap().1;
    partition.append(&batch([0], Producer::NONE), 0).unwrap();
    let before = syncs();
    assert_eq!((log.sync_due(999), syncs()), (1, before));
    assert_eq!((log.sync_due(1000), syncs()), (1000, before + 1));
}

#[test]
fn unsynced_bytes_do_not_count_towards_the_minimum_of_a_fetch() {
    let (_, partition) = open(&FaultyDisk::default(), &options(&[("segment.bytes", "256")])).unwrap();
    let bytes = batch([0], Producer::NONE);
    for synced in 0..8 {
        partition.append(&bytes, 0).unwrap();
        assert_eq!(partition.poll_bytes(0, std::task::Waker::noop()), Ok(synced * bytes.len() as u64));
        partition.sync().unwrap();
    }
}

#[test]
fn sequence_numbers_follow_kafkas_rules() {
    let (_, partition) = open(&FaultyDisk::default(), &options(&[])).unwrap();
    let send = |epoch, sequence| {
        partition
            .append(&batch([0], Producer { id: 1, epoch, sequence }), 0)
            .map(|at| at.offset)
            .map_err(|error| error.code)
    };
    for (offset, sequence) in (0..).zip([i32::MAX, 0, 1, 2, 3, 4]) {
        assert_eq!(send(0, sequence), Ok(offset));
    }
    assert_eq!(send(0, 0), Ok(1));
    assert_eq!(send(0, i32::MAX), Err(Code::DuplicateSequenceNumber));
    assert_eq!(send(0, 6), Err(Code::OutOfOrderSequenceNumber));
    assert_eq!(send(1, 5), Err(Code::OutOfOrderSequenceNumber));
    assert_eq!(send(1, 0), Ok(6));
    assert_eq!(send(0, 5), Err(Code::InvalidProducerEpoch));
}

#[test]
fn a_batch_cannot_overtake_one_that_a_full_disk_refused() {
    let disk = FaultyDisk::default();
    let (_, partition) = open(&disk, &options(&[("relay.sync", "none")])).unwrap();
    let send =
        |number: i32| partition.append(&batch([number.into()], producer(number)), 0).err().map(|error| error.code);
    disk.set_full(true);
    assert_eq!(send(0), Some(Code::Storage));
    disk.set_full(false);
    assert_eq!([1, 0, 1].map(send), [Some(Code::OutOfOrderSequenceNumber), None, None]);
    assert_eq!(contents(&partition).unwrap(), [(0, 0), (1, 1)].into());
}

/// Appends a record for each id, and returns how many were kept.
fn kept(partition: &Partition, ids: &[u8], now_ms: i64) -> i64 {
    offsets_taken(partition, ids, Producer::NONE, now_ms).unwrap()
}

fn offsets_taken(partition: &Partition, ids: &[u8], producer: Producer, now_ms: i64) -> Result<i64, Code> {
    let mut builder = BatchBuilder::default();
    for id in ids.chunks(1) {
        builder.push(&Record { headers: &encode_headers([("relay.id", Some(id))].into_iter()), ..Record::default() });
    }
    let appended = partition.append(&builder.build(Compression::Lz4, producer).unwrap(), now_ms);
    appended.map(|appended| appended.end - appended.offset).map_err(|error| error.code)
}

#[test]
fn a_batch_of_duplicates_is_not_stored_and_its_producer_goes_on_after_a_crash() {
    let (disk, options) = (FaultyDisk::default(), options(&[("relay.dedup.entries", "10")]));
    let send =
        |partition: &Partition, ids: &str, sequence| offsets_taken(partition, ids.as_bytes(), producer(sequence), 0);
    let (_, partition) = open(&disk, &options).unwrap();
    for (ids, sequence, taken) in [("ab", 0, 2), ("ab", 2, 0), ("ac", 4, 2), ("ab", 2, 0), ("c", 6, 0)] {
        assert_eq!(send(&partition, ids, sequence), Ok(taken), "{ids} at {sequence}");
    }
    assert_eq!(send(&partition, "d", 8), Err(Code::OutOfOrderSequenceNumber));

    let (_, partition) = open(&disk, &options).unwrap();
    disk.set_full(true);
    assert_eq!(send(&partition, "d", 7), Err(Code::Storage));
    disk.set_full(false);
    assert_eq!(send(&partition, "e", 8), Err(Code::OutOfOrderSequenceNumber));

    let (log, partition) = open(&disk, &options).unwrap();
    assert_eq!(send(&partition, "d", 7), Ok(1));
    assert_eq!(send(&partition, "f", 9), Err(Code::OutOfOrderSequenceNumber));
    assert!(log.monitor().take_events().iter().all(|(event, _)| *event != "records_lost"));
}

#[test]
fn ids_keep_their_age_through_a_crash() {
    let (disk, options) = (FaultyDisk::default(), options(&[("relay.dedup.entries", "1000")]));
    let (_, partition) = open(&disk, &options).unwrap();
    for second in 1..=200_u8 {
        assert_eq!(kept(&partition, &[second], i64::from(second) * 1000), 1);
    }
    assert_eq!(kept(&partition, &[1], 200_000), 1);
    let log = relay_accel_log::Log::open(std::sync::Arc::new(disk), options, 230_000).unwrap();
    let partition = log.topic("t").unwrap().partitions[0].clone();
    assert_eq!([1, 2, 170, 172, 200].map(|id| kept(&partition, &[id], 230_000)), [0, 1, 1, 0, 0]);
}

#[test]
fn ids_are_remembered_across_a_restart_within_count_and_age() {
    let (disk, options) = (FaultyDisk::default(), options(&[("relay.dedup.entries", "3")]));
    assert_eq!(kept(&open(&disk, &options).unwrap().1, b"abab", 0), 2);
    let (_, partition) = open(&disk, &options).unwrap();
    for (ids, now_ms, count) in [("ab", 0, 0), ("bcd", 0, 2), ("ab", 0, 1), ("d", 59_999, 0), ("d", 60_000, 1)] {
        assert_eq!(kept(&partition, ids.as_bytes(), now_ms), count, "{ids} at {now_ms}");
    }
}

#[test]
fn a_reader_may_wait_at_an_offset_that_is_written_and_not_yet_synced() {
    let (log, partition) = open(&FaultyDisk::default(), &options(&[])).unwrap();
    partition.append(&batch([0, 1], Producer::NONE), 0).unwrap();
    let read = |offset| partition.read(offset, 0, log.pool()).map(|bytes| bytes.len()).map_err(|error| error.code);
    assert_eq!([1, 2, 3].map(read), [Ok(0), Ok(0), Err(Code::OffsetOutOfRange)]);
}

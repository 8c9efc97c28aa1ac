//! The disk fails at every step of a workload, and then the process dies or the power is cut.

use std::collections::BTreeMap;

use relay_accel_disk::Disk;
use relay_accel_log::batch::Producer;
use relay_accel_log::{LogOptions, Result, verify};
use relay_accel_sim::{FaultyDisk, Random, for_each_seed};

use crate::{CACHES, batch, contents, open, options, producer};

/// What clients were told.
#[derive(Default)]
struct Model {
    /// The first number of the batch that the producer sends, or retries, next.
    next: i64,
    acknowledged: BTreeMap<i64, i64>,
    /// Records before this offset must survive a power cut.
    durable_end: i64,
    shown: BTreeMap<i64, i64>,
    deleted_before: i64,
    committed: i64,
    producer_id: i64,
}

impl Model {
    fn run(&mut self, disk: &FaultyDisk, options: &LogOptions, random: &mut Random, steps: u32) -> Result<()> {
        let (log, partition) = open(disk, options)?;
        assert!(log.committed_offsets("g").first().map_or(0, |(.., found)| found.offset) >= self.committed);
        for _ in 0..steps {
            self.check(&contents(&partition)?);
            let numbers = self.next..self.next + 2;
            let appended = partition.append(&batch(numbers.clone(), producer(self.next as i32)), 0)?;
            self.check(&contents(&partition)?);
            partition.commit(appended.end)?;
            self.next = numbers.end;
            self.acknowledged.extend((appended.offset..).zip(numbers));
            if options.topic_defaults["relay.sync"] == "ack" {
                self.durable_end = appended.end;
            }
            match random.below(10) {
                0 => partition.sync().map(|()| self.durable_end = appended.end)?,
                1 => log
                    .commit_offsets("g", "", &[("t".into(), 0, Some(self.next))], 0)
                    .map(|()| self.committed = self.next)?,
                2 => {
                    self.deleted_before = self.deleted_before.max(appended.end - random.below(12) as i64);
                    partition.delete_before(self.deleted_before.min(appended.end))?;
                }
                3 if log.topic("other").is_ok() => log.delete_topic("other")?,
                3 => assert_eq!(
                    log.create_topic("other", 1, BTreeMap::new())?.partitions[0]
                        .append(&batch([0], Producer::NONE), 0)?
                        .offset,
                    0
                ),
                4 => assert!(std::mem::replace(&mut self.producer_id, log.new_producer_id()?) < self.producer_id),
                _ => {}
            }
        }
        log.close()
    }

    fn check(&mut self, found: &BTreeMap<i64, i64>) {
        assert!(found.values().is_sorted_by(|one, next| one < next), "repeated or reordered: {found:?}");
        for (offset, number) in self.acknowledged.range(self.deleted_before..) {
            assert_eq!(found.get(offset), Some(number), "offset {offset} was acknowledged");
        }
        for (offset, number) in found {
            assert_eq!(self.shown.entry(*offset).or_insert(*number), number, "offset {offset} was reused");
        }
    }
}

#[test]
fn acknowledged_records_survive_a_failure_at_every_step() {
    for_each_seed(8, |seed| {
        let mut options = options(&[("relay.sync", ["ack", "interval"][seed as usize % 2]), ("segment.bytes", "300")]);
        options.index_cache = CACHES[seed as usize % 3];
        for cut in 0.. {
            let (disk, mut model, mut random) = (FaultyDisk::default(), Model::default(), Random(seed << 32 | cut));
            disk.fail_after(Some(cut));
            if model.run(&disk, &options, &mut Random(seed), 12).is_ok() {
                assert!(cut > 100);
                break;
            }
            // The second and third failures often hit the recovery.
            for calls in [Some(random.below(60)), Some(random.below(120)), None] {
                if random.chance(0.6) {
                    disk.cut_power(&mut random);
                    options.boot_id = random.bits().to_string();
                    model.acknowledged.split_off(&model.durable_end);
                }
                disk.fail_after(calls);
                let outcome = model.run(&disk, &options, &mut random, 3);
                assert!(
                    outcome
                        .as_ref()
                        .map_or_else(|error| calls.is_some() && error.text.contains("simulated"), |()| true),
                    "cut {cut}: {outcome:?}"
                );
            }
            assert_eq!(verify(&disk).unwrap().damage, [], "cut {cut}");
        }
    });
}

#[test]
fn damage_loses_only_the_records_that_are_reported() {
    for_each_seed(500, |seed| {
        let (disk, mut random, options) = (FaultyDisk::default(), Random(seed), options(&[("segment.bytes", "400")]));
        let (log, partition) = open(&disk, &options).unwrap();
        for number in 0..18 {
            partition.append(&batch([number], Producer::NONE), 0).unwrap();
        }
        if random.chance(0.5) { log.close() } else { partition.sync() }.unwrap();
        if random.chance(0.2) {
            disk.open(&format!("t-0/{:020}.log", 5 * random.below(4))).unwrap().truncate(38 * random.below(6)).unwrap();
        } else {
            disk.damage(&mut random);
        }
        let reported = verify(&disk).unwrap().damage;
        let Ok((_, partition)) = open(&disk, &options) else {
            return assert!(reported.iter().any(|damage| damage.file.starts_with("catalog")));
        };
        assert_eq!(partition.append(&batch([18], Producer::NONE), 0).unwrap().offset, 18);
        partition.sync().unwrap();
        let intact = (0..19).filter(|offset| reported.iter().all(|damage| !damage.offsets.contains(offset)));
        let expected: BTreeMap<_, _> = intact.map(|offset| (offset, offset)).collect();
        assert!(expected.len() >= 14);
        assert_eq!(contents(&partition).unwrap(), expected);
        assert_eq!(contents(&open(&disk, &options).unwrap().1).unwrap(), expected);
    });
}

#[test]
fn offsets_survive_a_power_cut_at_every_step_of_a_compaction() {
    for cut in 0.. {
        let (disk, options) = (FaultyDisk::default(), options(&[]));
        let (log, _) = open(&disk, &options).unwrap();
        log.commit_offsets("g", "", &(0..=1100).map(|offset| ("t".into(), 0, Some(offset))).collect::<Vec<_>>(), 0)
            .unwrap();
        disk.fail_after(Some(cut));
        let is_done = log.clean(0).is_ok();
        disk.cut_power(&mut Random(cut));
        disk.fail_after(None);
        assert_eq!(open(&disk, &options).unwrap().0.committed_offsets("g")[0].2.offset, 1100);
        if is_done {
            return assert!(verify(&disk).unwrap().bytes < 1000);
        }
    }
}

//! `ListOffsets` and `OffsetForLeaderEpoch`. The leader epoch is always 0, because no offset is ever reused.

use std::collections::HashSet;

use super::call::partition_of;
use super::{Call, Reply};
use crate::access::Action;
use crate::error::ensure;
use crate::wire::{Reader, Writer};
use crate::{Partition, Result};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;

fn find(partition: &Partition, time_ms: i64) -> Result<Option<(i64, i64)>> {
    match time_ms {
        LATEST => Ok(Some((partition.bounds()?.end, -1))),
        EARLIEST => Ok(Some((partition.bounds()?.start, -1))),
        MAX_TIMESTAMP => partition.find_time(partition.max_time_ms()?),
        _ => partition.find_time(time_ms),
    }
}

pub(super) fn list_offsets(call: &mut Call<'_>, v: i16, r: &mut Reader<'_>, w: &mut Writer) -> Option<Reply> {
    let (_replica, _isolation) = (r.i32()?, r.when(v >= 2, Reader::i8)?);
    let topics =
        r.structs(|r| Some((r.string()?, r.structs(|r| Some((r.i32()?, r.when(v >= 4, Reader::i32)?, r.i64()?)))?)))?;
    let mut asked = HashSet::new();
    w.throttle_time(v >= 2).structs(topics, |w, (name, partitions)| {
        let topic = call.topic(Action::Describe, name);
        w.string(name).structs(partitions, |w, (index, _leader_epoch, time_ms)| {
            let found = partition_of(&topic, index).and_then(|partition| {
                ensure!(asked.insert((name, index)), InvalidRequest);
                find(partition, time_ms)
            });
            w.i32(index).error_code(&found);
            let (offset, time_ms) = found.ok().flatten().unwrap_or((-1, -1));
            w.i64(time_ms).i64(offset).when(v >= 4, |w| w.i32(if offset < 0 { -1 } else { 0 }))
        })
    });
    w.reply()
}

pub(super) fn for_leader_epoch(call: &mut Call<'_>, v: i16, r: &mut Reader<'_>, w: &mut Writer) -> Option<Reply> {
    let _replica = r.when(v >= 3, Reader::i32)?;
    let topics = r.structs(|r| Some((r.string()?, r.structs(|r| Some((r.i32()?, r.i32()?, r.i32()?)))?)))?;
    w.throttle_time(true).structs(topics, |w, (name, partitions)| {
        let topic = call.topic(Action::Describe, name);
        w.string(name).structs(partitions, |w, (index, _current_epoch, _epoch)| {
            let bounds = partition_of(&topic, index).and_then(|partition| partition.bounds());
            w.error_code(&bounds).i32(index).i32(0).i64(bounds.map_or(-1, |bounds| bounds.end))
        })
    });
    w.reply()
}

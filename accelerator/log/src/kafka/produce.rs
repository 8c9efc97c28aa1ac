//! `Produce` and `InitProducerId`.

use std::sync::Arc;

use super::call::partition_of;
use super::{Call, Reply};
use crate::access::Action;
use crate::error::ensure;
use crate::wire::{Reader, Writer};
use crate::{Appended, Code, Error, Partition, Result, Topic, now_ms};

const ACKS_ALL: i16 = -1;

type Outcome = Result<(Arc<Partition>, Appended)>;

/// The one code that clients take as final. With any other, librdkafka retries for ever.
pub(super) fn no_transactions() -> Error {
    Code::TransactionalIdAuthorizationFailed.because("this log has no transactions")
}

pub(super) fn produce(call: &mut Call<'_>, v: i16, r: &mut Reader<'_>, w: &mut Writer) -> Option<Reply> {
    let (transactional_id, acks, _timeout) = (r.when(v >= 3, Reader::nullable_string)?, r.i16()?, r.i32()?);
    let topics = r.structs(|r| Some((r.string()?, r.structs(|r| r.i32().zip(r.bytes()))?)))?;
    // Each batch may decompress to megabytes, so repeats of one partition could occupy the shard for minutes.
    let mut places: Vec<_> =
        topics.iter().flat_map(|(name, batches)| batches.iter().map(move |(index, _)| (index, name))).collect();
    places.sort_unstable();
    if places.windows(2).any(|pair| pair[0] == pair[1]) {
        return None;
    }
    call.session.record_bytes = topics.iter().flat_map(|(_, batches)| batches).map(|(_, batch)| batch.len()).sum();
    let append = |topic: &Result<Arc<Topic>>, index, batch| -> Outcome {
        ensure!((ACKS_ALL..=1).contains(&acks), InvalidRequiredAcks);
        ensure!(transactional_id.is_none_or(str::is_empty), TransactionalIdAuthorizationFailed);
        let partition = partition_of(topic, index)?;
        Ok((partition.clone(), partition.append(batch, now_ms())?))
    };
    let append_all = |(name, batches): (&str, Vec<_>)| {
        let topic = call.topic(Action::Write, name);
        (name.to_owned(), batches.into_iter().map(|(index, batch)| (index, append(&topic, index, batch))).collect())
    };
    let mut outcomes: Vec<(String, Vec<(i32, Outcome)>)> = topics.into_iter().map(append_all).collect();
    let mut refused = 0;
    for (_, outcome) in outcomes.iter().flat_map(|(_, partitions)| partitions) {
        match outcome {
            Ok((partition, _)) => call.session.written.push(partition.clone()),
            Err(_) => refused += 1,
        }
    }
    call.log.monitor().batches_refused.add(refused);
    if acks == 0 {
        // Closing the connection is the only way to tell such a producer of an error.
        return Some(Reply::Pending(Box::new(move |_| (refused == 0).then(Vec::new).into())));
    }
    Some(w.reply_when(move |w, turn| {
        for (_, outcome) in outcomes.iter_mut().flat_map(|(_, partitions)| partitions).filter(|_| acks == ACKS_ALL) {
            let Ok((partition, appended)) = outcome else { continue };
            match partition.poll_commit(appended.end, turn.waker) {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => *outcome = Err(error),
            }
        }
        w.structs(&outcomes, |w, (name, partitions)| {
            w.string(name).structs(partitions, |w, (index, outcome)| write_outcome(w.i32(*index), v, outcome))
        });
        Some(w.throttle_time(v >= 1))
    }))
}

fn write_outcome<'w>(w: &'w mut Writer, v: i16, outcome: &Outcome) -> &'w mut Writer {
    let (offset, time_ms, start) = outcome.as_ref().map_or((-1, -1, -1), |(partition, appended)| {
        (appended.offset, appended.time_ms, partition.bounds().map_or(-1, |bounds| bounds.start))
    });
    w.error_code(outcome).i64(offset).when(v >= 2, |w| w.i64(time_ms)).when(v >= 5, |w| w.i64(start));
    w.when(v >= 8, |w| w.length(0).error_message(outcome))
}

pub(super) fn init_producer_id(call: &mut Call<'_>, v: i16, r: &mut Reader<'_>, w: &mut Writer) -> Option<Reply> {
    let (transactional_id, _timeout, _old_id_and_epoch) =
        (r.nullable_string()?, r.i32()?, r.when(v >= 3, |r| r.i64().zip(r.i16()))?);
    let id = match transactional_id {
        Some(id) if !id.is_empty() => Err(no_transactions()),
        _ => call
            .require_anywhere(Action::Write)
            .and_then(|()| call.log.new_producer_id().or(Err(Code::CoordinatorNotAvailable.into()))),
    };
    w.throttle_time(true).error_code(&id).i64(*id.as_ref().unwrap_or(&-1)).i16(if id.is_ok() { 0 } else { -1 }).reply()
}

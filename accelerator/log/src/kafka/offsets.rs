//! `OffsetCommit`, `OffsetFetch` and `OffsetDelete`.

use super::membership::read_claim;
use super::{Call, Reply};
use crate::access::Action;
use crate::error::ensure;
use crate::groups::{offset_change, subscribed_topics};
use crate::wire::{Reader, Writer};
use crate::{Code, Committed, Result};

type Partitions<'a> = Vec<(&'a str, Vec<i32>)>;

pub(super) fn commit(call: &mut Call<'_>, v: i16, r: &mut Reader<'_>, w: &mut Writer) -> Option<Reply> {
    let (group, claim, _retention) = (r.string()?, read_claim(r, v >= 7)?, r.when(v <= 4, Reader::i64)?);
    let read_offset = |r: &mut Reader<'_>| {
        let (index, offset, leader_epoch) = (r.i32()?, r.i64()?, if v >= 6 { r.i32()? } else { -1 });
        Some((index, Committed { offset, leader_epoch, metadata: r.nullable_string()?.unwrap_or_default().into() }))
    };
    let (mut changes, mut outcomes) = (std::collections::BTreeMap::new(), Vec::new());
    for (name, offsets) in r.structs(|r| Some((r.string()?, r.structs(read_offset)?)))? {
        let topic = call.topic(Action::Read, name).map_err(|error| error.code);
        let mut stage = |index, committed| -> Result<()> {
            changes
                .extend([offset_change(group, &*topic.clone()?, index, Some(committed)).map_err(|error| error.code)?]);
            Ok(())
        };
        outcomes.push((
            name.to_owned(),
            offsets.iter().map(|(index, committed)| (*index, stage(*index, committed))).collect::<Vec<_>>(),
        ));
    }
    // Written under the group's lock, so that a fenced member cannot overwrite its successor's offsets.
    let written = call.require_group(group).and_then(|()| {
        call.log.groups.with(group, call.now_ms, |group| {
            group.check_commit(claim, call.now_ms).and_then(|()| call.log.write_offsets(changes.into_iter().collect()))
        })
    });
    call.session.written.extend(written.iter().map(|(journal, _)| journal.clone()));
    Some(w.reply_when(move |w, turn| {
        let stored = match written.clone().and_then(|(journal, end)| journal.poll_commit(end, turn.waker)) {
            Ok(false) => return None,
            Err(error) if error.code == Code::Storage => Err(Code::CoordinatorNotAvailable.into()),
            stored => stored.map(drop),
        };
        Some(w.throttle_time(v >= 3).structs(&outcomes, |w, (name, partitions)| {
            w.string(name).structs(partitions, |w, (index, staged)| {
                w.i32(*index).error_code(if staged.is_ok() { &stored } else { staged })
            })
        }))
    }))
}

fn read_group<'a>(r: &mut Reader<'a>) -> Option<(&'a str, Option<Partitions<'a>>)> {
    Some((r.string()?, r.nullable_structs(|r| Some((r.string()?, r.array(Reader::i32)?)))?))
}

pub(super) fn fetch(call: &mut Call<'_>, v: i16, r: &mut Reader<'_>, w: &mut Writer) -> Option<Reply> {
    w.throttle_time(v >= 3);
    if v >= 8 {
        return w
            .structs(r.structs(read_group)?, |w, (group, asked)| write_group(call, v, w.string(group), group, asked))
            .reply();
    }
    let (group, asked) = read_group(r)?;
    write_group(call, v, w, group, asked).reply()
}

fn write_group<'w>(
    call: &Call<'_>,
    v: i16,
    w: &'w mut Writer,
    group: &str,
    asked: Option<Partitions<'_>>,
) -> &'w mut Writer {
    let allowed = call.require_group(group);
    let all = if asked.is_none() && allowed.is_ok() { call.log.committed_offsets(group) } else { Vec::new() };
    let by_topic = all.chunk_by(|(one, ..), (other, ..)| one.id == other.id);
    let by_topic = by_topic.map(|offsets| (&*offsets[0].0.name, offsets.iter().map(|(_, index, _)| *index).collect()));
    w.structs(asked.unwrap_or_else(|| by_topic.collect()), |w, (name, indexes)| {
        let allowed = allowed.clone().and_then(|()| call.require(Action::Describe, name));
        let topic = call.log.topic(name).ok().filter(|_| allowed.is_ok());
        w.string(name).structs(indexes, |w, index| {
            let found = topic
                .as_ref()
                .and_then(|topic| call.log.committed_offset(group, topic, index))
                .unwrap_or(Committed::at(-1));
            w.i32(index)
                .i64(found.offset)
                .when(v >= 5, |w| w.i32(found.leader_epoch))
                .string(&found.metadata)
                .error_code(&allowed)
        })
    });
    w.when(v >= 2, |w| w.error_code(&allowed))
}

pub(super) fn delete(call: &mut Call<'_>, _: i16, r: &mut Reader<'_>, w: &mut Writer) -> Option<Reply> {
    let (group, topics) = read_group(r)?;
    let found = call.require_group(group).and_then(|()| call.log.describe_group(group, call.now_ms));
    w.error_code(&found).throttle_time(true);
    let Ok(found) = found else { return w.length(0).reply() };
    let subscribed: Vec<_> = found.members.iter().flat_map(|member| subscribed_topics(&member.metadata)).collect();
    let delete = |name, index| {
        ensure!(!subscribed.contains(&name), GroupSubscribedToTopic);
        let (journal, end) =
            call.log.write_offsets(vec![offset_change(group, &*call.topic(Action::Read, name)?, index, None)?])?;
        journal.commit(end)
    };
    w.structs(topics?, |w, (name, indexes)| {
        w.string(name).structs(indexes, |w, index| w.i32(index).error_code(&delete(name, index)))
    })
    .reply()
}

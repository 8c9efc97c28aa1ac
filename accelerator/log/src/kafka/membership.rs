//! `JoinGroup`, `SyncGroup`, `Heartbeat` and `LeaveGroup`.

use super::{Call, Reply, Turn};
use crate::access::Action;
use crate::groups::{Claim, Group, Join, Joined, subscribed_topics};
use crate::wire::{Reader, Writer};
use crate::{Code, Log, Result, random_id};

/// Waiting members drive their group's timeouts.
const TICK_MS: i64 = 100;

pub(super) fn read_claim<'a>(r: &mut Reader<'a>, has_instance_id: bool) -> Option<Claim<'a>> {
    Some(Claim {
        generation: r.i32()?,
        member_id: r.string()?,
        instance_id: r.when(has_instance_id, Reader::nullable_string)?,
    })
}

fn poll<T>(
    log: &Log,
    group: &str,
    turn: &mut Turn<'_>,
    check: impl FnOnce(&Group) -> Result<Option<T>>,
) -> Result<Option<T>> {
    turn.deadline_ms = turn.now_ms + TICK_MS;
    log.groups.with(group, turn.now_ms, |group| {
        group.waiters.add(turn.waker);
        check(group)
    })
}

fn start_join(call: &Call<'_>, group: &str, join: Join, invites: bool) -> Result<()> {
    call.require_group(group)?;
    let mut topics = join.protocols.iter().flat_map(|(_, metadata)| subscribed_topics(metadata));
    topics.try_for_each(|topic| call.require(Action::Read, topic)).or(Err(Code::GroupAuthorizationFailed))?;
    call.log.groups.check_room(join.size())?;
    call.log.groups.with(group, call.now_ms, |group| group.join(join, invites, call.now_ms))
}

pub(super) fn join(call: &mut Call<'_>, v: i16, r: &mut Reader<'_>, w: &mut Writer) -> Option<Reply> {
    let (group, session_ms) = (r.string()?.to_owned(), r.i32()?.into());
    let (rebalance_ms, given_id) = (if v >= 1 { r.i32()?.into() } else { session_ms }, r.string()?);
    let join = Join {
        member_id: if given_id.is_empty() {
            format!("{:.100}-{:032x}", call.client_id, random_id().ok()?)
        } else {
            given_id.into()
        },
        is_new: given_id.is_empty(),
        instance_id: r.when(v >= 5, Reader::nullable_string)?.filter(|id| !id.is_empty()).map(Into::into),
        protocol_type: r.string()?.into(),
        protocols: r.structs(|r| Some((r.string()?.into(), r.bytes()?.into())))?,
        client_id: call.client_id.into(),
        host: format!("/{}", call.session.peer.ip()),
        session_ms,
        rebalance_ms: if rebalance_ms > 0 { rebalance_ms } else { session_ms },
    };
    let (member_id, instance_id, protocol_type) =
        (join.member_id.clone(), join.instance_id.clone(), join.protocol_type.clone());
    let (started, log) = (start_join(call, &group, join, v >= 4), call.log.clone());
    Some(w.reply_when(move |w, turn| {
        let joined = started
            .clone()
            .and_then(|()| poll(&log, &group, turn, |group| group.poll_join(&member_id, instance_id.as_deref())))
            .transpose()?;
        w.throttle_time(v >= 2).error_code(&joined);
        let joined = joined.unwrap_or(Joined { generation: -1, ..Joined::default() });
        w.i32(joined.generation)
            .when(v >= 7, |w| w.string(&protocol_type))
            .string(&joined.protocol)
            .string(&joined.leader)
            .string(&member_id);
        Some(w.structs(joined.members, |w, member| {
            w.string(&member.member_id)
                .when(v >= 5, |w| w.nullable_string(member.instance_id.as_deref()))
                .bytes(&member.metadata)
        }))
    }))
}

pub(super) fn sync(call: &mut Call<'_>, v: i16, r: &mut Reader<'_>, w: &mut Writer) -> Option<Reply> {
    let (group, claim) = (r.string()?.to_owned(), read_claim(r, v >= 3)?);
    let _protocol_type_and_name = r.when(v >= 5, |r| r.nullable_string().zip(r.nullable_string()))?;
    let (size, assignments) = (r.rest.len(), r.structs(|r| r.string().zip(r.bytes()))?);
    let started = call.require_group(&group).and_then(|()| call.log.groups.check_room(size)).and_then(|()| {
        call.log.groups.with(&group, call.now_ms, |group| {
            group.sync(claim, &assignments, call.now_ms).map(|()| (group.protocol_type.clone(), group.protocol.clone()))
        })
    });
    let (log, member_id, generation) = (call.log.clone(), claim.member_id.to_owned(), claim.generation);
    Some(w.reply_when(move |w, turn| {
        let assignment = started
            .clone()
            .and_then(|_| poll(&log, &group, turn, |group| group.poll_sync(&member_id, generation)))
            .transpose()?;
        let (protocol_type, protocol) = started.clone().ok().unzip();
        w.throttle_time(v >= 1).error_code(&assignment);
        w.when(v >= 5, |w| w.nullable_string(protocol_type.as_deref()).nullable_string(protocol.as_deref()));
        Some(w.bytes(&assignment.unwrap_or_default()))
    }))
}

pub(super) fn heartbeat(call: &mut Call<'_>, v: i16, r: &mut Reader<'_>, w: &mut Writer) -> Option<Reply> {
    let (group, claim) = (r.string()?, read_claim(r, v >= 3)?);
    let result = call
        .require_group(group)
        .and_then(|()| call.log.groups.with(group, call.now_ms, |group| group.heartbeat(claim, call.now_ms)));
    w.throttle_time(v >= 1).error_code(&result).reply()
}

pub(super) fn leave(call: &mut Call<'_>, v: i16, r: &mut Reader<'_>, w: &mut Writer) -> Option<Reply> {
    let group = r.string()?;
    let allowed = call.require_group(group);
    let leave = |member_id, instance_id| {
        allowed.clone().and_then(|()| {
            call.log.groups.with(group, call.now_ms, |group| group.leave(member_id, instance_id, call.now_ms))
        })
    };
    if v < 3 {
        return w.throttle_time(v >= 1).error_code(&leave(r.string()?, None)).reply();
    }
    let members = r.structs(|r| r.string().zip(r.nullable_string()))?;
    w.throttle_time(true).error_code(&allowed);
    w.structs(members, |w, (id, instance_id)| {
        w.string(id).nullable_string(instance_id).error_code(&leave(id, instance_id))
    })
    .reply()
}

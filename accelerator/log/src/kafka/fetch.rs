//! `Fetch`, with long polling and without fetch sessions.

use std::sync::Arc;
use std::task::Poll;

use super::call::partition_of;
use super::{Call, Reply, Response, Turn};
use crate::access::Action;
use crate::wire::{Reader, Writer};
use crate::{Bounds, Buffer, Code, Partition, Result, Topic};

const RESPONSE_BYTES_MAX: usize = 16 << 20;
const WAIT_MS_MAX: i32 = 300_000;
/// Records up to this size are copied into the response, which is cheaper than another part.
const INLINE_BYTES_MAX: usize = 2048;
const POOL_RETRY_MS: i64 = 10;

struct Wanted {
    index: i32,
    offset: i64,
    bytes_max: usize,
}

struct WantedTopic {
    name: Option<String>,
    id: u128,
    topic: Result<Arc<Topic>>,
    partitions: Vec<Wanted>,
}

struct Fetch {
    version: i16,
    topics: Vec<WantedTopic>,
    bytes_min: u64,
    bytes_max: usize,
    deadline_ms: i64,
}

pub(super) fn fetch(call: &mut Call<'_>, v: i16, r: &mut Reader<'_>, w: &mut Writer) -> Option<Reply> {
    let (_replica, wait_ms, bytes_min, bytes_max, _isolation) = (r.i32()?, r.i32()?, r.i32()?, r.i32()?, r.i8()?);
    let (session_id, session_epoch) = r.when(v >= 7, |r| r.i32().zip(r.i32()))?;
    let topics = r.structs(|r| {
        let (name, id) = (r.when(v < 13, |r| r.string().map(Some))?, r.when(v >= 13, Reader::u128)?);
        let partitions = r.structs(|r| {
            let (index, _leader_epoch, offset) = (r.i32()?, r.when(v >= 9, Reader::i32)?, r.i64()?);
            let (_last_epoch, _log_start) = (r.when(v >= 12, Reader::i32)?, r.when(v >= 5, Reader::i64)?);
            Some(Wanted { index, offset, bytes_max: r.i32()?.max(0) as usize })
        })?;
        Some(WantedTopic {
            name: name.map(Into::into),
            id,
            topic: call.topic_or_id(Action::Read, name, id),
            partitions,
        })
    })?;
    if session_id != 0 && session_epoch > 0 {
        return w.throttle_time(true).i16(Code::FetchSessionIdNotFound as i16).i32(0).length(0).reply();
    }
    let mut fetch = Fetch {
        version: v,
        topics,
        bytes_min: bytes_min.max(0) as u64,
        bytes_max: RESPONSE_BYTES_MAX.min(bytes_max.max(0) as usize),
        deadline_ms: call.now_ms + i64::from(wait_ms.min(WAIT_MS_MAX)),
    };
    let mut w = std::mem::take(w.throttle_time(true).when(v >= 7, |w| w.i16(0).i32(0)));
    let login = call.users.is_some().then(|| (call.broker.clone(), call.session.login.clone()));
    Some(Reply::Pending(Box::new(move |turn| {
        if !fetch.is_ready(turn) {
            return Poll::Pending;
        }
        // The permission may have been withdrawn during the wait.
        if let Some((broker, login)) = &login
            && let Some(users) = &*broker.users.load()
        {
            let is_denied = |topic: &Arc<Topic>| {
                !login.user(users).is_some_and(|user| user.permissions.allow(Action::Read, &topic.name))
            };
            for wanted in fetch.topics.iter_mut().filter(|wanted| wanted.topic.as_ref().is_ok_and(is_denied)) {
                wanted.topic = Err(Code::TopicAuthorizationFailed.into());
            }
        }
        fetch.respond(&mut w, turn).into()
    })))
}

impl Fetch {
    fn is_ready(&self, turn: &mut Turn<'_>) -> bool {
        if turn.is_hurried || turn.now_ms >= self.deadline_ms {
            return true;
        }
        if !turn.pool.has_room() {
            turn.deadline_ms = turn.now_ms + POOL_RETRY_MS;
            return false;
        }
        turn.deadline_ms = self.deadline_ms;
        let mut available = 0;
        self.topics.iter().any(|topic| {
            topic.partitions.iter().any(|wanted| {
                let bytes = partition_of(&topic.topic, wanted.index)
                    .and_then(|partition| partition.poll_bytes(wanted.offset, turn.waker));
                available += bytes.unwrap_or(self.bytes_min);
                available >= self.bytes_min
            })
        })
    }

    /// A batch may exceed its partition's limit, and the first one also that of the response. Otherwise
    /// a client with small limits would stall.
    fn read(&self, partition: &Partition, wanted: &Wanted, sent: usize, turn: &Turn<'_>) -> Result<(Buffer, Bounds)> {
        let limit = wanted.bytes_max.min(self.bytes_max.saturating_sub(sent));
        let has_room = turn.pool.has_room() && (sent == 0 || limit > 0);
        let records = if has_room { partition.read(wanted.offset, limit, turn.pool)? } else { Buffer::default() };
        Ok((records, partition.bounds()?))
    }

    fn respond(&self, w: &mut Writer, turn: &Turn<'_>) -> Option<Response> {
        let (mut parts, mut sent) = (Vec::new(), 0);
        w.structs(&self.topics, |w, topic| {
            match &topic.name {
                Some(name) => w.string(name),
                None => w.u128(topic.id),
            };
            w.structs(&topic.partitions, |w, wanted| {
                let found = partition_of(&topic.topic, wanted.index)
                    .and_then(|partition| self.read(partition, wanted, sent, turn));
                w.i32(wanted.index).error_code(&found);
                let (mut records, Bounds { start, end }) =
                    found.unwrap_or((Buffer::default(), Bounds { start: -1, end: -1 }));
                let is_first = sent == 0;
                sent += records.len();
                if !is_first && sent > self.bytes_max {
                    records = Buffer::default();
                }
                let (aborted_transactions, preferred_replica) = (0, -1);
                w.i64(end).i64(end).when(self.version >= 5, |w| w.i64(start)).length(aborted_transactions);
                w.when(self.version >= 11, |w| w.i32(preferred_replica)).length(records.len());
                if records.len() <= INLINE_BYTES_MAX {
                    return w.raw(&records);
                }
                parts.extend([w.take_part(), records]);
                w
            })
        });
        w.finish(parts)
    }
}

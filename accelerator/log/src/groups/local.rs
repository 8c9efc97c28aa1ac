//! A group of subscribers in this process. The log assigns the partitions, and moves one only when its owner polls
//! (and so has finished with its records), leaves or times out.

use std::collections::BTreeMap;

use super::{Assignment, GroupDescription, MemberDescription};
use crate::wire::Writer;

const SESSION_MS: i64 = 30_000;

#[derive(Default)]
struct Member {
    /// Has a key for each subscribed topic.
    owned: Assignment,
    heard_ms: i64,
}

#[derive(Default)]
pub(super) struct LocalGroup(BTreeMap<String, Member>);

impl LocalGroup {
    pub(super) fn is_unused(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn tick(&mut self, now_ms: i64) {
        self.0.retain(|_, member| now_ms - member.heard_ms < SESSION_MS);
    }

    pub(super) fn leave(&mut self, member_id: &str) {
        self.0.remove(member_id);
    }

    /// Releases what the member owns beyond its share, and takes free partitions up to it.
    pub(super) fn poll(&mut self, member_id: &str, partition_counts: &[(&str, usize)], now_ms: i64) -> Assignment {
        let (mut before, mut owned) = (self.0.remove(member_id).unwrap_or_default().owned, Assignment::new());
        for &(topic, count) in partition_counts {
            let others: Vec<_> = self.0.values().filter_map(|member| member.owned.get(topic)).collect();
            let (least, spare) = (count / (others.len() + 1), count % (others.len() + 1));
            let share = least + usize::from(others.iter().filter(|theirs| theirs.len() > least).count() < spare);
            let mut own = before.remove(topic).unwrap_or_default();
            own.retain(|index| (*index as usize) < count);
            own.truncate(share);
            let is_free = |index: &i32| !own.contains(index) && others.iter().all(|theirs| !theirs.contains(index));
            let taken: Vec<_> = (0..count as i32).filter(is_free).take(share - own.len()).collect();
            owned.insert(topic.into(), [own, taken].concat());
        }
        self.0.insert(member_id.into(), Member { owned: owned.clone(), heard_ms: now_ms });
        owned
    }

    pub(super) fn may_commit(&self, member_id: &str, topic: &str, partition: i32) -> bool {
        self.0.iter().all(|(id, member)| {
            id == member_id || member.owned.get(topic).is_none_or(|owned| !owned.contains(&partition))
        })
    }

    /// In the encoding of Kafka's consumers, so that Kafka's tools can show the group.
    pub(super) fn describe(&self) -> GroupDescription {
        let members = self.0.iter().map(|(id, Member { owned, .. })| MemberDescription {
            member_id: id.clone(),
            instance_id: None,
            client_id: "in-process".into(),
            host: String::new(),
            metadata: Writer::encode(|out| out.i16(0).structs(owned.keys(), |out, topic| out.string(topic)).bytes(&[])),
            assignment: Writer::encode(|out| {
                out.i16(0)
                    .structs(owned, |out, (topic, indexes)| {
                        out.string(topic).structs(indexes.iter().copied(), Writer::i32)
                    })
                    .bytes(&[])
            }),
        });
        GroupDescription {
            state: "Stable".into(),
            protocol_type: "consumer".into(),
            protocol: "in-process".into(),
            members: members.collect(),
        }
    }
}

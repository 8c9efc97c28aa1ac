//! Consumer groups. Offsets are durable. Membership is not: after a restart, members join again.

mod group;
mod local;
mod offsets;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Mutex;

pub(crate) use group::{Claim, Group, Join, Joined};
use local::LocalGroup;
pub use offsets::Committed;
pub(crate) use offsets::offset_change;

use crate::error::ensure;
use crate::wire::Reader;
use crate::{Log, Result, lock};

const GROUP_ID_BYTES_MAX: usize = 1024;
const MEMBERSHIP_BYTES_MAX: usize = 64 << 20;

/// Partitions by topic.
pub type Assignment = BTreeMap<String, Vec<i32>>;

/// A group at one moment.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs, reason = "the fields of Kafka's DescribeGroups")]
pub struct GroupDescription {
    pub state: String,
    pub protocol_type: String,
    pub protocol: String,
    pub members: Vec<MemberDescription>,
}

/// A member at one moment.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the fields of Kafka's DescribeGroups")]
pub struct MemberDescription {
    pub member_id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    pub metadata: Vec<u8>,
    pub assignment: Vec<u8>,
}

/// The topics in a consumer's join metadata.
pub(crate) fn subscribed_topics(metadata: &[u8]) -> Vec<&str> {
    metadata.get(2..).and_then(|rest| Reader::new(rest).array(Reader::string)).unwrap_or_default()
}

impl MemberDescription {
    /// The assignment of a consumer, decoded.
    pub fn partitions(&self) -> Assignment {
        let mut reader = Reader::new(self.assignment.get(2..).unwrap_or_default());
        reader.array(|r| Some((r.string()?.into(), r.array(Reader::i32)?))).unwrap_or_default().into_iter().collect()
    }
}

#[derive(Default)]
pub(crate) struct Coordinator(Mutex<HashMap<String, (Group, LocalGroup)>>);

impl Coordinator {
    fn with_both<T>(
        &self,
        id: &str,
        now_ms: i64,
        work: impl FnOnce(&mut Group, &mut LocalGroup) -> Result<T>,
    ) -> Result<T> {
        ensure!(
            (1..=GROUP_ID_BYTES_MAX).contains(&id.len()),
            InvalidGroupId,
            "expected a group name of 1 to {GROUP_ID_BYTES_MAX} bytes, got {}",
            id.len()
        );
        let mut groups = lock(&self.0);
        let (remote, local) = groups.entry(id.into()).or_default();
        remote.tick(now_ms);
        local.tick(now_ms);
        let result = work(remote, local);
        if remote.is_unused() && local.is_unused() {
            groups.remove(id);
        }
        result
    }

    pub(crate) fn with<T>(&self, id: &str, now_ms: i64, work: impl FnOnce(&mut Group) -> Result<T>) -> Result<T> {
        self.with_both(id, now_ms, |remote, local| {
            ensure!(local.is_unused(), InconsistentGroupProtocol);
            work(remote)
        })
    }

    fn with_local<T>(&self, id: &str, now_ms: i64, work: impl FnOnce(&mut LocalGroup) -> Result<T>) -> Result<T> {
        self.with_both(id, now_ms, |remote, local| {
            ensure!(
                remote.is_unused(),
                InconsistentGroupProtocol,
                "group {id:?} has members on the network; use another group"
            );
            work(local)
        })
    }

    /// Fails if so many more bytes of metadata or assignments would cross the limit for all groups.
    pub(crate) fn check_room(&self, bytes: usize) -> Result<()> {
        let used: usize = lock(&self.0).iter().map(|(id, (group, _))| id.len() + 1024 + group.size()).sum();
        ensure!(used + bytes <= MEMBERSHIP_BYTES_MAX, CoordinatorNotAvailable);
        Ok(())
    }

    pub(crate) fn expire(&self, now_ms: i64) {
        lock(&self.0).retain(|_, (remote, local)| {
            remote.tick(now_ms);
            local.tick(now_ms);
            !(remote.is_unused() && local.is_unused())
        });
    }
}

/// Times are those of [`crate::monotonic_ms`].
impl Log {
    /// The groups that have members or offsets.
    pub fn group_ids(&self) -> BTreeSet<String> {
        let mut ids = self.groups_with_offsets();
        ids.extend(lock(&self.groups.0).keys().cloned());
        ids
    }

    /// The state and members of a group.
    pub fn describe_group(&self, group: &str, now_ms: i64) -> Result<GroupDescription> {
        let found = self.groups.with_both(group, now_ms, |remote, local| {
            Ok(if local.is_unused() { remote.describe() } else { local.describe() })
        })?;
        ensure!(
            !found.members.is_empty() || !self.committed_offsets(group).is_empty(),
            GroupIdNotFound,
            "group {group:?} does not exist"
        );
        Ok(found)
    }

    /// Deletes the offsets of a group without members.
    pub fn delete_group(&self, group: &str, now_ms: i64) -> Result<()> {
        ensure!(
            self.describe_group(group, now_ms)?.members.is_empty(),
            NonEmptyGroup,
            "group {group:?} has members; stop them first"
        );
        let (journal, end) = self.forget_offsets(|(owner, _)| owner == group)?;
        journal.commit(end)
    }

    /// Joins a group from this process or stays in it, and returns the member's partitions. The member gives up any
    /// that are no longer listed.
    pub fn poll_group(&self, group: &str, member_id: &str, topics: &[String], now_ms: i64) -> Result<Assignment> {
        let counts: Vec<_> =
            topics.iter().map(|name| Ok((&**name, self.topic(name)?.partitions.len()))).collect::<Result<_>>()?;
        self.groups.with_local(group, now_ms, |local| Ok(local.poll(member_id, &counts, now_ms)))
    }

    /// Leaves a group that was joined from this process.
    pub fn leave_group(&self, group: &str, member_id: &str) {
        if let Some((_, local)) = lock(&self.groups.0).get_mut(group) {
            local.leave(member_id);
        }
    }

    /// Stores offsets by topic and partition durably; `None` deletes one. Refused for another member's partition.
    pub fn commit_offsets(
        &self,
        group: &str,
        member_id: &str,
        offsets: &[(String, i32, Option<i64>)],
        now_ms: i64,
    ) -> Result<()> {
        let (journal, end) = self.groups.with_local(group, now_ms, |local| {
            let changes = offsets.iter().map(|(topic, partition, offset)| {
                ensure!(
                    local.may_commit(member_id, topic, *partition),
                    IllegalGeneration,
                    "another member of {group:?} owns partition {partition} of {topic}; poll again"
                );
                offset_change(group, &*self.topic(topic)?, *partition, offset.map(Committed::at).as_ref())
            });
            self.write_offsets(changes.collect::<Result<_>>()?)
        })?;
        journal.commit(end)
    }
}

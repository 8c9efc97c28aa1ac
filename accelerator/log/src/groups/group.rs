//! One group under Kafka's classic protocol, without I/O. Members choose the assignment; the server passes it on.
//!
//! | state | leaves when | for |
//! |---|---|---|
//! | `Empty` | a member joins | `PreparingRebalance` |
//! | `PreparingRebalance` | all have joined, or the rebalance times out | `CompletingRebalance`, `Empty` |
//! | `CompletingRebalance` | the leader sends the assignment | `Stable` |
//! | `CompletingRebalance`, `Stable` | a member joins, leaves or times out | `PreparingRebalance` |

use super::{GroupDescription, MemberDescription};
use crate::error::ensure;
use crate::waiters::Waiters;
use crate::{Code, Result};

const MEMBERS_MAX: usize = 1000;
const SESSION_MS: std::ops::RangeInclusive<i64> = 100..=1_800_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
}

#[derive(Clone, Default)]
pub(crate) struct Join {
    pub member_id: String,
    /// Whether the server has just made up the id.
    pub is_new: bool,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    pub session_ms: i64,
    pub rebalance_ms: i64,
    pub protocol_type: String,
    /// Names and metadata, in order of preference.
    pub protocols: Vec<(String, Vec<u8>)>,
}

impl Join {
    fn metadata(&self, protocol: &str) -> Option<&[u8]> {
        self.protocols.iter().find(|(name, _)| name == protocol).map(|(_, metadata)| &**metadata)
    }

    pub(crate) fn size(&self) -> usize {
        let texts = self.client_id.len() + self.protocol_type.len() + self.instance_id.as_ref().map_or(0, String::len);
        256 + texts + self.protocols.iter().map(|(name, metadata)| name.len() + metadata.len()).sum::<usize>()
    }
}

#[derive(Clone, Default)]
pub(crate) struct Joined {
    pub generation: i32,
    pub protocol: String,
    pub leader: String,
    /// Only the leader is told.
    pub members: Vec<MemberDescription>,
}

/// Who a request says it is from.
#[derive(Clone, Copy)]
pub(crate) struct Claim<'a> {
    pub generation: i32,
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
}

struct Member {
    join: Join,
    /// `None` while its join request waits.
    joined: Option<Joined>,
    awaits_assignment: bool,
    /// With its generation.
    assignment: Option<(i32, Vec<u8>)>,
    heard_ms: i64,
}

#[derive(Default)]
pub(crate) struct Group {
    state: State,
    generation: i32,
    pub protocol_type: String,
    pub protocol: String,
    /// The first one leads.
    members: Vec<Member>,
    /// Ids that were given out and have not joined yet, with their deadlines.
    invited: Vec<(String, i64)>,
    deadline_ms: i64,
    pub waiters: Waiters,
}

impl Group {
    pub(super) fn is_unused(&self) -> bool {
        self.members.is_empty() && self.invited.is_empty()
    }

    pub(super) fn size(&self) -> usize {
        let size =
            |member: &Member| member.join.size() + member.assignment.as_ref().map_or(0, |(_, bytes)| bytes.len());
        256 * self.invited.len() + self.members.iter().map(size).sum::<usize>()
    }

    fn find(&self, member_id: &str, instance_id: Option<&str>) -> Result<usize> {
        let holder = self.find_instance(instance_id);
        ensure!(holder.is_none_or(|index| self.members[index].join.member_id == member_id), FencedInstanceId);
        Ok(self.members.iter().position(|member| member.join.member_id == member_id).ok_or(Code::UnknownMemberId)?)
    }

    fn find_instance(&self, instance_id: Option<&str>) -> Option<usize> {
        instance_id
            .and_then(|_| self.members.iter().position(|member| member.join.instance_id.as_deref() == instance_id))
    }

    fn hear(&mut self, claim: Claim<'_>, now_ms: i64) -> Result<usize> {
        let index = self.find(claim.member_id, claim.instance_id)?;
        ensure!(claim.generation == self.generation, IllegalGeneration);
        self.members[index].heard_ms = now_ms;
        Ok(index)
    }

    fn enter(&mut self, state: State, now_ms: i64) {
        if state != self.state {
            self.state = state;
            self.deadline_ms = now_ms + self.members.iter().map(|member| member.join.rebalance_ms).max().unwrap_or(0);
        }
        for member in self.members.iter_mut().filter(|member| member.awaits_assignment) {
            (member.awaits_assignment, member.heard_ms) = (false, now_ms);
        }
        self.waiters.wake();
    }

    /// Starts a join. With `invites`, a new member is first told its id, so that its retries do not add members.
    pub(crate) fn join(&mut self, join: Join, invites: bool, now_ms: i64) -> Result<()> {
        ensure!(SESSION_MS.contains(&join.session_ms), InvalidSessionTimeout);
        let instance_id = join.instance_id.as_deref();
        let is_invited = self.invited.iter().any(|(id, _)| *id == join.member_id);
        let known = if join.is_new || is_invited {
            self.find_instance(instance_id)
        } else {
            Some(self.find(&join.member_id, instance_id)?)
        };
        let others = || {
            self.members.iter().enumerate().filter(|(index, _)| Some(*index) != known).map(|(_, member)| &member.join)
        };
        let fits = |name: &str| {
            others().all(|other| other.protocol_type == join.protocol_type && other.metadata(name).is_some())
        };
        ensure!(
            !join.protocol_type.is_empty()
                && join.protocols.len() <= 32
                && join.protocols.iter().any(|(name, _)| fits(name)),
            InconsistentGroupProtocol
        );
        ensure!(is_invited || others().count() + self.invited.len() < MEMBERS_MAX, GroupMaxSizeReached);
        if join.is_new && invites && instance_id.is_none() {
            self.invited.push((join.member_id, now_ms + join.session_ms));
            return Err(Code::MemberIdRequired.into());
        }
        self.invited.retain(|(id, _)| *id != join.member_id);
        self.protocol_type.clone_from(&join.protocol_type);
        // An unchanged member gets the current generation, except a stable group's leader: it joins to assign again.
        let is_current = |index: &usize| {
            self.state == State::Stable && *index > 0 || self.state == State::CompletingRebalance && !join.is_new
        };
        if let Some(index) =
            known.filter(is_current).filter(|index| self.members[*index].join.protocols == join.protocols)
        {
            (self.members[index].join, self.members[index].heard_ms) = (join, now_ms);
            return Ok(());
        }
        let member = Member { join, joined: None, awaits_assignment: false, assignment: None, heard_ms: now_ms };
        match known {
            Some(index) => self.members[index] = member,
            None => self.members.push(member),
        }
        self.enter(State::PreparingRebalance, now_ms);
        self.tick(now_ms);
        Ok(())
    }

    pub(crate) fn poll_join(&self, member_id: &str, instance_id: Option<&str>) -> Result<Option<Joined>> {
        Ok(self.members[self.find(member_id, instance_id)?].joined.clone())
    }

    pub(crate) fn sync(&mut self, claim: Claim<'_>, assignments: &[(&str, &[u8])], now_ms: i64) -> Result<()> {
        let index = self.hear(claim, now_ms)?;
        self.members[index].awaits_assignment = self.state == State::CompletingRebalance;
        if self.state == State::CompletingRebalance && index == 0 {
            for member in &mut self.members {
                let assigned = assignments.iter().find(|(id, _)| *id == member.join.member_id);
                member.assignment = Some((self.generation, assigned.map_or_default(|(_, bytes)| bytes.to_vec())));
            }
            self.enter(State::Stable, now_ms);
        }
        Ok(())
    }

    pub(crate) fn poll_sync(&self, member_id: &str, generation: i32) -> Result<Option<Vec<u8>>> {
        match &self.members[self.find(member_id, None)?].assignment {
            Some((assigned_in, bytes)) if *assigned_in == generation => Ok(Some(bytes.clone())),
            _ if (self.state, self.generation) == (State::CompletingRebalance, generation) => Ok(None),
            _ => Err(Code::RebalanceInProgress.into()),
        }
    }

    pub(crate) fn heartbeat(&mut self, claim: Claim<'_>, now_ms: i64) -> Result<()> {
        self.hear(claim, now_ms)?;
        ensure!(self.state != State::PreparingRebalance, RebalanceInProgress);
        Ok(())
    }

    /// A consumer that assigns its own partitions commits without a generation, which only an empty group allows.
    pub(crate) fn check_commit(&mut self, claim: Claim<'_>, now_ms: i64) -> Result<()> {
        if claim.generation >= 0 || self.state != State::Empty {
            self.hear(claim, now_ms)?;
        }
        ensure!(self.state != State::CompletingRebalance, RebalanceInProgress);
        Ok(())
    }

    pub(crate) fn leave(&mut self, member_id: &str, instance_id: Option<&str>, now_ms: i64) -> Result<()> {
        if self.invited.extract_if(.., |(id, _)| id == member_id).count() == 0 {
            let by_instance = self.find_instance(instance_id).filter(|_| member_id.is_empty());
            self.members.remove(by_instance.map_or_else(|| self.find(member_id, instance_id), Ok)?);
            self.enter(State::PreparingRebalance, now_ms);
        }
        self.tick(now_ms);
        Ok(())
    }

    /// Applies timeouts, and completes a rebalance that all members have joined.
    pub(super) fn tick(&mut self, now_ms: i64) {
        let (count, is_overdue) = (self.members.len(), self.state != State::Stable && now_ms >= self.deadline_ms);
        self.invited.retain(|(_, deadline_ms)| now_ms < *deadline_ms);
        self.members.retain(|member| {
            member.joined.is_none()
                || member.awaits_assignment
                || !is_overdue && now_ms - member.heard_ms < member.join.session_ms
        });
        if self.members.len() < count {
            self.enter(State::PreparingRebalance, now_ms);
        }
        if self.state == State::PreparingRebalance && self.members.iter().all(|member| member.joined.is_none()) {
            self.next_generation(now_ms);
        }
    }

    fn next_generation(&mut self, now_ms: i64) {
        self.generation = self.generation % i32::MAX + 1;
        self.protocol = self.elect_protocol().unwrap_or_default().to_owned();
        let mut members = self.describe().members;
        let Some(leader) = members.first().map(|leader| leader.member_id.clone()) else {
            return self.enter(State::Empty, now_ms);
        };
        for member in &mut self.members {
            let members = std::mem::take(&mut members);
            member.joined = Some(Joined {
                generation: self.generation,
                protocol: self.protocol.clone(),
                leader: leader.clone(),
                members,
            });
            member.heard_ms = now_ms;
        }
        self.enter(State::CompletingRebalance, now_ms);
    }

    /// Each member votes for its favourite among the protocols that all support.
    fn elect_protocol(&self) -> Option<&str> {
        fn names(member: &Member) -> impl Iterator<Item = &str> {
            member.join.protocols.iter().map(|(name, _)| &**name)
        }
        let common: Vec<_> = names(self.members.first()?)
            .filter(|name| self.members.iter().all(|member| member.join.metadata(name).is_some()))
            .collect();
        let votes: Vec<_> =
            self.members.iter().filter_map(|member| names(member).find(|name| common.contains(name))).collect();
        common.into_iter().rev().max_by_key(|name| votes.iter().filter(|vote| *vote == name).count())
    }

    pub(super) fn describe(&self) -> GroupDescription {
        let members = self.members.iter().map(|Member { join, assignment, .. }| MemberDescription {
            member_id: join.member_id.clone(),
            instance_id: join.instance_id.clone(),
            client_id: join.client_id.clone(),
            host: join.host.clone(),
            metadata: join.metadata(&self.protocol).unwrap_or_default().into(),
            assignment: assignment.clone().unwrap_or_default().1,
        });
        let protocol_type = if self.members.is_empty() { "consumer" } else { &self.protocol_type }.into();
        GroupDescription {
            state: format!("{:?}", self.state),
            protocol_type,
            protocol: self.protocol.clone(),
            members: members.collect(),
        }
    }
}

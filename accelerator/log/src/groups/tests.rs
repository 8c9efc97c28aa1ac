//! Members that join, stall, crash and leave at random.

use std::collections::BTreeSet;

use relay_accel_sim::{Random, for_each_seed};

use super::*;
use crate::Code;

const PARTITIONS: u8 = 7;

#[derive(Default)]
enum Step {
    #[default]
    Join,
    AwaitJoin,
    Sync(Joined),
    AwaitSync,
    Consume(Vec<u8>),
}

#[derive(Default)]
struct Client {
    id: String,
    generation: i32,
    step: Step,
    stalled_until_ms: i64,
}

fn request(member_id: &str, is_new: bool) -> Join {
    Join {
        member_id: member_id.into(),
        is_new,
        session_ms: 1000,
        rebalance_ms: 2000,
        protocol_type: "consumer".into(),
        protocols: vec![("range".into(), vec![])],
        ..Join::default()
    }
}

impl Client {
    fn claim(&self) -> Claim<'_> {
        Claim { generation: self.generation, member_id: &self.id, instance_id: None }
    }

    fn act(&mut self, group: &mut Group, now_ms: i64) -> Result<()> {
        self.step = match std::mem::take(&mut self.step) {
            Step::Join => {
                let is_new = self.id.is_empty();
                if is_new {
                    self.id = now_ms.to_string();
                }
                group.join(request(&self.id, is_new), true, now_ms).map(|()| Step::AwaitJoin)?
            }
            Step::AwaitJoin => group.poll_join(&self.id, None)?.map_or(Step::AwaitJoin, Step::Sync),
            Step::Sync(Joined { generation, members, .. }) => {
                self.generation = generation;
                let shares: Vec<Vec<u8>> = (0..members.len() as u8)
                    .map(|first| (first..PARTITIONS).step_by(members.len()).collect())
                    .collect();
                let assignments: Vec<_> =
                    members.iter().zip(&shares).map(|(member, share)| (&*member.member_id, &**share)).collect();
                group.sync(self.claim(), &assignments, now_ms).map(|()| Step::AwaitSync)?
            }
            Step::AwaitSync => group.poll_sync(&self.id, self.generation)?.map_or(Step::AwaitSync, Step::Consume),
            consume @ Step::Consume(_) => group.heartbeat(self.claim(), now_ms).map(|()| consume)?,
        };
        Ok(())
    }
}

#[test]
fn only_one_member_may_commit_a_partition_and_the_group_settles() {
    for_each_seed(100, |seed| {
        let (mut random, mut group, mut clients) = (Random(seed), Group::default(), <[Client; 4]>::default());
        let mut owned = BTreeSet::new();
        for now_ms in (0..20_000).step_by(10) {
            group.tick(now_ms);
            let client = &mut clients[random.below(4) as usize];
            match if now_ms < 12_000 { random.below(150) } else { u64::MAX } {
                0 => *client = Client::default(),
                1 => _ = group.leave(&std::mem::take(client).id, None, now_ms),
                2 => client.stalled_until_ms = now_ms + random.below(3000) as i64,
                _ if now_ms >= client.stalled_until_ms
                    && client.act(&mut group, now_ms) == Err(Code::UnknownMemberId.into()) =>
                {
                    client.id.clear();
                }
                _ => {}
            }
            owned.clear();
            for client in clients.iter().filter(|client| now_ms >= client.stalled_until_ms) {
                if let Step::Consume(share) = &client.step
                    && group.check_commit(client.claim(), now_ms).is_ok()
                {
                    assert!(share.iter().all(|partition| owned.insert(*partition)));
                }
            }
        }
        assert_eq!(
            (owned.len(), group.describe().members.len(), &*group.describe().state),
            (PARTITIONS.into(), 4, "Stable")
        );
    });
}

#[test]
fn a_static_member_fences_its_predecessor() {
    let mut group = Group::default();
    for id in ["old", "new"] {
        group.join(Join { instance_id: Some("a".into()), ..request(id, true) }, true, 0).unwrap();
    }
    let old = Claim { generation: 1, member_id: "old", instance_id: Some("a") };
    assert_eq!(group.heartbeat(old, 0), Err(Code::FencedInstanceId.into()));
    assert_eq!(group.poll_join("new", Some("a")).unwrap().unwrap().members.len(), 1);
}

#[test]
fn local_members_never_share_a_partition_and_end_up_balanced() {
    for_each_seed(100, |seed| {
        let (mut random, mut group) = (Random(seed), LocalGroup::default());
        let (count, mut shares) = (1 + random.below(12) as usize, vec![vec![]; 4]);
        for turn in 0..60 {
            let member = if turn < 48 { random.below(4) as usize } else { turn % 4 };
            shares[member] = group.poll(&member.to_string(), &[("t", count)], 0)["t"].clone();
            assert_eq!(shares.concat().len(), BTreeSet::from_iter(shares.concat()).len());
            if turn < 48 && random.chance(0.2) {
                group.leave(&member.to_string());
                shares[member].clear();
            }
        }
        assert_eq!(shares.concat().len(), count);
        assert!(shares.iter().all(|share| (count / 4..=count.div_ceil(4)).contains(&share.len())));
        group.tick(30_000);
        assert_eq!(group.poll("last", &[("t", count)], 30_000)["t"].len(), count);
    });
}

//! Clusters under faults. `SIM_SCALE=20` runs 10,000 seeds, `SIM_SEED` one.

mod world;

use relay_accel_raft::engine::Write;
use relay_accel_raft::mutants::{ACTIVE, Mutant};
use relay_accel_raft::{Body, Entry, Message, Position, Snapshot, Vote};
use relay_accel_sim::{Link, for_each_seed};
use world::history::{Call, Operation, is_linearizable};
use world::{MS, World};

fn random_faults(seed: u64) {
    World::new(seed, [3, 5, 3, 4, 3, 5, 2, 1][seed as usize % 8], None).survive_faults();
}

/// Nodes that start with a current term and the terms of their entries.
fn with_logs(seed: u64, logs: &[(u64, &[u64])]) -> World {
    let mut world = World::new(seed, logs.len(), None);
    for (host, (term, log)) in world.hosts.iter_mut().zip(logs) {
        let entries = log
            .iter()
            .zip(2..)
            .map(|(&term, index)| Entry { at: Position { term, index }, payload: [0].into() })
            .collect();
        let write = Write { vote: Some(Vote { term: *term, candidate: None }), snapshot: None, entries };
        host.process.take().unwrap().store.write(&write).unwrap();
    }
    world
}

fn serving(seed: u64, size: usize) -> (World, usize) {
    let mut world = World::new(seed, size, None);
    world.expect_commits();
    let leader = world.leader().unwrap();
    (world, leader)
}

/// Figure 8 of the Raft paper.
fn old_entries_reach_a_majority(seed: u64) {
    let mut world = with_logs(seed, &[(3, &[2; 20]), (3, &[]), (3, &[3])]);
    world.isolate(2);
    world.expect_commits();
}

fn longer_log_against_higher_term(seed: u64) {
    with_logs(seed, &[(2, &[2, 2]), (9, &[2])]).expect_recovery();
}

fn conflicting_tail(seed: u64) {
    with_logs(seed, &[(4, &[3, 3, 4]), (4, &[3, 3, 4]), (2, &[2, 2])]).expect_recovery();
}

fn simultaneous_start(seed: u64) {
    let mut world = World::new(seed, 3, None);
    world.disk_delay = 0;
    world.expect_recovery();
}

fn hung_leader_disk(seed: u64) {
    let (mut world, leader) = serving(seed, 3);
    world.hosts[leader].disk_hung_until = u64::MAX;
    world.expect_commits();
}

fn hung_application(seed: u64) {
    let (mut world, hung) = serving(seed, 3);
    world.on(hung, |engine| engine.keep_alive(500 * MS));
    world.run(3000);
    world.expect_commits();
    let successor = world.leader().unwrap();
    assert_ne!(successor, hung);
    // It still votes and stores entries, so the cluster survives one more failure.
    world.isolate(successor);
    world.run(3000);
    world.on(hung, |engine| {
        assert_eq!(engine.role(), "follower");
        engine.keep_alive(u64::MAX);
    });
    world.expect_commits();
}

fn entries_replaced_during_their_write(seed: u64) {
    let (mut world, leader) = serving(seed, 3);
    world.isolate(leader);
    world.run(100);
    world.hosts[leader].disk_hung_until = u64::MAX;
    world.expect_commits();
    world.set_links(Link { delay: MS, ..Link::default() });
    // Our leaders probe first and wait for the answer. Others send entries at once, as is done here.
    let committed = &world.invariants.committed;
    let entries: Vec<_> =
        committed.range(world.engine(leader).unwrap().commit()..).map(|(_, entry)| entry.clone()).collect();
    let last = entries.last().unwrap().at;
    let body = Body::Append { previous: entries[0].at, commit: last.index, round: 0, entries: entries[1..].into() };
    let from = world.invariants.leaders[&last.term];
    world.on(leader, |engine| engine.receive(Message { from, to: engine.id(), term: last.term, body }, 0));
    let host = &mut world.hosts[leader];
    let process = host.process.as_mut().unwrap();
    process.complete_write(u64::MAX, &mut world.invariants);
    process.apply(&host.disk, world.network.now(), &mut world.calls, &mut world.invariants);
    world.invariants.stepped(&process.engine);
    host.disk_hung_until = 0;
    world.expect_recovery();
}

fn leader_is_asked_to_remove_itself(seed: u64) {
    let (mut world, leader) = serving(seed, 2);
    world.isolate(leader);
    world.on(leader, |engine| _ = engine.remove(engine.id()));
    world.run(1000);
    world.set_links(Link { delay: MS, ..Link::default() });
    world.expect_commits();
}

#[test]
fn clusters_survive_random_faults() {
    for_each_seed(500, random_faults);
}

#[test]
fn a_sole_voter_leads_only_once_its_vote_is_on_disk() {
    random_faults(2623);
}

#[test]
fn a_history_with_many_concurrent_calls_can_be_checked() {
    random_faults(1318);
}

#[test]
fn scenarios_pass() {
    for scenario in [
        old_entries_reach_a_majority,
        longer_log_against_higher_term,
        conflicting_tail,
        simultaneous_start,
        hung_leader_disk,
        hung_application,
        entries_replaced_during_their_write,
        leader_is_asked_to_remove_itself,
    ] {
        for_each_seed(20, scenario);
    }
}

#[test]
fn every_known_bug_is_caught() {
    let mut missed = Vec::new();
    for (mutant, scenario, symptom) in [
        (Mutant::CommitOlderTerm, old_entries_reach_a_majority as fn(u64), "can be overwritten"),
        (Mutant::CommitWithoutMajority, random_faults, "without a majority"),
        (Mutant::LeaderCountsUnsynced, random_faults, "without a majority"),
        (Mutant::FollowerAcksUnsynced, random_faults, "sent before it was synced"),
        (Mutant::ReuseIndexAfterFailedWrite, random_faults, "two contents"),
        (Mutant::CountReplacedWrite, entries_replaced_during_their_write, "applied before it was synced"),
        (Mutant::LeadWithHungDisk, hung_leader_disk, "never happened"),
        (Mutant::IgnoreTermOfRefusal, longer_log_against_higher_term, "never happened"),
        (Mutant::EqualTimeouts, simultaneous_start, "never happened"),
        (Mutant::NeverProbeLower, conflicting_tail, "never happened"),
        (Mutant::ReadBeforeOwnCommit, random_faults, "not linearizable"),
        (Mutant::LeaderRemovesItself, leader_is_asked_to_remove_itself, "never happened"),
        (Mutant::ReuseNodeId, random_faults, "vote went back"),
    ] {
        ACTIVE.set(Some(mutant));
        let mut failures = (0..200).filter_map(|seed| std::panic::catch_unwind(|| scenario(seed)).err());
        if !failures.any(|panic| {
            panic
                .downcast_ref::<String>()
                .map(String::as_str)
                .or(panic.downcast_ref::<&str>().copied())
                .unwrap()
                .contains(symptom)
        }) {
            missed.push(mutant);
        }
        ACTIVE.set(None);
    }
    assert_eq!(missed, []);
}

#[test]
fn a_returning_node_causes_no_election() {
    let (mut world, leader) = serving(1, 3);
    let term = world.engine(leader).unwrap().term();
    world.isolate((leader + 1) % 3);
    world.run(3000);
    world.set_links(Link { delay: MS, ..Link::default() });
    world.expect_recovery();
    assert_eq!(world.engine(leader).unwrap().term(), term);
}

#[test]
fn a_seed_repeats_exactly_and_does_real_work() {
    let [a, b] = [7, 7].map(|seed| {
        let mut world = World::new(seed, 3, None);
        world.survive_faults();
        assert!(
            world.invariants.leaders.len() > 3 && world.calls.iter().filter(|call| call.answer.is_some()).count() > 100
        );
        world.network.trace()
    });
    assert_eq!(a, b);
}

#[test]
fn the_checker_rejects_a_stale_read() {
    let write = Call { key: 0, operation: Operation::Write(1), started: 0, answer: Some((5, 0)) };
    let read =
        |started, value| Call { key: 0, operation: Operation::Read, started, answer: Some((started + 1, value)) };
    assert!(is_linearizable(vec![write, read(4, 0)]) && !is_linearizable(vec![write, read(6, 0)]));
    let unanswered = Call { answer: None, ..write };
    assert!(is_linearizable(vec![unanswered, read(6, 0), read(8, 1)]));
    assert!(!is_linearizable(vec![unanswered, read(6, 1), read(8, 0)]));
}

#[test]
fn decoders_and_engines_survive_damaged_input() {
    for_each_seed(200, |seed| {
        let (mut world, _) = serving(seed, 3);
        let mut random = relay_accel_sim::Random(seed);
        let snapshot =
            Snapshot::new(Position::default(), world.engine(0).unwrap().log().members().clone(), b"state").unwrap();
        let mut engines: Vec<_> = world.hosts.iter_mut().map(|host| host.process.take().unwrap().engine).collect();
        for step in 0..300 {
            let (engine, now) = (&mut engines[step % 3], world.network.now() + 10 * MS * step as u64);
            engine.tick(now);
            _ = (engine.propose(b"command"), engine.take_write(), engine.written(), engine.take_committed());
            for message in engine.take_messages() {
                let mut bytes = Vec::new();
                message.encode(&mut bytes);
                assert_eq!(Message::decode(&bytes).as_ref(), Some(&message));
                if random.chance(0.3) {
                    random.damage(&mut bytes);
                }
                if let Some(damaged) = Message::decode(&bytes) {
                    engines[message.to as usize % world::PLACES % 3].receive(damaged, now);
                }
            }
            let mut file = snapshot.file()[..snapshot.file().len() - 4].to_vec();
            random.damage(&mut file);
            assert!(
                Snapshot::decode(relay_accel_disk::with_crc(file))
                    .is_none_or(|one| one.state().len() < one.file().len())
            );
        }
    });
}

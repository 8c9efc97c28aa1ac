//! Publications and subscriptions on a simulated network.

mod world;

use relay_accel_net::mutants::Mutant;
use relay_accel_net::publication::FlowControl;
use relay_accel_net::{Cause, Engine, Event, MILLISECOND, Refusal, SECOND};
use relay_accel_sim::{Link, Random, for_each_seed};
use world::{Plan, Shape, World, address};

const CUT: Link = Link { loss: 1.0, ..LAN };
const LAN: Link = Link {
    loss: 0.0,
    burst: 0.0,
    duplication: 0.0,
    damage: 0.0,
    delay: 50_000,
    jitter: 0,
    mtu: None,
    byte_time: 8,
    queue_time: None,
};

fn random_plan(random: &mut Random) -> Plan {
    let shape = random.pick(&[Shape::Unicast, Shape::Multicast, Shape::Dynamic]);
    let mut plan = Plan::new(shape, 1 + random.below(3) as usize, random.bits());
    plan.publication.term_length = random.pick(&[1 << 16, 1 << 18]);
    plan.publication.mtu = random.pick(&[256, 1408, 1472]);
    plan.subscription.window = random.pick(&[4096, 20_000, 1 << 17]);
    plan.subscription.congestion_control = random.chance(0.3);
    plan.length_max = plan.publication.term_length / 8;
    plan
}

fn random_link(random: &mut Random) -> Link {
    Link {
        loss: random.pick(&[0.0, 0.01, 0.05]),
        duplication: random.pick(&[0.0, 0.05]),
        delay: random.pick(&[25_000, 2 * MILLISECOND]),
        jitter: random.pick(&[0, 200_000]),
        byte_time: random.pick(&[8, 8, 400]),
        ..LAN
    }
}

/// Moderate loss, a slow link, a short partition, and a paused reader or sender. Returns the trace.
fn repairable(seed: u64) -> u64 {
    let random = &mut Random(seed);
    let link = random_link(random);
    let mut world = World::connected(random_plan(random), link);
    world.to_send = 400;
    world.run_for(random.below(10 * MILLISECOND));
    world.readers[0].is_paused = random.chance(0.3);
    world.network.connect(0, 1, random.pick(&[link, CUT]));
    world.is_sender_paused = random.chance(0.2);
    world.run_for(random.below(2 * SECOND));
    world.is_sender_paused = false;
    world.readers[0].is_paused = false;
    world.network.connect(0, 1, link);
    world.finish();
    assert!(world.readers.iter().all(|reader| reader.delivered == 400));
    world.network.trace()
}

#[test]
fn every_message_arrives_once_and_in_order() {
    for_each_seed(1000, |seed| _ = repairable(seed));
}

#[test]
fn a_seed_decides_everything() {
    assert_eq!(repairable(7), repairable(7));
    assert_ne!(repairable(7), repairable(8));
}

#[test]
fn messages_are_missing_only_inside_reported_losses() {
    for_each_seed(300, |seed| {
        let random = &mut Random(seed);
        let mut plan = random_plan(random);
        plan.publication.flow_control =
            Some(random.pick(&[FlowControl::Min, FlowControl::Max, FlowControl::Tagged(1)]));
        plan.publication.receivers_min = 1;
        plan.subscription.naks_max = random.pick(&[0, 2, 10]);
        let mut world = World::connected(plan, LAN);
        for _ in 0..4 {
            let bad = Link {
                loss: random.pick(&[0.05, 0.3, 1.0]),
                burst: 0.5,
                queue_time: Some(MILLISECOND),
                ..random_link(random)
            };
            let (from, to) = random.pick(&[(0, 1), (1, 0)]);
            *world.network.link(from, to) = bad;
            world.readers[0].is_paused = random.chance(0.2);
            world.to_send += 100;
            world.run_for(random.pick(&[MILLISECOND, SECOND, 11 * SECOND]));
        }
        world.readers[0].is_paused = false;
        world.network.connect(0, 1, LAN);
        world.run_for(SECOND);
        world.finish();
    });
}

#[test]
fn damaged_datagrams_cause_no_crash_and_no_lasting_stall() {
    for_each_seed(200, |seed| {
        let random = &mut Random(seed);
        let mut world = World::connected(random_plan(random), LAN);
        world.network.connect(0, 1, Link { damage: 0.2, ..random_link(random) });
        world.is_checked = false;
        // Damage to a payload cannot be seen, so a rare seed needs more traffic until a header is hit.
        for _ in 0..20 {
            world.to_send = 400;
            world.run_for(2 * SECOND);
            let counts = world.readers[0].engine.report().counts;
            if counts.invalid + counts.ignored > 0 {
                break;
            }
        }
        world.network.connect(0, 1, LAN);
        world.run_for(35 * SECOND);
        let counts = world.readers[0].engine.report().counts;
        assert!(counts.invalid + counts.ignored > 0);
        let before = world.readers[0].delivered;
        world.to_send += 50;
        world.run_for(5 * SECOND);
        assert_eq!((world.to_send, world.readers[0].delivered - before), (0, 50));
    });
}

fn transfer_time(link: Link) -> (u64, World) {
    let mut plan = Plan::new(Shape::Unicast, 1, 1);
    plan.subscription.window = 1 << 18;
    let mut world = World::connected(plan, link);
    world.to_send = 30_000;
    (world.run_until(|world| world.readers[0].delivered == 30_000), world)
}

#[test]
fn loss_costs_little_throughput() {
    let [clean, one, five] = [0.0, 0.01, 0.05].map(|loss| transfer_time(Link { loss, byte_time: 4, ..LAN }).0);
    assert!(one * 70 < clean * 100 && five * 30 < clean * 100, "{clean} {one} {five}");
}

#[test]
fn naks_follow_the_round_trip_on_a_long_path() {
    let (_, mut world) = transfer_time(Link { loss: 0.01, delay: 25 * MILLISECOND, ..LAN });
    let counts = world.readers[0].engine.report().counts;
    // About 33 datagrams are lost. Fixed timers would send six NAKs for each.
    assert!((20..60).contains(&counts.naks_sent), "{counts:?}");
}

#[test]
fn a_lost_last_message_and_its_lost_retransmission_are_repaired_quickly() {
    let mut world = World::connected(Plan::new(Shape::Unicast, 1, 1), LAN);
    (world.network.link(0, 1).mtu, world.to_send) = (Some(32), 1);
    assert!(world.run_until(|world| world.publication.report().counts.retransmits == 1) < 3 * MILLISECOND);
    world.network.connect(0, 1, LAN);
    assert!(world.run_until(|world| world.readers[0].delivered == 1) < 2 * MILLISECOND);
}

/// The first message is lost, and so is every NAK.
fn with_a_gap_that_is_never_filled(flow_control: FlowControl) -> World {
    let mut plan = Plan::new(Shape::Unicast, 1, 1);
    (plan.publication.flow_control, plan.publication.receiver_timeout) = (Some(flow_control), 60 * SECOND);
    plan.subscription.window = 1 << 16;
    let mut world = World::connected(plan, LAN);
    (*world.network.link(1, 0), world.network.link(0, 1).mtu, world.to_send) = (CUT, Some(32), 1);
    world.run_for(MILLISECOND / 2);
    *world.network.link(0, 1) = LAN;
    world
}

#[test]
fn a_gap_that_the_sender_has_outrun_is_reported_after_ten_ignored_naks() {
    let mut world = with_a_gap_that_is_never_filled(FlowControl::Max);
    world.to_send = 500;
    world.run_for(SECOND);
    let counts = world.readers[0].engine.report().counts;
    assert_eq!((counts.losses, world.readers[0].delivered), (1, 500));
    // The idle sender's heartbeats are rarer than the NAKs, and only a NAK that one follows counts.
    assert!((20..30).contains(&counts.naks_sent), "{counts:?}");
}

#[test]
fn a_gap_within_the_window_is_requested_until_the_image_timeout() {
    let mut world = with_a_gap_that_is_never_filled(FlowControl::Min);
    world.to_send = 100;
    let waited = world.run_until(|world| world.readers[0].delivered == 100);
    let counts = world.readers[0].engine.report().counts;
    assert!((10 * SECOND..12 * SECOND).contains(&waited) && counts.losses == 1, "{waited} {counts:?}");
}

#[test]
fn a_retransmission_that_waits_in_a_queue_is_no_loss() {
    for_each_seed(10, |seed| {
        let random = &mut Random(seed);
        let mut plan = Plan::new(Shape::Unicast, 1, seed);
        plan.publication.term_length = 1 << 22;
        let mut world = World::connected(plan, LAN);
        world.run_for(SECOND);
        // 20 or 5 Mbit/s, with an idle return path.
        *world.network.link(0, 1) = Link { byte_time: random.pick(&[400, 1600]), loss: 0.003, ..LAN };
        world.to_send = 14_000;
        let took = world.finish();
        let transmission = world.publication.position() * world.network.link(0, 1).byte_time;
        assert_eq!((world.readers[0].delivered, &world.readers[0].lost), (14_000, &vec![]));
        assert!(took < transmission * 3 / 2, "{took} {transmission}");
    });
}

/// 20 MB/s.
fn stream_for(world: &mut World, milliseconds: u64) {
    for _ in 0..milliseconds {
        world.to_send = 140;
        world.run_for(MILLISECOND);
    }
}

#[test]
fn a_late_joiner_on_a_longer_path_is_waited_for_from_its_start() {
    for_each_seed(12, |seed| {
        let random = &mut Random(seed);
        let mut plan = Plan::new([Shape::Unicast, Shape::Multicast, Shape::Dynamic][seed as usize % 3], 1, seed);
        plan.subscription.window = 1 << 17;
        let mut world = World::connected(plan, LAN);
        stream_for(&mut world, 20);
        let node = world.join(CUT);
        if seed >= 6 {
            stream_for(&mut world, 400);
        }
        world.network.connect(0, node, Link { delay: random.pick(&[10, 40]) * MILLISECOND, ..LAN });
        world.readers[1].is_paused = seed % 2 == 0;
        stream_for(&mut world, 400);
        assert_eq!(world.publication.receivers(), 2);
        world.readers[1].is_paused = true;
        stream_for(&mut world, 100);
        world.readers[1].is_paused = false;
        world.finish();
        assert!(world.readers[1].delivered > 0 && world.readers.iter().all(|reader| reader.lost.is_empty()));
    });
}

#[test]
fn a_joiner_whose_answer_comes_too_late_for_the_wait_is_still_counted() {
    let mut plan = Plan::new(Shape::Unicast, 1, 1);
    (plan.subscription.window, plan.publication.term_length) = (1 << 17, 1 << 24);
    let mut world = World::connected(plan, LAN);
    stream_for(&mut world, 20);
    world.join(Link { delay: 200 * MILLISECOND, ..LAN });
    stream_for(&mut world, 600);
    assert_eq!(world.publication.receivers(), 2);
}

#[test]
fn a_destination_that_never_answers_holds_the_sender_once_and_briefly() {
    let mut world = World::connected(Plan::new(Shape::Unicast, 1, 1), LAN);
    stream_for(&mut world, 5);
    world.join(CUT);
    world.to_send = 20_000;
    assert!(world.run_until(|world| world.to_send == 0) < SECOND / 2);
}

#[test]
fn only_tagged_receivers_connect_a_tagged_publication() {
    let mut plan = Plan::new(Shape::Multicast, 1, 1);
    plan.publication.flow_control = Some(FlowControl::Tagged(2));
    let mut world = World::connected(plan, LAN);
    world.to_send = 1000;
    world.run_for(SECOND);
    assert_eq!(world.publication.room(), Err(Refusal::NotConnected));
    world.join(LAN);
    world.finish();
    assert_eq!(world.readers[1].delivered, 1000);
}

#[test]
fn a_sender_that_dies_within_a_message_is_a_loss() {
    let mut plan = Plan::new(Shape::Unicast, 1, 1);
    plan.subscription.window = 1 << 14;
    let mut world = World::connected(plan, LAN);
    world.readers[0].is_paused = true;
    world.offer_unchecked(100_000);
    world.run_for(SECOND);
    (world.is_sender_paused, world.readers[0].is_paused) = (true, false);
    world.run_for(11 * SECOND);
    assert_eq!((&world.readers[0].causes, world.readers[0].lost[0].start), (&vec![Cause::Truncated], 0));
}

#[test]
fn a_revoked_stream_ends_with_one_loss() {
    let mut world = World::connected(Plan::new(Shape::Unicast, 1, 0), LAN);
    world.to_send = 10;
    world.run_for(SECOND);
    world.is_sender_paused = true;
    let words =
        [0, 1 << 16 | 0xF000, world.publication.position() as i32, world.publication.session_id(), 1001, 0, 0, 0];
    for _ in 0..3 {
        world.readers[0].engine.receive(world.network.now(), address(0), words.map(i32::to_le_bytes).as_flattened());
        world.run_for(SECOND / 5);
    }
    assert_eq!((world.readers[0].delivered, &world.readers[0].causes), (10, &vec![Cause::Revoked]));
    assert!(world.readers[0].engine.has_ended());
}

#[test]
fn a_lost_status_message_does_not_stall_a_full_window() {
    let mut world = World::connected(Plan::new(Shape::Unicast, 1, 1), LAN);
    (world.readers[0].is_paused, world.to_send) = (true, 20_000);
    world.run_for(20 * MILLISECOND);
    assert_eq!(world.publication.room(), Err(Refusal::BackPressured));
    (world.readers[0].is_paused, *world.network.link(1, 0)) = (false, CUT);
    world.run_for(MILLISECOND / 2);
    *world.network.link(1, 0) = LAN;
    let stalled = world.to_send;
    assert!(world.run_until(|world| world.to_send < stalled) < 10 * MILLISECOND);
}

#[test]
fn flow_control_decides_whom_a_paused_receiver_holds_up() {
    for (flow_control, blocks) in [
        (FlowControl::Min, true),
        (FlowControl::Tagged(1), true),
        (FlowControl::Tagged(2), false),
        (FlowControl::Max, false),
    ] {
        let mut plan = Plan::new(Shape::Multicast, 2, 1);
        (plan.publication.flow_control, plan.publication.receivers_min) = (Some(flow_control), 1);
        let mut world = World::connected(plan, LAN);
        (world.readers[0].is_paused, world.to_send) = (true, 20_000);
        world.run_for(SECOND);
        assert_eq!(world.readers[1].delivered < 20_000, blocks, "{flow_control:?}");
        world.readers[0].is_paused = false;
        assert!(world.finish() < SECOND);
        assert_eq!((world.readers[0].lost.is_empty(), world.readers[1].delivered), (blocks, 20_000));
    }
}

#[test]
fn a_restarted_receiver_joins_at_the_current_position() {
    for shape in [Shape::Unicast, Shape::Multicast, Shape::Dynamic] {
        let mut world = World::connected(Plan::new(shape, 2, 1), LAN);
        world.to_send = 100;
        world.run_for(SECOND);
        world.restart(1);
        world.run_for(SECOND);
        world.to_send = 10_000;
        // In a group, the old receiver holds the sender until it times out.
        assert_eq!(world.finish() < SECOND, shape != Shape::Multicast);
        assert_eq!((world.readers[0].delivered, world.readers[1].delivered), (10_000, 10_100));
    }
}

#[test]
fn a_loss_that_a_whole_group_shares_draws_few_naks() {
    let mut world = World::connected(Plan::new(Shape::Multicast, 16, 1), LAN);
    for link in [CUT, LAN] {
        (1..=16).for_each(|node| *world.network.link(0, node) = link);
        world.to_send = 1;
        world.run_for(MILLISECOND);
    }
    world.finish();
    let counts = world.publication.report().counts;
    assert!(counts.naks_received <= 2 && counts.retransmits == 1, "{counts:?}");
}

#[test]
fn forged_requests_are_refused_or_rationed() {
    let mut world = World::connected(Plan::new(Shape::Unicast, 1, 0), LAN);
    world.to_send = 5000;
    world.run_for(SECOND);
    let session = world.publication.session_id();
    let frame = |words: &[i32]| words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<_>>();
    let nak = |offset| frame(&[28, 2 << 16, session, 1001, 0, offset, i32::MAX]);
    let (now, limit) = (world.network.now(), world.publication.limit());
    world.publication.receive(now, address(9), &nak(0));
    world.publication.receive(now, address(1), &frame(&[36, 3 << 16, session, 1001, 7, 0, 1 << 20, 1, 1]));
    assert_eq!((world.publication.report().counts.invalid, world.publication.limit()), (2, limit));
    for message in world.sent[..60].iter().rev() {
        world.publication.receive(now, address(1), &nak(message.start as i32));
    }
    world.run_for(1);
    assert_eq!(world.publication.report().counts.retransmits, 1024);

    let end = frame(&[0, 1 << 16 | 0xE000, world.publication.position() as i32, session, 1001, 0, 0, 0]);
    let (now, engine) = (world.network.now(), &mut world.readers[0].engine);
    engine.receive(now, address(9), &end);
    engine.receive(now, address(0), &frame(&[0, 1 << 16, 64, session, 1001, 99, 0, 0]));
    for stranger in 0..5000 {
        engine.receive(now, address(9), &frame(&[40, 5 << 16, 0, -stranger, 1001, 0, 0, 1 << 30, 1408, 0]));
    }
    assert_eq!((engine.report().counts.invalid, engine.images().len()), (1, 16));
    assert!(matches!(engine.report().events().last(), Some(Event::Error { .. })));
    world.to_send = 10;
    world.run_for(SECOND);
    assert_eq!(world.readers[0].delivered, 5010);
}

#[test]
fn each_known_bug_is_caught() {
    assert!(Mutant::GiveUpQueuedGap.fails(a_retransmission_that_waits_in_a_queue_is_no_loss));
    assert!(Mutant::OutrunJoiner.fails(a_late_joiner_on_a_longer_path_is_waited_for_from_its_start));
    assert!(Mutant::IgnoreLaggingJoiner.fails(a_joiner_whose_answer_comes_too_late_for_the_wait_is_still_counted));
    assert!(Mutant::CountUntagged.fails(only_tagged_receivers_connect_a_tagged_publication));
    assert!(Mutant::EndSilently.fails(a_sender_that_dies_within_a_message_is_a_loss));
    assert!(Mutant::EndSilently.fails(a_revoked_stream_ends_with_one_loss));
}

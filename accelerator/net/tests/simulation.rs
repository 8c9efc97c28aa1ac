//! Publications and subscriptions on a simulated network.

mod world;

use relay_accel_net::publication::FlowControl;
use relay_accel_net::{Engine, Event, MILLISECOND, Refusal, SECOND};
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
        ..LAN
    }
}

/// Moderate loss, a short partition and a paused reader. Returns the trace.
fn repairable(seed: u64) -> u64 {
    let random = &mut Random(seed);
    let link = random_link(random);
    let mut world = World::connected(random_plan(random), link);
    world.to_send = 400;
    world.run_for(random.below(10 * MILLISECOND));
    world.readers[0].is_paused = random.chance(0.3);
    world.network.connect(0, 1, random.pick(&[link, CUT]));
    world.run_for(random.below(2 * SECOND));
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

#[test]
fn a_gap_that_is_never_filled_is_reported_after_ten_naks() {
    let mut world = World::connected(Plan::new(Shape::Unicast, 1, 1), LAN);
    (*world.network.link(1, 0), world.network.link(0, 1).mtu, world.to_send) = (CUT, Some(32), 1);
    world.run_for(MILLISECOND / 2);
    *world.network.link(0, 1) = LAN;
    for _ in 0..500 {
        world.to_send += 1;
        world.run_for(MILLISECOND / 2);
    }
    let counts = world.readers[0].engine.report().counts;
    assert_eq!((counts.naks_sent, counts.losses, world.readers[0].delivered), (10, 1, 500));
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
        plan.publication.flow_control = Some(flow_control);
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

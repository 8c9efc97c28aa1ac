//! nbmq sockets on a simulated network. Node 0 is bound, and the others connect to it.

use std::net::{Ipv4Addr, SocketAddr};

use relay_accel_codec::wire::Flyweight;
use relay_accel_codec::wire::nbmq::{ControlFrame, DataFrame};
use relay_accel_net::mutants::Mutant;
use relay_accel_net::nbmq::{Kind, Options, Socket};
use relay_accel_net::{Engine, Event, MILLISECOND, Outbox, Refusal, SECOND};
use relay_accel_sim::{Link, Network, Packet, Random, for_each_seed};

const STEP: u64 = 20 * MILLISECOND;

fn address(node: usize) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, node as u16).into()
}

fn socket(kind: Kind, node: usize, options: Options, seed: u64) -> Socket {
    let mut random = Random(seed << 8 | node as u64);
    Socket::new(kind, (node > 0).then(|| address(0)), options, move || random.bits()).unwrap()
}

struct Star {
    network: Network,
    nodes: Vec<Socket>,
    session_id: u64,
    /// A node whose program is busy, and what waits in its socket buffer.
    paused: Option<usize>,
    unread: Vec<Packet>,
}

impl Star {
    fn new(kinds: &[Kind], options: Options, seed: u64) -> Self {
        let nodes = kinds.iter().enumerate().map(|(node, kind)| socket(*kind, node, options, seed)).collect();
        let mut star = Self { network: Network::new(seed), nodes, session_id: 0, paused: None, unread: Vec::new() };
        star.run(3 * STEP);
        assert_eq!(star.nodes[0].peers(), kinds.len() - 1);
        star
    }

    fn run(&mut self, duration: u64) {
        for _ in 0..duration / STEP {
            let now = self.network.now();
            for (node, socket) in self.nodes.iter_mut().enumerate().filter(|(node, _)| Some(*node) != self.paused) {
                for packet in self.unread.extract_if(.., |packet| packet.to == node) {
                    socket.receive(now, address(packet.from), &packet.bytes);
                }
                let mut outbox = Outbox::default();
                socket.tick(now, &mut outbox);
                outbox.iter().for_each(|(to, bytes)| self.network.send(node, to.port().into(), bytes));
            }
            while let Some(packet) = self.network.advance(now + STEP) {
                if let Ok(ControlFrame::Connected { session_id }) = ControlFrame::decode(&packet.bytes) {
                    self.session_id = session_id;
                }
                if Some(packet.to) == self.paused {
                    self.unread.push(packet);
                } else {
                    self.nodes[packet.to].receive(self.network.now(), address(packet.from), &packet.bytes);
                }
            }
        }
    }

    fn inject<'a>(&mut self, from: usize, to: usize, frame: &impl Flyweight<'a>) {
        let mut bytes = vec![0; frame.encoded_length()];
        frame.encode(&mut bytes).unwrap();
        self.nodes[to].receive(self.network.now(), address(from), &bytes);
    }

    fn send_random(&mut self, node: usize, random: &mut Random) -> Vec<Vec<Vec<u8>>> {
        let part =
            |random: &mut Random| (0..random.pick(&[0, 1, 466, 467, 1500])).map(|_| random.bits() as u8).collect();
        let mut messages: Vec<Vec<_>> =
            (0..20).map(|_| (0..=random.below(3)).map(|_| part(random)).collect()).collect();
        messages.sort();
        for message in &messages {
            self.nodes[node].send(message.clone()).unwrap();
        }
        messages
    }

    fn received(&mut self, node: usize) -> Vec<Vec<Vec<u8>>> {
        let mut messages: Vec<_> = std::iter::from_fn(|| self.nodes[node].recv()).collect();
        messages.sort();
        messages
    }
}

#[test]
fn a_safe_dealer_delivers_each_message_once() {
    for_each_seed(200, |seed| {
        let (mut star, random) = (Star::new(&[Kind::SafeDealer; 2], Options::default(), seed), &mut Random(seed));
        star.network.connect(0, 1, Link { loss: 0.05, duplication: 0.1, jitter: 2 * STEP, ..Link::default() });
        let sent = [star.send_random(1, random), star.send_random(0, random)];
        star.run(3 * SECOND);
        assert_eq!([star.received(0), star.received(1)], sent);
        assert_eq!(star.nodes[0].pending() + star.nodes[1].pending(), 0);
    });
}

#[test]
fn a_safe_dealer_that_pauses_after_lost_acknowledgements_delivers_once() {
    for (sender, seconds) in [0, 1].into_iter().flat_map(|node| [1, 4, 9, 15, 50, 200].map(|pause| (node, pause))) {
        let (mut star, receiver) = (Star::new(&[Kind::SafeDealer; 2], Options::default(), 1), 1 - sender);
        let sent = star.send_random(sender, &mut Random(seconds));
        for pause in [seconds, 3, 3] {
            star.network.link(receiver, sender).loss = 1.0;
            star.run(2 * STEP);
            (star.paused, star.network.link(receiver, sender).loss) = (Some(sender), 0.0);
            star.run(pause * SECOND);
            star.paused = None;
        }
        star.run(20 * SECOND);
        let (received, counts) = (star.received(receiver), star.nodes[sender].report().counts);
        assert!(received == sent && star.nodes[sender].pending() == 0, "node {sender}, {seconds} s");
        assert!(counts.losses == 0 || seconds > 10, "node {sender}, {seconds} s: {counts:?}");
    }
}

#[test]
fn acknowledged_frames_are_kept_while_a_slow_sender_can_complete_their_message() {
    let mut star = Star::new(&[Kind::SafeDealer; 2], Options::default(), 1);
    let message = vec![vec![1], vec![2; 400]];
    star.network.link(1, 0).mtu = Some(200);
    star.nodes[1].send(message.clone()).unwrap();
    for _ in 0..4 {
        star.nodes[1].send(vec![vec![0]]).unwrap();
        star.run(2 * STEP);
        star.paused = Some(1);
        star.run(4 * SECOND);
        star.paused = None;
    }
    star.network.link(1, 0).mtu = None;
    star.run(SECOND);
    assert_eq!((star.received(0).last(), star.nodes[1].pending()), (Some(&message), 0));
}

#[test]
fn incomplete_messages_make_room_for_new_ones_where_nothing_is_resent() {
    for kinds in [[Kind::Radio, Kind::Dish], [Kind::Dealer; 2]] {
        let mut star = Star::new(&kinds, Options { recv_hwm: 40, ..Options::default() }, 1);
        star.network.link(0, 1).loss = 0.05;
        for second in 0..4_u8 {
            let mut arrived = 0;
            for _ in 0..SECOND / STEP {
                (0..20).for_each(|number| star.nodes[0].send(vec![vec![second], vec![number]]).unwrap());
                star.run(STEP);
                arrived += star.received(1).len();
            }
            assert!(arrived > 850, "{arrived} of 1000 in second {second}");
        }
        assert!(star.nodes[1].report().counts.losses > 300);
    }
}

#[test]
fn damaged_datagrams_cause_no_crash_and_no_lasting_stall() {
    for_each_seed(200, |seed| {
        let (mut star, random) = (Star::new(&[Kind::SafeDealer; 2], Options::default(), seed), &mut Random(seed));
        star.network.connect(0, 1, Link { damage: 0.5, duplication: 0.5, ..Link::default() });
        star.send_random(1, random);
        star.run(2 * SECOND);
        star.network.connect(0, 1, Link::default());
        star.run(16 * SECOND);
        star.received(0);
        let sent = star.send_random(1, random);
        star.run(SECOND);
        assert!(star.received(0) == sent && star.nodes[0].report().counts.invalid > 0);
    });
}

#[test]
fn a_dealer_takes_turns_and_a_radio_copies_within_the_budget_of_a_tick() {
    for (kind, accepted) in [(Kind::Dealer, 8), (Kind::Radio, 4)] {
        let mut star = Star::new(
            &[kind, Kind::Dish, Kind::Dish],
            Options { send_hwm: 4, max_tick_send: 6, ..Options::default() },
            1,
        );
        assert_eq!((0..20).filter(|number| star.nodes[0].send(vec![vec![*number]]).is_ok()).count(), accepted);
        star.run(STEP);
        let expected = if kind == Kind::Radio { [[0, 1, 2], [0, 1, 2]] } else { [[0, 2, 4], [1, 3, 5]] };
        assert_eq!([1, 2].map(|node| star.received(node).concat().concat()), expected);
    }
}

#[test]
fn a_full_receiver_loses_nothing_that_it_acknowledged() {
    let mut star = Star::new(&[Kind::SafeDealer; 2], Options { recv_hwm: 5, ..Options::default() }, 1);
    let (sent, mut received) = (star.send_random(1, &mut Random(1)), Vec::new());
    for _ in 0..4 {
        star.run(SECOND / 5);
        received.extend(star.received(0));
    }
    received.sort();
    assert!(received == sent && star.nodes[0].report().counts.overflows > 0);
}

#[test]
fn the_queue_survives_a_restart_of_the_bound_side() {
    let mut star = Star::new(&[Kind::SafeDealer; 2], Options::default(), 1);
    star.nodes[0] = socket(Kind::SafeDealer, 0, Options::default(), 2);
    let sent = star.send_random(1, &mut Random(1));
    star.run(SECOND);
    assert_eq!(star.received(0), sent);
}

#[test]
fn silence_is_reported_and_followed_by_a_reconnect() {
    let mut star = Star::new(&[Kind::SafeDealer; 2], Options::default(), 1);
    star.run(20 * SECOND);
    assert_eq!(star.nodes[1].report().counts.heartbeats, 20);
    star.network.connect(0, 1, Link { loss: 1.0, ..Link::default() });
    star.nodes[1].send(vec![vec![1]]).unwrap();
    star.run(11 * SECOND);
    assert_eq!((star.nodes[0].peers(), star.nodes[1].send(vec![vec![]])), (0, Err(Refusal::NotConnected)));
    star.network.connect(0, 1, Link::default());
    star.run(5 * SECOND);
    let (peer, report) = (address(0), star.nodes[1].report());
    assert_eq!(report.counts.retransmits, 10);
    assert_eq!(
        report.events().skip(1).collect::<Vec<_>>(),
        [Event::Undelivered { peer, messages: 1 }, Event::Disconnected { peer }, Event::Connected { peer }]
    );
}

#[test]
fn strangers_change_nothing_but_a_known_session_may_move() {
    let mut star = Star::new(&[Kind::Dealer; 2], Options { peers_max: 3, ..Options::default() }, 1);
    let session_id = star.session_id;
    for node in [0, 1] {
        star.inject(9, node, &ControlFrame::Disconnected { session_id });
        star.inject(9, node, &ControlFrame::Connected { session_id: 5 });
        assert_eq!(star.nodes[node].peers(), 1);
    }
    star.inject(7, 0, &ControlFrame::Heartbeat { session_id });
    star.nodes[0].send(vec![vec![]]).unwrap();
    let mut outbox = Outbox::default();
    star.nodes[0].tick(star.network.now(), &mut outbox);
    assert_eq!(outbox.iter().next().unwrap().0, address(7));
    for (from, peers) in [(8, 2), (8, 2), (9, 3), (10, 3)] {
        star.inject(from, 0, &ControlFrame::Connect);
        assert_eq!(star.nodes[0].peers(), peers);
    }
}

#[test]
fn overlapping_and_oversized_chunks_complete_nothing_and_expire() {
    let mut star = Star::new(&[Kind::Dealer; 2], Options::default(), 1);
    let frame = DataFrame {
        session_id: star.session_id,
        message_id: 1,
        part_count: 1,
        part_index: 0,
        message_size: 4,
        part_size: 4,
        chunk_offset: 0,
        chunk: b"ab",
    };
    for frame in [
        frame,
        frame,
        DataFrame { chunk_offset: 1, ..frame },
        DataFrame { message_id: 2, message_size: u32::MAX, part_size: u32::MAX, ..frame },
    ] {
        star.inject(1, 0, &frame);
    }
    star.run(12 * SECOND);
    let counts = star.nodes[0].report().counts;
    assert_eq!((star.nodes[0].recv(), counts.duplicates, counts.invalid, counts.losses), (None, 1, 2, 1));
}

#[test]
fn each_known_bug_is_caught() {
    assert!(Mutant::ForgetDeliveredByClock.fails(a_safe_dealer_that_pauses_after_lost_acknowledgements_delivers_once));
    assert!(
        Mutant::ExpireAcknowledgedFrames
            .fails(acknowledged_frames_are_kept_while_a_slow_sender_can_complete_their_message)
    );
    assert!(Mutant::KeepIncomplete.fails(incomplete_messages_make_room_for_new_ones_where_nothing_is_resent));
}

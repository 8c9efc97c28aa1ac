//! Links and the packets on them.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::Random;

/// One direction between two nodes. The default is a perfect link.
#[derive(Clone, Copy, Debug, Default)]
pub struct Link {
    /// Probability that a packet is lost; 1 cuts the link.
    pub loss: f64,
    /// Probability that the packet after a lost one is lost too.
    pub burst: f64,
    /// Probability that a packet arrives twice.
    pub duplication: f64,
    /// Probability that a packet is damaged.
    pub damage: f64,
    /// One-way delay.
    pub delay: u64,
    /// Largest random extra delay; it reorders packets.
    pub jitter: u64,
    /// Longer packets are dropped.
    pub mtu: Option<usize>,
    /// Transmission time of one byte; 8 is a gigabit a second.
    pub byte_time: u64,
    /// A packet that would queue for longer is dropped.
    pub queue_time: Option<u64>,
}

/// A datagram between two nodes.
#[derive(Clone, Debug)]
pub struct Packet {
    /// Sender.
    pub from: usize,
    /// Recipient.
    pub to: usize,
    /// Content.
    pub bytes: Vec<u8>,
}

#[derive(Default)]
struct Path {
    link: Link,
    busy_until: u64,
    was_lost: bool,
}

/// All links, and the clock.
pub struct Network {
    now: u64,
    random: Random,
    paths: BTreeMap<(usize, usize), Path>,
    /// By arrival time, then by order of sending.
    in_flight: BTreeMap<(u64, u64), Packet>,
    sent: u64,
    trace: DefaultHasher,
}

impl Network {
    /// A network of perfect links at time 0.
    pub fn new(seed: u64) -> Self {
        Self {
            now: 0,
            random: Random(seed),
            paths: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            sent: 0,
            trace: DefaultHasher::new(),
        }
    }

    /// The virtual time.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// A hash of the time, ends, length and first bytes of every delivery so far.
    pub fn trace(&self) -> u64 {
        self.trace.finish()
    }

    /// One direction, to be changed at any time.
    pub fn link(&mut self, from: usize, to: usize) -> &mut Link {
        &mut self.paths.entry((from, to)).or_default().link
    }

    /// Sets both directions.
    pub fn connect(&mut self, a: usize, b: usize, link: Link) {
        *self.link(a, b) = link;
        *self.link(b, a) = link;
    }

    /// Puts a packet on its link.
    pub fn send(&mut self, from: usize, to: usize, bytes: &[u8]) {
        let path = self.paths.entry((from, to)).or_default();
        let (link, queued) = (path.link, path.busy_until.saturating_sub(self.now));
        path.was_lost = self.random.chance(link.loss) || (path.was_lost && self.random.chance(link.burst));
        if path.was_lost
            || link.mtu.is_some_and(|mtu| bytes.len() > mtu)
            || link.queue_time.is_some_and(|most| queued > most)
        {
            return;
        }
        path.busy_until = self.now + queued + link.byte_time * bytes.len() as u64;
        for _ in 0..=u8::from(self.random.chance(link.duplication)) {
            let mut bytes = bytes.to_vec();
            if self.random.chance(link.damage) {
                self.random.damage(&mut bytes);
            }
            self.sent += 1;
            let arrival = path.busy_until + link.delay + self.random.below(link.jitter);
            self.in_flight.insert((arrival, self.sent), Packet { from, to, bytes });
        }
    }

    /// Advances the clock to the next arrival and returns it, or to `deadline` if that comes first.
    pub fn advance(&mut self, deadline: u64) -> Option<Packet> {
        let deadline = deadline.max(self.now);
        let Some(next) = self.in_flight.first_entry().filter(|next| next.key().0 <= deadline) else {
            self.now = deadline;
            return None;
        };
        self.now = next.key().0;
        let packet = next.remove();
        (self.now, packet.from, packet.to, packet.bytes.len(), packet.bytes.chunks(32).next()).hash(&mut self.trace);
        Some(packet)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrivals(link: Link) -> Vec<Vec<u8>> {
        let mut network = Network::new(1);
        network.connect(0, 1, link);
        (0..10_000_u32).for_each(|number| network.send(0, 1, &number.to_be_bytes()));
        std::iter::from_fn(|| network.advance(u64::MAX)).map(|packet| packet.bytes).collect()
    }

    #[test]
    fn each_impairment_has_its_effect() {
        let perfect = Link::default();
        assert!(arrivals(perfect).is_sorted() && !arrivals(Link { jitter: 9, ..perfect }).is_sorted());
        assert_ne!(arrivals(Link { damage: 0.1, ..perfect }), arrivals(perfect));
        for (link, expected) in [
            (Link { loss: 0.1, ..perfect }, 9000),
            (Link { loss: 0.1, burst: 0.5, ..perfect }, 8180),
            (Link { duplication: 0.1, ..perfect }, 11_000),
            (Link { mtu: Some(3), ..perfect }, 0),
            (Link { byte_time: 1, queue_time: Some(4000), ..perfect }, 1000),
        ] {
            assert!(arrivals(link).len().abs_diff(expected) < 150, "{link:?}");
        }
    }
}

//! Flow control: who is listening, and how far the sender may go.

use std::net::SocketAddr;

use super::{FlowControl, Options};
use crate::mutants::Mutant;
use crate::{Event, MILLISECOND, Report};

/// How far `Max` runs ahead when every receiver is behind.
const MAX_LEAD: u64 = 256 << 10;
/// How long the sender waits for the answer to a SETUP.
const JOIN_WAIT: u64 = 250 * MILLISECOND;

/// A receiver that is about to start, and whose window is not known yet.
struct Joiner {
    /// Unknown for a new destination.
    id: Option<i64>,
    peer: SocketAddr,
    seen_at: u64,
    /// Where its SETUP made it start, and until when the sender stays there. It is waited for only once.
    hold: Option<(u64, u64)>,
}

impl Joiner {
    fn is(&self, id: Option<i64>, peer: SocketAddr) -> bool {
        self.id.zip(id).map_or(self.peer == peer, |(own, other)| own == other)
    }
}

/// What a status message says.
pub(super) struct Receiver {
    pub(super) id: i64,
    pub(super) peer: SocketAddr,
    pub(super) tag: Option<i64>,
    pub(super) position: u64,
    /// The end of its window.
    pub(super) edge: u64,
    pub(super) seen_at: u64,
}

pub(super) struct Receivers {
    all: Vec<Receiver>,
    joiners: Vec<Joiner>,
    flow_control: FlowControl,
    capacity: usize,
    is_multicast: bool,
    /// Kept up to date so that an offer costs the same for any number of receivers.
    edge: u64,
    is_blocking: bool,
    /// Those that count towards `receivers_min`.
    pub(super) counted: usize,
}

impl Receivers {
    pub(super) fn new(options: &Options) -> Self {
        let is_multicast = options.group().is_some();
        let flow_control =
            options.flow_control.unwrap_or(if is_multicast { FlowControl::Max } else { FlowControl::Min });
        Self {
            all: Vec::new(),
            joiners: Vec::new(),
            flow_control,
            capacity: options.receivers_max,
            is_multicast,
            edge: 0,
            is_blocking: true,
            counted: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// The receivers that may hold the sender back.
    fn pacing(&self) -> impl Iterator<Item = &Receiver> {
        self.all.iter().filter(|one| self.paces(one))
    }

    fn paces(&self, receiver: &Receiver) -> bool {
        match self.flow_control {
            FlowControl::Min => true,
            FlowControl::Max => false,
            FlowControl::Tagged(tag) => receiver.tag == Some(tag),
        }
    }

    #[inline]
    pub(super) fn limit(&self, sent: u64) -> u64 {
        if self.is_blocking { self.edge } else { self.edge.max(sent + MAX_LEAD) }
    }

    pub(super) fn consumed(&self) -> Option<u64> {
        self.all.iter().map(|one| one.position).min()
    }

    /// Notes a new destination, or the id and tag of a receiver that asks for a SETUP.
    pub(super) fn expect(&mut self, now: u64, peer: SocketAddr, asking: Option<(i64, Option<i64>)>) {
        let id = asking.map(|(id, _)| id);
        let would_pace = match self.flow_control {
            FlowControl::Min => true,
            FlowControl::Max => false,
            FlowControl::Tagged(tag) => asking.is_none_or(|(_, own)| own == Some(tag)),
        };
        if !would_pace {
            self.joiners.retain(|one| !one.is(id, peer));
        } else if let Some(known) = self.joiners.iter_mut().find(|one| one.is(id, peer)) {
            if known.id.is_none() && id.is_some() {
                // A destination that missed its first SETUP has come to life.
                known.hold = None;
            }
            (known.id, known.seen_at) = (known.id.or(id), known.seen_at.max(now));
        } else if self.joiners.len() < self.capacity
            && !self.all.iter().any(|one| id.map_or(one.peer == peer, |id| one.id == id))
        {
            self.joiners.push(Joiner { id, peer, seen_at: now, hold: None });
        }
    }

    /// A SETUP leaves. Running on during its round trip could overrun those who start from it.
    pub(super) fn on_setup(&mut self, now: u64, position: u64) {
        for joiner in self.joiners.iter_mut().filter(|one| one.hold.is_none() && !Mutant::OutrunJoiner.is_on()) {
            // Before the first message, `receivers_min` says whom to wait for.
            (joiner.seen_at, joiner.hold) =
                (now, Some((if position == 0 { u64::MAX } else { position }, now + JOIN_WAIT)));
        }
        self.recompute();
    }

    /// Stops waiting for silent receivers and joiners.
    pub(super) fn expire(&mut self, now: u64, timeout: u64, report: &mut Report) {
        self.joiners.retain(|one| one.hold.is_none() || now - one.seen_at < timeout);
        for (position, until) in self.joiners.iter_mut().filter_map(|one| one.hold.as_mut()) {
            if now >= *until {
                *position = u64::MAX;
            }
        }
        self.remove(report, |one| now - one.seen_at >= timeout);
    }

    /// Stops waiting for a destination.
    pub(super) fn forget(&mut self, peer: SocketAddr, report: &mut Report) {
        self.joiners.retain(|one| one.peer != peer);
        self.remove(report, |one| one.peer == peer);
    }

    /// `retained` is the oldest position that can be retransmitted.
    pub(super) fn update(&mut self, status: Receiver, retained: u64, report: &mut Report) {
        if let Some(known) = self.all.iter_mut().find(|known| known.id == status.id) {
            // Status messages may arrive out of order.
            *known =
                Receiver { position: known.position.max(status.position), edge: known.edge.max(status.edge), ..status };
        } else {
            // Waiting cannot help a newcomer whose data is gone. It is counted once it has skipped ahead.
            let is_behind = Mutant::IgnoreLaggingJoiner.is_on() && self.pacing().all(|one| status.edge < one.position);
            if self.pacing().next().is_some() && (status.position < retained || is_behind) {
                return;
            }
            self.joiners.retain(|one| !one.is(Some(status.id), status.peer));
            if !self.is_multicast {
                // One socket has one receiver, so this is a restart.
                self.remove(report, |known| known.peer == status.peer);
            }
            if self.all.len() == self.capacity {
                let evicted = self.all.iter().min_by_key(|one| (self.paces(one), one.seen_at)).map(|one| one.id);
                report.counts.overflows += 1;
                self.remove(report, |known| Some(known.id) == evicted);
            }
            report.emit(Event::Connected { peer: status.peer });
            self.all.push(status);
        }
        self.recompute();
    }

    pub(super) fn remove(&mut self, report: &mut Report, is_gone: impl Fn(&Receiver) -> bool) {
        for gone in self.all.extract_if(.., |one| is_gone(one)) {
            report.emit(Event::Disconnected { peer: gone.peer });
        }
        self.recompute();
    }

    fn recompute(&mut self) {
        let is_tagged = matches!(self.flow_control, FlowControl::Tagged(_)) && !Mutant::CountUntagged.is_on();
        self.counted = if is_tagged { self.pacing().count() } else { self.all.len() };
        let held = self.joiners.iter().filter_map(|one| one.hold).map(|(position, _)| position);
        let nearest = self.pacing().map(|one| one.edge).min().map(|edge| held.fold(edge, u64::min));
        self.is_blocking = nearest.is_some() || self.all.is_empty();
        self.edge = nearest.or(self.all.iter().map(|one| one.edge).max()).unwrap_or(0);
    }
}

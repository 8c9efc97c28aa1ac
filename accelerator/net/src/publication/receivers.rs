//! Flow control: who is listening, and how far the sender may go.

use std::net::SocketAddr;

use super::{FlowControl, Options};
use crate::{Event, Report};

/// How far `Max` runs ahead when every receiver is behind.
const MAX_LEAD: u64 = 256 << 10;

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
    flow_control: FlowControl,
    capacity: usize,
    is_multicast: bool,
    /// Kept up to date so that an offer costs the same for any number of receivers.
    edge: u64,
    is_blocking: bool,
}

impl Receivers {
    pub(super) fn new(options: &Options) -> Self {
        let is_multicast = options.group().is_some();
        let flow_control =
            options.flow_control.unwrap_or(if is_multicast { FlowControl::Max } else { FlowControl::Min });
        Self {
            all: Vec::new(),
            flow_control,
            capacity: options.receivers_max,
            is_multicast,
            edge: 0,
            is_blocking: true,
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

    pub(super) fn update(&mut self, status: Receiver, report: &mut Report) {
        if let Some(known) = self.all.iter_mut().find(|known| known.id == status.id) {
            // Status messages may arrive out of order.
            *known =
                Receiver { position: known.position.max(status.position), edge: known.edge.max(status.edge), ..status };
        } else {
            // A newcomer that is more than a window behind would drag the group back.
            if self.pacing().map(|one| one.position).min().is_some_and(|slowest| status.edge < slowest) {
                return;
            }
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
        let nearest = self.pacing().map(|one| one.edge).min();
        self.is_blocking = nearest.is_some() || self.all.is_empty();
        self.edge = nearest.or(self.all.iter().map(|one| one.edge).max()).unwrap_or(0);
    }
}

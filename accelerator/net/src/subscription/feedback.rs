//! What an image sends back: status messages, round-trip probes and NAKs.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;
use std::ops::Range;

use relay_accel_codec::wire::aeron::control::{self, StatusMessage};
use relay_accel_codec::wire::aeron::{NakFrame, RttFrame, StatusMessageFrame};

use super::Options;
use super::congestion::{Aimd, RoundTrip};
use crate::stream::{INTERVAL, Stream};
use crate::{MILLISECOND, Outbox, SECOND};

pub(super) struct Feedback {
    stream: Stream,
    to: SocketAddr,
    receiver_id: i64,
    group_tag: Option<i64>,
    window_max: u64,
    pub(super) aimd: Option<Aimd>,
    pub(super) round_trip: RoundTrip,
    /// Position and window of the last status message.
    reported: (u64, u64),
    status_at: u64,
    /// Time and interval of the quick repeats of a status message that opened the window.
    repeat: Option<(u64, u64)>,
    probe_at: u64,
    probe_sent_at: Option<u64>,
}

impl Feedback {
    pub(super) fn new(stream: Stream, to: SocketAddr, receiver_id: i64, options: &Options) -> Self {
        let window_max = (options.window.min(options.socket_buffer) as u64).min(stream.term_length / 2);
        Self {
            stream,
            to,
            receiver_id,
            group_tag: options.group_tag,
            window_max,
            aimd: options.congestion_control.then(|| Aimd::new(stream.mtu as u64, window_max)),
            round_trip: RoundTrip::default(),
            reported: (0, 0),
            status_at: 0,
            repeat: None,
            probe_at: 0,
            probe_sent_at: None,
        }
    }

    pub(super) fn window(&self) -> u64 {
        self.aimd.as_ref().map_or(self.window_max, |aimd| aimd.window)
    }

    pub(super) fn window_max(&self) -> u64 {
        self.window_max
    }

    pub(super) fn report_now(&mut self) {
        self.status_at = 0;
    }

    /// New data shows that the sender is not waiting for a lost status message.
    #[inline]
    pub(super) fn on_data(&mut self) {
        self.repeat = None;
    }

    pub(super) fn on_echo(&mut self, now: u64, echo: &RttFrame) {
        if echo.receiver_id == self.receiver_id
            && let Some(sent_at) = self.probe_sent_at.take_if(|at| *at as i64 == echo.echo_timestamp_ns)
        {
            self.round_trip.sample(now - sent_at);
        }
    }

    /// The wait before a first NAK. In a group it is random, up to 10 ms and more often late than early (RFC 5401, for
    /// ten receivers), so that one member's NAK repairs a shared loss before the others send theirs.
    pub(super) fn nak_delay(&self, position: u64) -> u64 {
        if !self.to.ip().is_multicast() {
            return 0;
        }
        let random = BuildHasherDefault::<DefaultHasher>::default().hash_one((self.receiver_id, position));
        let (uniform, lambda) = (f64::from(random as u32) / f64::from(u32::MAX), std::f64::consts::LN_10 + 1.0);
        ((uniform * lambda.exp_m1()).ln_1p() / lambda * f64::from(10 * MILLISECOND as u32)) as u64
    }

    pub(super) fn nak(&self, gap: &Range<u64>, outbox: &mut Outbox) {
        let at = self.stream.header(gap.start, 0);
        let length = (gap.end - gap.start).min(self.stream.term_rest(gap.start)) as i32;
        let nak = NakFrame {
            flags: 0,
            session_id: at.session_id,
            stream_id: at.stream_id,
            term_id: at.term_id,
            term_offset: at.term_offset,
            length,
        };
        outbox.frame(self.to, &nak);
    }

    pub(super) fn status(&self, consumed: u64, is_leaving: bool) -> (SocketAddr, StatusMessageFrame) {
        let at = self.stream.header(consumed, 0);
        let header = StatusMessage {
            flags: if is_leaving { control::END_OF_STREAM } else { 0 },
            session_id: at.session_id,
            stream_id: at.stream_id,
            consumption_term_id: at.term_id,
            consumption_term_offset: at.term_offset,
            receiver_window: self.window() as i32,
            receiver_id: self.receiver_id,
        };
        (self.to, StatusMessageFrame { header, group_tag: self.group_tag })
    }

    /// Sends a status message and a probe if they are due; returns when the next is.
    pub(super) fn tick(&mut self, now: u64, consumed: u64, is_leaving: bool, outbox: &mut Outbox) -> u64 {
        if consumed - self.reported.0 > self.reported.1.min(self.window()) / 4 {
            self.repeat = Some((now, self.round_trip.retry()));
        }
        if let Some((_, interval)) = self.repeat.filter(|(due, _)| *due <= now) {
            self.repeat = (interval < INTERVAL).then_some((now + interval, 2 * interval));
            self.report_now();
        }
        if now >= self.status_at {
            outbox.frame(self.to, &self.status(consumed, is_leaving).1);
            (self.reported, self.status_at) = ((consumed, self.window()), now + INTERVAL);
        }
        if now >= self.probe_at {
            let probe = RttFrame {
                flags: control::REPLY,
                session_id: self.stream.session_id,
                stream_id: self.stream.id,
                echo_timestamp_ns: now as i64,
                reception_delta_ns: 0,
                receiver_id: self.receiver_id,
            };
            outbox.frame(self.to, &probe);
            let is_frequent = !self.to.ip().is_multicast() && self.probe_sent_at.is_none();
            (self.probe_sent_at, self.probe_at) = (Some(now), now + if is_frequent { INTERVAL } else { SECOND });
        }
        self.repeat.map_or(self.status_at, |(due, _)| due.min(self.status_at))
    }
}

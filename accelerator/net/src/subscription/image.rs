//! One publisher's stream as a subscription sees it.

use std::net::SocketAddr;
use std::ops::Range;

use relay_accel_codec::wire::aeron::data::{BEGIN, DataHeader, END_OF_STREAM, REVOKED};

use super::Options;
use super::assembly::{Assembled, Assembly};
use super::feedback::Feedback;
use super::gaps::{Gaps, Patience};
use crate::mutants::Mutant;
use crate::stream::{HEADER, Stored, Stream, aligned};
use crate::{Cause, Counts, Event, Outbox, Report};

/// Between `consumed` and `highest`, every byte belongs either to one stored frame or to one gap.
pub struct Image {
    pub(super) stream: Stream,
    pub(super) source: SocketAddr,
    pub(super) feedback: Feedback,
    /// `capacity` bytes and one MTU more, so that no frame has to wrap.
    ring: Vec<u8>,
    capacity: u64,
    consumed: u64,
    highest: u64,
    gaps: Gaps,
    assembly: Assembly,
    /// Where the message that is being assembled began.
    message_start: u64,
    /// Where a loss began that ends at `consumed` and has not been reported.
    skipped_from: Option<(u64, Cause)>,
    /// The last position seen, if it was beyond the ring.
    overrun: Option<u64>,
    end: Option<u64>,
    /// Until the loss is reported.
    is_revoked: bool,
    pub(super) seen_at: u64,
    has_timed_out: bool,
}

impl Image {
    /// Starts at the end of `missed`; the range is not empty when a session that timed out is joined again.
    pub(super) fn new(
        now: u64,
        stream: Stream,
        source: SocketAddr,
        feedback: Feedback,
        missed: Range<u64>,
        window: u64,
    ) -> Self {
        // Sized by the window that was asked for: a sender that waits for nobody runs past the one that is offered.
        let capacity = window.min((stream.term_length / 2).max(1 << 19)) * 3 / 2;
        Self {
            stream,
            source,
            feedback,
            ring: vec![0; capacity as usize + stream.mtu],
            capacity,
            consumed: missed.end,
            highest: missed.end,
            gaps: Gaps::default(),
            assembly: Assembly::default(),
            message_start: missed.end,
            skipped_from: (!missed.is_empty()).then_some((missed.start, Cause::Missed)),
            overrun: None,
            end: None,
            is_revoked: false,
            seen_at: now,
            has_timed_out: false,
        }
    }

    /// The publisher's session.
    pub fn session_id(&self) -> i32 {
        self.stream.session_id
    }

    /// The publisher's address.
    pub fn source(&self) -> SocketAddr {
        self.source
    }

    /// How far the stream has been read.
    pub fn position(&self) -> u64 {
        self.consumed
    }

    /// The window that is being offered.
    pub fn window(&self) -> u64 {
        self.feedback.window()
    }

    /// The smoothed round-trip time, once measured.
    pub fn round_trip(&self) -> Option<u64> {
        self.feedback.round_trip.smoothed
    }

    /// Stores a data or padding frame that takes `length` bytes of the stream. `None` if it is impossible.
    #[inline]
    pub(super) fn on_frame(
        &mut self,
        now: u64,
        header: &DataHeader,
        bytes: &[u8],
        length: usize,
        counts: &mut Counts,
    ) -> Option<()> {
        let start = self.stream.position(header.term_id, header.term_offset)?;
        let end = start + aligned(length) as u64;
        if end - start > self.stream.term_rest(start) {
            return None;
        }
        if start >= self.highest {
            if !self.advance(now, start, start + bytes.len() as u64, counts) {
                return Some(());
            }
            self.highest = end;
            self.feedback.on_data();
        } else if start + bytes.len() as u64 > self.consumed + self.capacity
            || !self.gaps.fill(start..end, now + self.feedback.round_trip.retry())
        {
            counts.duplicates += 1;
            return Some(());
        }
        self.ring[(start % self.capacity) as usize..][..bytes.len()].copy_from_slice(bytes);
        Some(())
    }

    /// Takes the sender's position from a heartbeat or a setup frame.
    ///
    /// A position below `highest` is not a sign of life: if `highest` was forged, the image times out and starts afresh.
    pub(super) fn on_position(&mut self, now: u64, position: u64, flags: u8, counts: &mut Counts) {
        // Padding takes the sender to the end of a term, however small the window is.
        let padding = if position.is_multiple_of(self.stream.term_length) { self.stream.term_length / 4 } else { 0 };
        if position >= self.highest
            && self.advance(now, position, position.saturating_sub(padding), counts)
            && flags & END_OF_STREAM != 0
        {
            if flags & REVOKED != 0 {
                self.is_revoked |= self.end.is_none();
                self.gaps.give_up_all();
            }
            self.end = Some(position);
            self.feedback.report_now();
        }
    }

    /// Moves `highest` to `position`, provided that the ring reaches `needed`.
    #[inline]
    fn advance(&mut self, now: u64, position: u64, needed: u64, counts: &mut Counts) -> bool {
        if needed > self.consumed + self.capacity {
            // The sender does not wait for us. One stray frame must not move the stream, so a second has to agree.
            if self.overrun.replace(position).is_none_or(|last| last.abs_diff(position) > self.capacity) {
                counts.overflows += 1;
                return false;
            }
            self.skipped_from.get_or_insert((self.consumed, Cause::Missed));
            (self.consumed, self.gaps) = (position, Gaps::default());
        } else if position > self.highest {
            if self.gaps.is_full() {
                counts.overflows += 1;
                self.seen_at = now;
                return false;
            }
            self.gaps.add(self.highest..position, now + self.feedback.nak_delay(position));
            if let Some(aimd) = &mut self.feedback.aimd {
                aimd.on_gap(position);
            }
        }
        (self.highest, self.overrun, self.seen_at) = (position, None, now);
        true
    }

    pub(super) fn is_ready(&self) -> bool {
        self.consumed < self.gaps.first().unwrap_or(self.highest) || self.gaps.has_lost() || self.skipped_from.is_some()
    }

    /// Whether the publisher has closed and nothing more needs to be requested.
    pub(super) fn has_ended(&self) -> bool {
        self.end == Some(self.highest) && !self.gaps.has_open()
    }

    pub(super) fn is_finished(&self) -> bool {
        (self.has_ended() || self.has_timed_out) && !self.is_ready()
    }

    /// Delivers up to `limit` messages. A gap is passed only at the start, so its loss precedes the messages of the call.
    #[inline]
    pub(super) fn poll(
        &mut self,
        limit: usize,
        length_max: usize,
        report: &mut Report,
        deliver: &mut impl FnMut(i32, &[u8]),
    ) -> usize {
        let session_id = self.stream.session_id;
        while let Some(lost) = self.gaps.take_lost_at(self.consumed) {
            self.skipped_from.get_or_insert((lost.start, Cause::Missed));
            self.consumed = lost.end;
        }
        if let Some((start, cause)) = self.skipped_from.take() {
            self.assembly.reset();
            report.counts.losses += 1;
            report.last_cause = cause;
            report.emit(Event::Lost { session_id, start, end: self.consumed, cause });
        }
        let (start, end, mut count) = (self.consumed, self.gaps.first().unwrap_or(self.highest), 0);
        while self.consumed < end && count < limit {
            let bytes = &self.ring[(self.consumed % self.capacity) as usize..];
            let (frame, position) = (Stored::at(bytes), self.consumed);
            self.consumed += aligned(frame.length) as u64;
            if frame.is_padding {
                continue;
            }
            match self.assembly.push(frame.flags, &bytes[HEADER..frame.length], length_max) {
                Assembled::Message(message) => {
                    count += 1;
                    deliver(session_id, message);
                }
                Assembled::Incomplete if frame.flags & BEGIN != 0 => self.message_start = position,
                Assembled::Incomplete => {}
                Assembled::TooLong(length) => {
                    let start = if frame.flags & BEGIN == 0 { self.message_start } else { position };
                    self.skipped_from = Some((start, Cause::TooLong(length)));
                    break;
                }
            }
        }
        if let Some(aimd) = &mut self.feedback.aimd {
            aimd.on_consumed(self.consumed - start);
        }
        count
    }

    /// Once everything is read, a stream that stopped short leaves a last loss to report.
    pub(super) fn note_short_end(&mut self) {
        if self.is_finished() && (self.is_revoked || self.assembly.is_open) && !Mutant::EndSilently.is_on() {
            let start = if self.assembly.is_open { self.message_start } else { self.consumed };
            let cause = if std::mem::take(&mut self.is_revoked) { Cause::Revoked } else { Cause::Truncated };
            self.skipped_from = Some((start, cause));
        }
    }

    pub(super) fn tick(&mut self, now: u64, options: &Options, outbox: &mut Outbox, counts: &mut Counts) -> u64 {
        let silence = now - self.seen_at;
        self.has_timed_out = silence >= options.image_timeout;
        if self.has_timed_out {
            // What has arrived stays readable.
            self.gaps.give_up_all();
            return u64::MAX;
        }
        if let Some(aimd) = &mut self.feedback.aimd
            && self.gaps.has_open()
            && silence > self.feedback.round_trip.timeout()
        {
            aimd.on_timeout();
        }
        // Padding takes even a sender that waits for us past the window, to the end of a term.
        let is_padded = self.highest.is_multiple_of(self.stream.term_length);
        let patience = Patience {
            naks_max: options.naks_max,
            outrun_before: if is_padded { 0 } else { self.highest.saturating_sub(self.feedback.window_max()) },
            timeout: options.image_timeout,
        };
        let nak_at = self.gaps.request(now, self.feedback.round_trip.retry(), self.seen_at, patience, |gap| {
            counts.naks_sent += 1;
            self.feedback.nak(gap, outbox);
        });
        nak_at.min(self.feedback.tick(now, self.consumed, self.has_ended(), outbox))
    }
}

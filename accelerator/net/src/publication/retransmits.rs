//! Answers NAKs, within limits that keep a small request from buying a flood.

use std::net::SocketAddr;
use std::ops::Range;

use super::log::Log;
use crate::{Counts, MILLISECOND, Outbox};

const RANGES_MAX: usize = 64;
const DATAGRAMS_PER_NAK: u32 = 256;
const DATAGRAMS_PER_PERIOD: u32 = 1024;
const PERIOD: u64 = 10 * MILLISECOND;
/// NAKs for a range that was just sent are ignored for this long: other receivers report the same loss.
const HOLD_OFF: u64 = MILLISECOND / 2;

struct Request {
    range: Range<u64>,
    next: u64,
    allowance: u32,
    hold_off: u64,
    quiet_until: u64,
}

#[derive(Default)]
pub(super) struct Retransmits {
    requests: Vec<Request>,
    period: u64,
    spent: u32,
}

impl Retransmits {
    pub(super) fn request(&mut self, now: u64, range: Range<u64>, counts: &mut Counts) {
        let mut hold_off = HOLD_OFF;
        if let Some(index) = self.requests.iter().position(|known| known.range.contains(&range.start)) {
            if self.requests[index].allowance > 0 || now < self.requests[index].quiet_until {
                return;
            }
            hold_off = (2 * self.requests.remove(index).hold_off).min(PERIOD);
        } else if self.requests.len() == RANGES_MAX {
            let Some(served) = self.requests.iter().position(|known| known.allowance == 0) else {
                counts.overflows += 1;
                return;
            };
            self.requests.remove(served);
        }
        self.requests.push(Request {
            next: range.start,
            range,
            allowance: DATAGRAMS_PER_NAK,
            hold_off,
            quiet_until: 0,
        });
    }

    /// Sends what the budget allows; returns when to continue.
    pub(super) fn send(
        &mut self,
        now: u64,
        log: &Log,
        to: SocketAddr,
        outbox: &mut Outbox,
        counts: &mut Counts,
    ) -> u64 {
        if now / PERIOD != self.period {
            (self.period, self.spent) = (now / PERIOD, 0);
        }
        for request in self.requests.iter_mut().filter(|request| request.allowance > 0) {
            while request.allowance > 0
                && log.has_frame_at(request.next)
                && let Some((datagram, end)) = log.datagram(request.next..request.range.end)
            {
                if self.spent == DATAGRAMS_PER_PERIOD {
                    return (self.period + 1) * PERIOD;
                }
                outbox.push(to, datagram);
                request.next = end;
                request.allowance -= 1;
                self.spent += 1;
                counts.retransmits += 1;
            }
            // A single receiver repeats its first NAK as soon as it knows that the answer was lost.
            let hold_off = if request.hold_off == HOLD_OFF && !to.ip().is_multicast() { 1 } else { request.hold_off };
            (request.range.end, request.allowance, request.quiet_until) = (request.next, 0, now + hold_off);
        }
        u64::MAX
    }
}

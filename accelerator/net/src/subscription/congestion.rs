//! Round-trip estimation (RFC 6298) and AIMD. They shape the window that a receiver offers, so any sender obeys them.

use crate::{MILLISECOND, SECOND};

const SEGMENT: u64 = 1460;
const CLOCK_GRANULARITY: u64 = 1000;

#[derive(Default)]
pub(super) struct RoundTrip {
    pub(super) smoothed: Option<u64>,
    variation: u64,
}

impl RoundTrip {
    pub(super) fn sample(&mut self, time: u64) {
        self.variation = self.smoothed.map_or(time / 2, |old| (3 * self.variation + old.abs_diff(time)) / 4);
        self.smoothed = Some(self.smoothed.map_or(time, |old| (7 * old + time) / 8));
    }

    pub(super) fn timeout(&self) -> u64 {
        self.smoothed
            .map_or(SECOND, |time| (time + CLOCK_GRANULARITY.max(4 * self.variation)).clamp(MILLISECOND, 60 * SECOND))
    }

    /// How long to wait for an answer before asking again. Capped, because a paused peer gives a huge sample.
    pub(super) fn retry(&self) -> u64 {
        (self.smoothed.unwrap_or(0) * 3 / 2).clamp(MILLISECOND, 250 * MILLISECOND)
    }
}

pub(super) struct Aimd {
    pub(super) window: u64,
    threshold: u64,
    min: u64,
    max: u64,
    credit: u64,
    /// Gaps before this position belong to a loss that has already halved the window.
    recovery: u64,
}

impl Aimd {
    pub(super) fn new(mtu: u64, window_max: u64) -> Self {
        let max = window_max.min(16 << 20);
        let min = (2 * mtu).max(4096).min(max);
        Self { window: (64 << 10).clamp(min, max), threshold: 1 << 20, min, max, credit: 0, recovery: 0 }
    }

    /// Each segment consumed counts as one acknowledgement.
    pub(super) fn on_consumed(&mut self, bytes: u64) {
        self.credit += bytes.min(self.window);
        while self.credit >= SEGMENT {
            self.credit -= SEGMENT;
            let growth = if self.window < self.threshold { SEGMENT } else { (SEGMENT * SEGMENT / self.window).max(1) };
            self.window = (self.window + growth).min(self.max);
        }
    }

    pub(super) fn on_gap(&mut self, position: u64) {
        if position >= self.recovery {
            self.recovery = position + self.window;
            self.threshold = (self.window / 2).max(self.min);
            self.window = self.threshold;
        }
    }

    pub(super) fn on_timeout(&mut self) {
        self.window = self.min;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variation_is_updated_before_the_mean() {
        let mut trip = RoundTrip::default();
        assert_eq!(trip.timeout(), SECOND);
        trip.sample(80 * MILLISECOND);
        assert_eq!(trip.timeout(), 240 * MILLISECOND);
        trip.sample(160 * MILLISECOND);
        assert_eq!((trip.smoothed, trip.timeout()), (Some(90 * MILLISECOND), 290 * MILLISECOND));
        (0..500).for_each(|_| trip.sample(1));
        assert_eq!(trip.timeout(), MILLISECOND);
        trip.sample(1000 * SECOND);
        assert_eq!(trip.timeout(), 60 * SECOND);
    }

    #[test]
    fn the_window_grows_halves_once_for_each_loss_and_collapses_on_timeout() {
        let mut aimd = Aimd::new(1472, 4 << 20);
        aimd.on_consumed(2 * SEGMENT);
        assert_eq!(aimd.window, 68_456);
        aimd.on_gap(3000);
        aimd.on_gap(9000);
        assert_eq!(aimd.window, 34_228);
        aimd.on_consumed(SEGMENT);
        assert_eq!(aimd.window, 34_228 + 62);
        aimd.on_timeout();
        assert_eq!(aimd.window, 4096);
    }
}

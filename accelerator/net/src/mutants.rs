//! Bugs that the simulation must notice. Tests switch each one on; without the `mutants` feature they are compiled out.

/// A bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A gap is given up after some NAKs, although its retransmission only waits in a queue.
    GiveUpQueuedGap,
    /// The sender runs on while its SETUP travels to a late joiner.
    OutrunJoiner,
    /// A joiner that is more than a window behind does not count for flow control.
    IgnoreLaggingJoiner,
    /// Receivers without the tag connect a tagged publication.
    CountUntagged,
    /// A stream that stops inside a message, or is revoked, ends without a loss.
    EndSilently,
    /// A `SafeDealer` forgets delivered messages by the clock, although their sender was paused.
    ForgetDeliveredByClock,
    /// Acknowledged frames of an incomplete message expire while their sender is paused.
    ExpireAcknowledgedFrames,
    /// Messages that can never be completed keep new ones out.
    KeepIncomplete,
}

#[cfg(feature = "mutants")]
thread_local! {
    static ACTIVE: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

impl Mutant {
    #[inline]
    #[cfg_attr(not(feature = "mutants"), allow(clippy::unused_self))]
    pub(crate) fn is_on(self) -> bool {
        cfg_select! {
            feature = "mutants" => ACTIVE.get() == Some(self),
            _ => false,
        }
    }

    /// Whether a test panics while this bug is switched on.
    #[cfg(feature = "mutants")]
    pub fn fails(self, test: fn()) -> bool {
        ACTIVE.set(Some(self));
        let has_failed = std::panic::catch_unwind(test).is_err();
        ACTIVE.set(None);
        has_failed
    }
}

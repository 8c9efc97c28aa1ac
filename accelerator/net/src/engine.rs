//! What a driver needs from a protocol.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;

use crate::{Outbox, Report};

/// In nanoseconds.
pub const MILLISECOND: u64 = 1_000_000;
/// In nanoseconds.
pub const SECOND: u64 = 1000 * MILLISECOND;

/// A protocol without I/O.
pub trait Engine {
    /// Datagrams to read between two ticks, so that a flood cannot starve the timers.
    const RECEIVE_BURST: usize = 64;

    /// Takes a datagram, which may hold anything. Replies leave at the next tick.
    fn receive(&mut self, now: u64, from: SocketAddr, datagram: &[u8]);

    /// Writes what is due. Returns when to tick again, unless another method is called first.
    fn tick(&mut self, now: u64, outbox: &mut Outbox) -> u64;

    /// Counts and events.
    fn report(&mut self) -> &mut Report;
}

/// Why a message was not accepted. No part of it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The window or the queue is full: try again.
    BackPressured,
    /// It can never be sent.
    TooLong,
    /// This end does not send, or not any more.
    Closed,
    /// Nobody is listening.
    NotConnected,
}

/// Checks one option.
pub(crate) fn require(holds: bool, name: &str, expected: &str, actual: impl Display) -> io::Result<()> {
    if holds {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{name}: expected {expected}, got {actual}")))
}

//! Reliable UDP on Aeron's wire protocol without a media driver, and nbmq's datagram sockets.
//!
//! [`publication`], [`subscription`] and [`nbmq`] are [`Engine`]s: state with no socket, clock or thread. [`driver`]
//! runs one on a real socket, and the tests run them on a simulated network. Times are nanoseconds on any monotonic
//! clock; positions are bytes since the start of a stream. Rules: `proto/spec/0020-reliable-udp.md`.

pub mod driver;
mod engine;
pub mod mutants;
pub mod nbmq;
mod outbox;
pub mod publication;
mod report;
mod stream;
pub mod subscription;

pub use engine::{Engine, MILLISECOND, Refusal, SECOND};
pub use outbox::Outbox;
pub use report::{Cause, Counts, Event, Report};

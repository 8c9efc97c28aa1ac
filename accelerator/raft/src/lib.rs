//! Raft consensus.
//!
//! | module | what it is |
//! |---|---|
//! | [`engine`] | the protocol, without I/O or a clock |
//! | [`store`] | write-ahead log, vote and snapshots |
//! | [`node`] | an engine with a real disk, TCP and threads |
//! | [`sequencer`] | a total order over several streams |
//!
//! Formats: `proto/spec/0021-raft.md`. Times are nanoseconds.

#![allow(clippy::missing_errors_doc, reason = "the variants of `Error` and `Refusal` describe the cases")]

mod bytes;
pub mod engine;
mod error;
mod members;
mod message;
pub mod mutants;
pub mod node;
pub mod sequencer;
pub mod store;
mod types;

pub use error::{Error, Refusal};
pub use members::{Member, Members};
pub use message::{Body, Message};
pub use types::{COMMAND_BYTES_MAX, Entry, NodeId, Position, Snapshot, Vote};

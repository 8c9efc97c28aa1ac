//! Responses, and replies that have to wait.

use std::sync::Arc;
use std::task::{Poll, Waker};

use crate::wire::Writer;
use crate::{Buffer, Pool};

/// The parts of a response frame, with its length prefix. Empty if the request has no response.
pub type Response = Vec<Buffer>;

/// What a waiting reply is polled with.
pub struct Turn<'a> {
    /// To be woken when the reply may be ready.
    pub waker: &'a Waker,
    /// For fetched records.
    pub pool: &'a Arc<Pool>,
    /// On the monotonic clock.
    pub now_ms: i64,
    /// Whether another kind of request waits behind this one, which ends a long poll.
    pub is_hurried: bool,
    /// Lowered by a reply that must be polled again by some time.
    pub deadline_ms: i64,
}

/// Polled until it is ready. `None` closes the connection.
pub type Pending = Box<dyn FnMut(&mut Turn<'_>) -> Poll<Option<Response>> + Send>;

/// The outcome of a request.
pub enum Reply {
    /// Can be sent.
    Ready(Response),
    /// Waits for a sync, for records or for other members.
    Pending(Pending),
}

pub(super) fn begin(correlation_id: i32) -> Writer {
    let mut writer = Writer { bytes: Vec::with_capacity(256), is_flexible: false };
    writer.i32(0).i32(correlation_id);
    writer
}

impl Writer {
    /// Takes what has been written, as one part of a response.
    pub(super) fn take_part(&mut self) -> Buffer {
        std::mem::take(&mut self.bytes).into()
    }

    pub(super) fn finish(&mut self, mut parts: Response) -> Option<Response> {
        if self.has_overflowed() {
            return None;
        }
        parts.push(self.tags().take_part());
        let length = parts.iter().map(|part| part.len()).sum::<usize>() as u32 - 4;
        parts[0][..4].copy_from_slice(&length.to_be_bytes());
        Some(parts)
    }

    pub(super) fn reply(&mut self) -> Option<Reply> {
        self.finish(Vec::new()).map(Reply::Ready)
    }

    /// Replies once `write` has written the rest, which it signals by returning the writer.
    pub(super) fn reply_when(
        &mut self,
        mut write: impl for<'w> FnMut(&'w mut Self, &mut Turn<'_>) -> Option<&'w mut Self> + Send + 'static,
    ) -> Reply {
        let mut writer = std::mem::take(self);
        Reply::Pending(Box::new(move |turn| {
            write(&mut writer, turn).map_or(Poll::Pending, |writer| writer.finish(Vec::new()).into())
        }))
    }
}

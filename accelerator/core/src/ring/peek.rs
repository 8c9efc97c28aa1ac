//! Reading frames without consuming them.

use std::ops::Range;

use super::batch::FrameBatch;
use super::frame::{Header, frame_length};
use super::geometry::Geometry;
use super::outcome::Stop;
use crate::memory::Region;
use crate::memory::words::{WORD, append};
use crate::sync::Ordering;

/// Copies the messages between two positions into `batch` until it holds `limit`.
pub(super) fn peek(
    buffer: &Region,
    geometry: impl Geometry,
    mut unread: Range<u64>,
    limit: usize,
    batch: &mut FrameBatch,
) -> Stop {
    while batch.len() < limit {
        if unread.is_empty() {
            return Stop::Empty;
        }
        let room = geometry.contiguous(unread.start).min((unread.end - unread.start) as usize);
        let words = &buffer.words()[geometry.index(unread.start) / WORD..];
        unread.start += match Header::parse(words[0].load(Ordering::Acquire), room, geometry.payload_length_max()) {
            Header::Data { type_id, payload_length } => {
                batch.push(type_id, |bytes| append(bytes, &words[1..=payload_length.div_ceil(WORD)], payload_length));
                frame_length(payload_length) as u64
            }
            Header::Padding { length } => length as u64,
            Header::Empty | Header::InProgress { .. } => return Stop::InProgress,
            Header::Invalid => return Stop::Corrupt,
        };
    }
    Stop::Limit
}

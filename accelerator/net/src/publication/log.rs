//! The send buffer: frames as they travel, at their position in the stream.

use std::ops::Range;

use relay_accel_codec::wire::Flyweight;
use relay_accel_codec::wire::aeron::data::{BEGIN, END};
use relay_accel_codec::wire::aeron::{DataFrame, Frame, PadFrame};

use crate::stream::{HEADER, Stored, Stream, aligned};

/// The newest two terms. A window is at most half a term, so unacknowledged data is never overwritten.
pub(super) struct Log {
    stream: Stream,
    bytes: Vec<u8>,
    pub(super) tail: u64,
}

impl Log {
    pub(super) fn new(stream: Stream) -> Self {
        Self { stream, bytes: vec![0; 2 * stream.term_length as usize], tail: 0 }
    }

    #[inline]
    fn index(&self, position: u64) -> usize {
        position as usize & (self.bytes.len() - 1)
    }

    /// Appends a message, in fragments if necessary, all within one term.
    #[inline]
    pub(super) fn append(&mut self, message: &[u8]) {
        let fragment = self.stream.mtu - HEADER;
        let count = if message.len() <= fragment { 1 } else { message.len().div_ceil(fragment) };
        let rest = self.stream.term_rest(self.tail);
        if aligned(message.len() + count * HEADER) as u64 > rest {
            let header = self.stream.header(self.tail, BEGIN | END);
            self.write(&PadFrame { header, frame_length: rest as i32 }, rest as usize);
        }
        for number in 0..count {
            let flags = if number == 0 { BEGIN } else { 0 } | if number + 1 == count { END } else { 0 };
            let payload = &message[number * fragment..message.len().min((number + 1) * fragment)];
            let frame = DataFrame { header: self.stream.header(self.tail, flags), payload: Some(payload) };
            self.write(&frame, aligned(HEADER + payload.len()));
        }
    }

    #[inline]
    fn write<'a>(&mut self, frame: &impl Flyweight<'a>, length: usize) {
        let index = self.index(self.tail);
        let room = &mut self.bytes[index..index + length];
        // The alignment bytes travel too, and must not carry parts of older messages.
        room[length - HEADER..].fill(0);
        frame.encode(room).expect("the frame fits its term");
        self.tail += length as u64;
    }

    /// Whether a frame that is still in the log starts here. A NAK may name any position.
    pub(super) fn has_frame_at(&self, position: u64) -> bool {
        let (Ok(Frame::Data(DataFrame { header, .. }) | Frame::Pad(PadFrame { header, .. })), true) =
            (Frame::decode(&self.bytes[self.index(position)..]), position + self.bytes.len() as u64 >= self.tail)
        else {
            return false;
        };
        header == self.stream.header(position, header.flags)
    }

    /// As many frames from the start of `range` as fit it and one datagram, and the position after them.
    pub(super) fn datagram(&self, range: Range<u64>) -> Option<(&[u8], u64)> {
        let room = range.end.saturating_sub(range.start).min(self.stream.term_rest(range.start));
        let bytes = &self.bytes[self.index(range.start)..][..self.stream.mtu.min(room as usize)];
        let mut length = 0;
        while length + HEADER <= bytes.len() {
            let frame = Stored::at(&bytes[length..]);
            let end = length + aligned(frame.length.max(HEADER));
            if frame.is_padding {
                return Some((&bytes[..length + HEADER], range.start + end as u64));
            }
            if end > bytes.len() {
                break;
            }
            length = end;
        }
        (length > 0).then(|| (&bytes[..length], range.start + length as u64))
    }
}

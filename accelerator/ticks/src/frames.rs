//! The common WebSocket frame from a server (RFC 6455, 5.2): a whole text or binary message, without an extension.

const WHOLE_TEXT: u8 = 0x81;
const WHOLE_BINARY: u8 = 0x82;
const LENGTH_OF_2_BYTES: u8 = 126;
const LENGTH_OF_8_BYTES: u8 = 127;

/// What some bytes of a connection begin with.
#[derive(Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// A message, and the bytes after it.
    Whole(&'a [u8], &'a [u8]),
    /// Too few bytes to tell, or for the whole message.
    Partial,
    /// Any other frame, a larger one, or a breach of the protocol.
    Other,
}

/// Reads the frame at the start of `bytes`.
pub fn next_frame(bytes: &[u8], size_max: usize) -> Frame<'_> {
    let [first, short, rest @ ..] = bytes else { return Frame::Partial };
    if !matches!(*first, WHOLE_TEXT | WHOLE_BINARY) || *short >= LENGTH_OF_8_BYTES {
        return Frame::Other;
    }
    let (size, rest) = match (*short, rest) {
        (LENGTH_OF_2_BYTES, [high, low, rest @ ..]) => (usize::from(u16::from_be_bytes([*high, *low])), rest),
        (LENGTH_OF_2_BYTES, _) => return Frame::Partial,
        (size, _) => (usize::from(size), rest),
    };
    if size > size_max {
        return Frame::Other;
    }
    rest.split_at_checked(size).map_or(Frame::Partial, |(message, rest)| Frame::Whole(message, rest))
}

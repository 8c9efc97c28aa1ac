//! What both ends of an Aeron stream agree on.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use relay_accel_codec::wire::aeron::data::DataHeader;
use relay_accel_codec::wire::aeron::{FRAME_ALIGNMENT, FrameType, SetupFrame, TermPositions};

use crate::MILLISECOND;
use crate::engine::require;

pub(crate) const HEADER: usize = DataHeader::LENGTH;
/// Between setup frames, heartbeats and status messages.
pub(crate) const INTERVAL: u64 = 100 * MILLISECOND;

/// The constants of one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stream {
    pub(crate) session_id: i32,
    pub(crate) id: i32,
    pub(crate) initial_term_id: i32,
    pub(crate) term_length: u64,
    pub(crate) mtu: usize,
    pub(crate) terms: TermPositions,
}

impl Stream {
    pub(crate) fn of(setup: &SetupFrame) -> Self {
        let SetupFrame { session_id, stream_id: id, initial_term_id, term_length, mtu, .. } = *setup;
        let terms = TermPositions::new(initial_term_id, term_length).expect("the term length was checked");
        Self { session_id, id, initial_term_id, term_length: term_length as u64, mtu: mtu as usize, terms }
    }

    /// `None` where no frame can start or end.
    #[inline]
    pub(crate) fn position(&self, term_id: i32, offset: i32) -> Option<u64> {
        let is_valid = term_id.wrapping_sub(self.initial_term_id) >= 0
            && offset as u64 <= self.term_length
            && (offset as usize).is_multiple_of(FRAME_ALIGNMENT);
        is_valid.then(|| self.terms.position(term_id, offset) as u64)
    }

    /// Bytes from a position to the end of its term.
    #[inline]
    pub(crate) fn term_rest(&self, position: u64) -> u64 {
        self.term_length - (position & (self.term_length - 1))
    }

    #[inline]
    pub(crate) fn header(&self, position: u64, flags: u8) -> DataHeader {
        let (term_id, term_offset) = self.terms.term_at(position as i64);
        DataHeader { flags, term_offset, session_id: self.session_id, stream_id: self.id, term_id, reserved_value: 0 }
    }
}

/// The start of a frame in one of our own buffers, which was validated when it was stored.
pub(crate) struct Stored {
    pub(crate) length: usize,
    pub(crate) flags: u8,
    pub(crate) is_padding: bool,
}

impl Stored {
    #[inline]
    pub(crate) fn at(bytes: &[u8]) -> Self {
        let [a, b, c, d, _, flags, kind] = *bytes.first_chunk().expect("a frame header");
        Self { length: u32::from_le_bytes([a, b, c, d]) as usize, flags, is_padding: kind == FrameType::Pad as u8 }
    }
}

#[inline]
pub(crate) fn aligned(length: usize) -> usize {
    length.next_multiple_of(FRAME_ALIGNMENT)
}

/// Where the receivers of a multicast group send status messages and NAKs: the next address.
pub(crate) fn control_group(data: SocketAddr) -> io::Result<SocketAddr> {
    let bits = match data.ip() {
        IpAddr::V4(ip) => ip.to_bits(),
        IpAddr::V6(_) => 0,
    };
    let expected = "an IPv4 address with an odd last byte, and a port, such as 239.10.0.1:40123";
    require(bits % 2 == 1 && data.port() != 0, "multicast group", expected, data)?;
    Ok((Ipv4Addr::from_bits(bits & !0xFF | bits.wrapping_add(1) & 0xFF), data.port()).into())
}

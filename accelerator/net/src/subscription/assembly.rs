//! Joins fragments, which come in order, into messages.

use relay_accel_codec::wire::aeron::data::{BEGIN, END};

pub(super) enum Assembled<'a> {
    Message(&'a [u8]),
    Incomplete,
    TooLong,
}

#[derive(Default)]
pub(super) struct Assembly {
    bytes: Vec<u8>,
    pub(super) is_open: bool,
}

impl Assembly {
    /// Drops the message in progress. Fragments are skipped until another begins, as they are after joining.
    pub(super) fn reset(&mut self) {
        self.is_open = false;
    }

    #[inline]
    pub(super) fn push<'a>(&'a mut self, flags: u8, fragment: &'a [u8], length_max: usize) -> Assembled<'a> {
        if flags & BEGIN != 0 {
            self.bytes.clear();
        } else if !self.is_open {
            return Assembled::Incomplete;
        }
        let length = self.bytes.len() + fragment.len();
        self.is_open = flags & END == 0 && length <= length_max;
        if length > length_max {
            return Assembled::TooLong;
        }
        if flags & (BEGIN | END) == BEGIN | END {
            return Assembled::Message(fragment);
        }
        if length > self.bytes.capacity() {
            self.bytes.reserve_exact((2 * length).min(length_max) - self.bytes.len());
        }
        self.bytes.extend_from_slice(fragment);
        if self.is_open { Assembled::Incomplete } else { Assembled::Message(&self.bytes) }
    }
}

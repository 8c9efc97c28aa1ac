//! Datagrams on their way from an engine to a socket.

use std::net::SocketAddr;
use std::ops::Range;

use relay_accel_codec::wire::Flyweight;

/// Datagrams end to end in one buffer, which is the form that segmentation offload needs.
#[derive(Debug, Default)]
pub struct Outbox {
    pub(crate) bytes: Vec<u8>,
    pub(crate) entries: Vec<(SocketAddr, Range<usize>)>,
}

impl Outbox {
    /// Adds a datagram.
    pub fn push(&mut self, to: SocketAddr, datagram: &[u8]) {
        self.entries.push((to, self.bytes.len()..self.bytes.len() + datagram.len()));
        self.bytes.extend_from_slice(datagram);
    }

    /// Adds a datagram of one frame and returns its bytes.
    pub(crate) fn frame<'a>(&mut self, to: SocketAddr, frame: &impl Flyweight<'a>) -> &[u8] {
        let start = self.bytes.len();
        self.bytes.resize(start + frame.encoded_length(), 0);
        frame.encode(&mut self.bytes[start..]).expect("engines build valid frames");
        self.entries.push((to, start..self.bytes.len()));
        &self.bytes[start..]
    }

    /// Addresses some entries to another destination too, without copying their bytes.
    pub(crate) fn repeat(&mut self, entries: Range<usize>, to: SocketAddr) {
        for index in entries {
            self.entries.push((to, self.entries[index].1.clone()));
        }
    }

    /// Destination and bytes of each datagram.
    pub fn iter(&self) -> impl Iterator<Item = (SocketAddr, &[u8])> {
        self.entries.iter().map(|(to, range)| (*to, &self.bytes[range.clone()]))
    }

    /// Forgets the datagrams and keeps the memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.entries.clear();
    }
}

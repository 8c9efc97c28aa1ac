//! Reusable buffers in power-of-two size classes, with a bound on the bytes in use.

use std::ops::{Deref, DerefMut, Range};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use crate::lock;

const CLASS_BYTES_MIN: usize = 256;
const IDLE_BYTES_MAX: usize = 32 << 20;

/// A buffer pool. Each shard has its own, so that buffers stay on the shard's NUMA node.
pub struct Pool {
    limit: usize,
    used: AtomicUsize,
    idle: Mutex<Idle>,
}

#[derive(Default)]
struct Idle {
    classes: [Vec<Vec<u8>>; 32],
    bytes: usize,
}

fn class_bytes(length: usize) -> usize {
    length.max(CLASS_BYTES_MIN).next_power_of_two()
}

impl Pool {
    /// A pool that has room for `limit` bytes.
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicUsize::new(0), idle: Mutex::default() })
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// Callers wait for room before they take a large buffer. The last buffer may cross the limit, so a request of
    /// any permitted size gets its turn.
    pub(crate) fn has_room(&self) -> bool {
        self.used() < self.limit
    }

    /// A buffer with arbitrary content.
    pub(crate) fn take(self: &Arc<Self>, length: usize) -> Buffer {
        let (size, mut idle) = (class_bytes(length), lock(&self.idle));
        let reused = idle.classes[size.ilog2() as usize].pop().inspect(|_| idle.bytes -= size);
        self.used.fetch_add(size, Relaxed);
        Buffer { bytes: reused.unwrap_or_else(|| vec![0; size]), range: 0..length, pool: Some(self.clone()) }
    }

    /// Frees the idle buffers.
    pub(crate) fn trim(&self) {
        *lock(&self.idle) = Idle::default();
    }
}

/// Bytes that return to their pool when dropped.
#[derive(Default)]
pub struct Buffer {
    bytes: Vec<u8>,
    range: Range<usize>,
    pool: Option<Arc<Pool>>,
}

impl Buffer {
    pub(crate) fn narrow(&mut self, range: Range<usize>) {
        assert!(range.end <= self.len());
        self.range = self.range.start + range.start..self.range.start + range.end;
    }
}

impl From<Vec<u8>> for Buffer {
    fn from(bytes: Vec<u8>) -> Self {
        Self { range: 0..bytes.len(), bytes, pool: None }
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[self.range.clone()]
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[self.range.clone()]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let Some(pool) = &self.pool else { return };
        let (size, mut idle) = (self.bytes.len(), lock(&pool.idle));
        pool.used.fetch_sub(size, Relaxed);
        if idle.bytes + size <= IDLE_BYTES_MAX.min(pool.limit) {
            idle.bytes += size;
            idle.classes[size.ilog2() as usize].push(std::mem::take(&mut self.bytes));
        }
    }
}

//! Who to wake when something changes: connections of a shard, or threads.

use std::sync::Arc;
use std::task::{Wake, Waker};
use std::thread::{self, Thread};

const WAITERS_MAX: usize = 16_384;

#[derive(Default)]
pub(crate) struct Waiters(Vec<Waker>);

impl Waiters {
    pub(crate) fn add(&mut self, waker: &Waker) {
        if self.0.iter().all(|known| known.data() != waker.data()) {
            // Closed connections leave their wakers behind. The live ones register again when woken.
            if self.0.len() >= WAITERS_MAX {
                self.wake();
            }
            self.0.push(waker.clone());
        }
    }

    pub(crate) fn wake(&mut self) {
        self.0.drain(..).for_each(Waker::wake);
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// A waker that unparks the calling thread.
pub fn thread_waker() -> Waker {
    thread_local!(static WAKER: Waker = Arc::new(Unpark(thread::current())).into());
    WAKER.with(Waker::clone)
}

//! Wakes the connections of a shard. It costs a system call only while the shard sleeps.

use std::io::Result;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};
use std::task::{Wake, Waker};

use rustix::event::{EventfdFlags, eventfd};

use crate::lock;

pub(super) struct Wakeups {
    /// Watched edge-triggered, so it is never read.
    pub event: OwnedFd,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    woken: Vec<u64>,
    is_sleeping: bool,
}

impl Wakeups {
    pub(super) fn new() -> Result<Arc<Self>> {
        Ok(Arc::new(Self {
            event: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
            state: Mutex::default(),
        }))
    }

    pub(super) fn waker(self: &Arc<Self>, token: u64) -> Waker {
        Arc::new(Target(self.clone(), token)).into()
    }

    /// Whether the shard may sleep. If so, the next wakeup signals the event.
    pub(super) fn prepare_to_sleep(&self) -> bool {
        let mut state = lock(&self.state);
        state.is_sleeping = state.woken.is_empty();
        state.is_sleeping
    }

    pub(super) fn take(&self, tokens: &mut Vec<u64>) {
        let mut state = lock(&self.state);
        state.is_sleeping = false;
        tokens.append(&mut state.woken);
    }
}

struct Target(Arc<Wakeups>, u64);

impl Wake for Target {
    fn wake(self: Arc<Self>) {
        let mut state = lock(&self.0.state);
        state.woken.push(self.1);
        if std::mem::take(&mut state.is_sleeping) {
            drop(state);
            _ = rustix::io::write(&self.0.event, &1_u64.to_ne_bytes());
        }
    }
}

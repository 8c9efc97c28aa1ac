//! Threads for work that blocks. The queue is bounded by its users: one job for each partition or connection.

use std::collections::VecDeque;
use std::io::Result;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use crate::lock;

/// `None` ends a thread.
type Job = Option<Box<dyn FnOnce() + Send>>;

#[derive(Default)]
struct Queue {
    jobs: Mutex<VecDeque<Job>>,
    filled: Condvar,
}

impl Queue {
    fn push(&self, job: Job) {
        lock(&self.jobs).push_back(job);
        self.filled.notify_one();
    }

    fn pop(&self) -> Job {
        self.filled
            .wait_while(lock(&self.jobs), |jobs| jobs.is_empty())
            .unwrap_or_else(PoisonError::into_inner)
            .pop_front()?
    }
}

/// Finishes its jobs when dropped.
#[derive(Default)]
pub(super) struct Workers {
    queue: Arc<Queue>,
    threads: Vec<JoinHandle<()>>,
}

impl Workers {
    pub(super) fn start(name: &str, count: usize) -> Result<Self> {
        let mut workers = Self::default();
        for queue in std::iter::repeat_n(workers.queue.clone(), count) {
            workers.threads.push(thread::Builder::new().name(name.into()).spawn(move || {
                while let Some(job) = queue.pop() {
                    job();
                }
            })?);
        }
        Ok(workers)
    }

    pub(super) fn submit(&self, job: impl FnOnce() + Send + 'static) {
        self.queue.push(Some(Box::new(job)));
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.threads.iter().for_each(|_| self.queue.push(None));
        self.threads.drain(..).for_each(|thread| _ = thread.join());
    }
}

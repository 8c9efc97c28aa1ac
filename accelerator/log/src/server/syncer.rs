//! Group commit. Each partition has at most one sync in progress, and the next covers all that was written meanwhile.
//! Partitions are synced in parallel, while the shard goes on serving.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::Arc;
use std::task::{Poll, Waker};

use io_uring::{IoUring, opcode, types};

use super::workers::Workers;
use crate::storage::SyncTicket;
use crate::{Code, Partition, Result};

const THREADS: usize = 6;
const RING_ENTRIES: u32 = 256;

/// How a shard syncs files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoBackend {
    /// `fdatasync` on a few threads.
    Syscalls,
    /// The shard's own `io_uring`.
    IoUring,
}

enum Backend {
    Threads(Workers),
    Ring(Box<Ring>),
}

pub(super) struct Syncer {
    pub dirty: Vec<Arc<Partition>>,
    backend: Backend,
    waker: Waker,
}

impl Syncer {
    /// `event` is signalled and `waker` woken when there is something to do.
    pub(super) fn new(backend: IoBackend, event: BorrowedFd<'_>, waker: Waker) -> Result<Self> {
        let unavailable = |error| {
            Code::InvalidConfig.because(format!("io_uring is not available: {error}; use the I/O backend \"syscalls\""))
        };
        let backend = match backend {
            IoBackend::Syscalls => Backend::Threads(Workers::start("log-sync", THREADS)?),
            IoBackend::IoUring => Backend::Ring(Ring::new(event).map_err(unavailable)?.into()),
        };
        Ok(Self { dirty: Vec::new(), backend, waker })
    }

    /// Finishes the syncs that are done, and starts those that are due.
    pub(super) fn turn(&mut self) -> io::Result<()> {
        if let Backend::Ring(ring) = &mut self.backend {
            ring.reap();
        }
        self.dirty.sort_unstable_by_key(Arc::as_ptr);
        self.dirty.dedup_by_key(|partition| Arc::as_ptr(partition));
        self.dirty.retain(|partition| {
            let Poll::Ready(ticket) = partition.begin_commit(&self.waker) else { return true };
            match (ticket.map(|ticket| (partition.clone(), ticket)), &mut self.backend) {
                (Some((partition, ticket)), Backend::Threads(workers)) => {
                    workers.submit(move || partition.run_sync(ticket));
                }
                (Some(sync), Backend::Ring(ring)) => ring.queued.push_back(sync),
                (None, _) => {}
            }
            false
        });
        if let Backend::Ring(ring) = &mut self.backend { ring.submit() } else { Ok(()) }
    }
}

struct Ring {
    uring: IoUring,
    queued: std::collections::VecDeque<(Arc<Partition>, SyncTicket)>,
    /// By the address of the partition.
    running: HashMap<u64, (Arc<Partition>, SyncTicket)>,
}

impl Ring {
    fn new(event: BorrowedFd<'_>) -> io::Result<Self> {
        let uring = IoUring::new(RING_ENTRIES)?;
        uring.submitter().register_eventfd(event.as_raw_fd())?;
        Ok(Self { uring, queued: [].into(), running: HashMap::new() })
    }

    fn submit(&mut self) -> io::Result<()> {
        while self.running.len() < RING_ENTRIES as usize
            && let Some((partition, ticket)) = self.queued.pop_front()
        {
            let (key, descriptor) =
                (Arc::as_ptr(&partition) as u64, ticket.file.descriptor().map_or(-1, |file| file.as_raw_fd()));
            let entry =
                opcode::Fsync::new(types::Fd(descriptor)).flags(types::FsyncFlags::DATASYNC).build().user_data(key);
            self.running.insert(key, (partition, ticket));
            // SAFETY: the entry refers to no memory, and the ticket keeps the descriptor open until the completion.
            unsafe { self.uring.submission().push(&entry) }.map_err(io::Error::other)?;
        }
        while !self.uring.submission().is_empty() {
            self.enter(0)?;
        }
        Ok(())
    }

    fn enter(&self, completions: usize) -> io::Result<()> {
        match self.uring.submit_and_wait(completions) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => Err(error),
            _ => Ok(()),
        }
    }

    fn reap(&mut self) {
        for completion in self.uring.completion() {
            if let Some((partition, ticket)) = self.running.remove(&completion.user_data()) {
                partition.finish_sync(
                    ticket,
                    if completion.result() < 0 {
                        Err(io::Error::from_raw_os_error(-completion.result()))
                    } else {
                        Ok(())
                    },
                );
            }
        }
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        while !self.running.is_empty() && self.enter(1).is_ok() {
            self.reap();
        }
        for (_, (partition, ticket)) in self.running.drain() {
            partition.finish_sync(ticket, Err(io::Error::other("io_uring failed during a sync")));
        }
        self.queued.drain(..).for_each(|(partition, ticket)| partition.run_sync(ticket));
    }
}

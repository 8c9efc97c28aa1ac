//! A running node. Its own threads send heartbeats and write the log, so a pause of the application causes no election.
//!
//! One lock guards the engine. Whichever thread changes the engine also sends its messages; nothing blocks under the lock.

mod channel;
mod config;
mod peers;

use std::io::{Read, Write as _};
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

pub use config::Config;
use relay_accel_disk::{Disk, Folder};

use crate::engine::{Committed, Engine, Write};
use crate::store::{SEGMENT_BYTES, Store, save_snapshot};
use crate::{Error, NodeId, Snapshot};

const TICK: Duration = Duration::from_millis(5);
const CONNECT_EVERY_TICKS: u64 = 20;
const MAINTENANCE: Duration = Duration::from_secs(1);
const DISK_FULL_RETRY: Duration = Duration::from_millis(100);
const COMMITTED_BATCH: usize = 4096;

struct State {
    engine: Engine,
    peers: peers::Peers,
    write: Option<Write>,
    /// Role, term, leader and confirmed read round, as last signalled.
    signalled: (&'static str, u64, Option<NodeId>, u64),
    is_signalled: bool,
}

struct Shared {
    state: Mutex<State>,
    has_write: Condvar,
    has_news: Condvar,
    signal: UnixStream,
    hello: channel::Hello,
    secret: Vec<u8>,
    started: Instant,
}

impl Shared {
    fn now(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(|poisoned| {
            let mut state = poisoned.into_inner();
            state.engine.wedge("an internal assertion failed");
            state
        })
    }

    /// Carries out what the engine wants done.
    fn flush(self: &Arc<Self>, guard: MutexGuard<'_, State>) {
        // Nobody waits for a follower to apply, so its application is woken by the timer and not by every append.
        let is_urgent = guard.engine.leader() == Some(guard.engine.id());
        self.carry_out(guard, is_urgent);
    }

    fn carry_out(self: &Arc<Self>, mut guard: MutexGuard<'_, State>, signals_commits: bool) {
        let State { engine, peers, write, signalled, is_signalled } = &mut *guard;
        let has_write = engine.take_write().map(|next| *write = Some(next)).is_some();
        for message in engine.take_messages() {
            if let Some(member) = engine.log().members().get(message.to) {
                peers.send(self, &member.address, message);
            } else if let Some(address) = peers.address_of(message.to) {
                peers.send(self, &address, message);
            }
        }
        peers.flush();
        let current = (engine.role(), engine.term(), engine.leader(), engine.confirmed_round());
        let has_changed = std::mem::replace(signalled, current) != current;
        let has_news = (has_changed || (signals_commits && engine.has_committed())) && !*is_signalled;
        if has_news {
            *is_signalled = (&self.signal).write_all(&[1]).is_ok();
        }
        drop(guard);
        if has_write {
            self.has_write.notify_one();
        }
        if has_news {
            self.has_news.notify_all();
        }
    }

    fn run_timer(self: &Arc<Self>, listener: &TcpListener, seeds: &[String]) {
        for tick in 0_u64.. {
            let mut guard = self.lock();
            let State { engine, peers, .. } = &mut *guard;
            if engine.failure().is_some() {
                peers.close();
                return self.carry_out(guard, true);
            }
            engine.tick(self.now());
            peers.accept(self, listener);
            if tick % CONNECT_EVERY_TICKS == 0 {
                peers.drop_closed();
                // Followers connect to each other too, so that an election does not wait for handshakes.
                let members = engine
                    .log()
                    .members()
                    .nodes
                    .iter()
                    .map(|member| &member.address)
                    .filter(|address| **address != self.hello.address);
                match engine.join_request(&self.hello.address) {
                    Some(request) => {
                        members.chain(seeds).for_each(|address| peers.send(self, address, request.clone()));
                    }
                    None => members.for_each(|address| peers.connect(self, address)),
                }
            }
            self.carry_out(guard, true);
            thread::sleep(TICK);
        }
    }

    fn run_writer(self: &Arc<Self>, mut store: Store) -> Result<(), Error> {
        let mut maintained = Instant::now();
        loop {
            let is_idle = |state: &mut State| state.write.is_none() && state.engine.failure().is_none();
            let (mut state, _) = self
                .has_write
                .wait_timeout_while(self.lock(), MAINTENANCE, is_idle)
                .unwrap_or_else(PoisonError::into_inner);
            let (write, is_stopped) = (state.write.take(), state.engine.failure().is_some());
            drop(state);
            if is_stopped {
                return store.maintain();
            }
            match write.as_ref().map(|write| store.write(write)) {
                Some(Ok(())) => {
                    let mut state = self.lock();
                    state.engine.written();
                    self.flush(state);
                }
                Some(Err(error)) if error.is_disk_full() => {
                    thread::sleep(DISK_FULL_RETRY);
                    self.lock().write = write;
                }
                Some(Err(error)) => return Err(error),
                None => {}
            }
            if maintained.elapsed() >= MAINTENANCE {
                store.maintain()?;
                maintained = Instant::now();
            }
        }
    }
}

/// A member of a cluster. Dropping it stops it.
pub struct Node {
    shared: Arc<Shared>,
    disk: Arc<dyn Disk>,
    signal: UnixStream,
    threads: Vec<JoinHandle<()>>,
}

impl Node {
    /// Recovers or creates the folder and starts to serve.
    pub fn start(mut config: Config) -> Result<Self, Error> {
        config.check()?;
        config.join.retain(|address| *address != config.address);
        let disk: Arc<dyn Disk> = Arc::new(Folder::lock(&config.folder)?);
        let listen = || {
            let address = config.listen_address();
            TcpListener::bind(address).map_err(|error| Error::Argument(format!("cannot listen at {address}: {error}")))
        };
        // A new folder must not record an address that cannot be used. The port stays closed until the node can answer.
        drop(listen()?);
        let identity = config.identify(&*disk)?;
        let (store, stored) = Store::open(disk.clone(), SEGMENT_BYTES)?;
        let engine = Engine::new(identity.id, config.options, stored, 0);
        if let Some(own) = engine.log().members().get(identity.id).filter(|own| own.address != config.address) {
            let (folder, known, found) = (config.folder.display(), &own.address, &config.address);
            return Err(Error::Argument(format!(
                "{folder} is the member at {known}, not {found}; use that address, or join with an empty folder"
            )));
        }
        let (listener, (signal, sender)) = (listen()?, UnixStream::pair()?);
        listener.set_nonblocking(true)?;
        let state = State {
            engine,
            peers: peers::Peers::default(),
            write: None,
            signalled: Default::default(),
            is_signalled: false,
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            has_write: Condvar::new(),
            has_news: Condvar::new(),
            signal: sender,
            hello: channel::Hello { identity, address: config.address },
            secret: config.secret,
            started: Instant::now(),
        });
        let mut node = Self { shared, disk, signal, threads: Vec::new() };
        node.spawn("raft-timer", move |shared| shared.run_timer(&listener, &config.join))?;
        node.spawn("raft-writer", move |shared| {
            if let Err(error) = shared.run_writer(store) {
                shared.lock().engine.write_failed(&format!("writing to {} failed: {error}", config.folder.display()));
            }
        })?;
        Ok(node)
    }

    fn spawn(&mut self, name: &str, work: impl FnOnce(&Arc<Shared>) + Send + 'static) -> std::io::Result<()> {
        let shared = self.shared.clone();
        self.threads.push(thread::Builder::new().name(name.into()).spawn(move || work(&shared))?);
        Ok(())
    }

    /// The id of the cluster.
    pub fn cluster(&self) -> u64 {
        self.shared.hello.identity.cluster
    }

    /// Makes requests of the engine. Proposals of one call share a write.
    pub fn with<T>(&self, work: impl FnOnce(&mut Engine) -> T) -> T {
        let mut state = self.shared.lock();
        let result = work(&mut state.engine);
        self.shared.flush(state);
        result
    }

    /// Waits until something is committed, a read is confirmed or the leader changes; returns what must be applied.
    pub fn poll(&self, timeout: Duration) -> Vec<Committed> {
        let waited = self.shared.has_news.wait_timeout_while(self.shared.lock(), timeout, |state| !state.is_signalled);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let committed = std::iter::from_fn(|| state.engine.take_committed()).take(COMMITTED_BATCH).collect();
        if state.is_signalled && !state.engine.has_committed() {
            state.is_signalled = (&self.signal).read_exact(&mut [0]).is_err();
        }
        committed
    }

    /// Readable while `poll` would not wait.
    pub fn signal(&self) -> &impl std::os::fd::AsRawFd {
        &self.signal
    }

    /// Stores the state after the applied entry `index`, and compacts the log.
    pub fn save_snapshot(&self, index: u64, state: &[u8]) -> Result<(), Error> {
        if let Some((at, members)) = self.with(|engine| engine.snapshot_header(index)) {
            let snapshot = Snapshot::new(at, members, state)?;
            save_snapshot(&*self.disk, &snapshot)?;
            self.with(|engine| engine.compact(snapshot));
        }
        Ok(())
    }

    /// How many connections were refused, and why the last one was.
    pub fn refused(&self) -> (u64, String) {
        self.shared.lock().peers.refused.clone()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.with(|engine| engine.wedge("the node was closed"));
        self.shared.has_write.notify_one();
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

//! Connections to and from other nodes. Sending never blocks: what does not fit is lost, and the engine repeats it.

use std::collections::HashMap;
use std::io::{BufReader, Error, ErrorKind, Result, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use super::Shared;
use super::channel::{Channel, Hello};
use crate::Message;

const QUEUE_BYTES_MAX: usize = 6 << 20;
const INBOUND_MAX: usize = 64;
const RECONNECT: Duration = Duration::from_millis(50);
/// After a partition TCP may back off for minutes, so a connection that gets no answers is replaced.
const UNANSWERED: Duration = Duration::from_secs(3);

struct Outbound {
    stream: TcpStream,
    channel: Channel,
    queue: Vec<u8>,
    opened: Instant,
    /// When the first and the last message were sent since the peer was last heard.
    unanswered: Option<(Instant, Instant)>,
}

impl Outbound {
    /// False when the connection is broken.
    fn flush(&mut self) -> bool {
        while !self.queue.is_empty() {
            match self.stream.write(&self.queue) {
                Ok(count) => drop(self.queue.drain(..count)),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => break,
                Err(_) => return false,
            }
        }
        self.unanswered.is_none_or(|(first, last)| last - first < UNANSWERED)
    }
}

enum Link {
    /// With the newest message, which is sent if this attempt succeeds.
    Connecting(Option<Message>),
    Open(Outbound),
}

#[derive(Default)]
pub(super) struct Peers {
    outbound: HashMap<String, Link>,
    inbound: HashMap<SocketAddr, (Arc<TcpStream>, Option<Hello>)>,
    /// How many connections were refused, and why the last one was.
    pub(super) refused: (u64, String),
}

impl Peers {
    /// Finds a node that the log does not name yet, or no longer.
    pub(super) fn address_of(&self, id: crate::NodeId) -> Option<String> {
        self.inbound
            .values()
            .filter_map(|(_, hello)| hello.as_ref())
            .find(|hello| hello.identity.id == id)
            .map(|hello| hello.address.clone())
    }

    pub(super) fn connect(&mut self, shared: &Arc<Shared>, address: &str) {
        if !self.outbound.contains_key(address) {
            let (shared, target) = (shared.clone(), address.to_owned());
            if thread::Builder::new().name("raft-connect".into()).spawn(move || connect(&shared, &target)).is_ok() {
                self.outbound.insert(address.into(), Link::Connecting(None));
            }
        }
    }

    pub(super) fn send(&mut self, shared: &Arc<Shared>, address: &str, message: Message) {
        self.connect(shared, address);
        match self.outbound.get_mut(address) {
            Some(Link::Connecting(waiting)) => *waiting = Some(message),
            Some(Link::Open(link)) => {
                let now = Instant::now();
                link.unanswered = Some((
                    link.unanswered.filter(|(_, last)| now - *last < UNANSWERED).map_or(now, |(first, _)| first),
                    now,
                ));
                if link.queue.len() < QUEUE_BYTES_MAX {
                    link.channel.encode(&message, &mut link.queue);
                }
            }
            None => {}
        }
    }

    pub(super) fn flush(&mut self) {
        self.outbound.retain(|_, link| if let Link::Open(link) = link { link.flush() } else { true });
    }

    /// Drops connections that the other side has closed, so that the first vote request is not lost in one.
    pub(super) fn drop_closed(&mut self) {
        let is_open =
            |link: &Outbound| link.stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        self.outbound.retain(|_, link| if let Link::Open(link) = link { is_open(link) } else { true });
    }

    pub(super) fn accept(&mut self, shared: &Arc<Shared>, listener: &TcpListener) {
        for (stream, from) in std::iter::from_fn(|| listener.accept().ok()).take(INBOUND_MAX) {
            if self.inbound.len() >= INBOUND_MAX {
                self.note(&from.to_string(), &Error::new(ErrorKind::InvalidData, "too many connections"));
                continue;
            }
            let (shared, stream) = (shared.clone(), Arc::new(stream));
            let kept = stream.clone();
            let serve = move || {
                let Err(error) = receive(&shared, &stream, from);
                let peers = &mut shared.lock().peers;
                peers.inbound.remove(&from);
                peers.note(&from.to_string(), &error);
            };
            if thread::Builder::new().name("raft-receive".into()).spawn(serve).is_ok() {
                self.inbound.insert(from, (kept, None));
            }
        }
    }

    /// A peer connects again when it gets no answers. Then our connection to it may be the stuck one, which its messages
    /// would keep alive. A recent one stays, or the two sides would replace theirs in turn.
    fn greeted(&mut self, from: SocketAddr, peer: &Hello) {
        self.inbound.entry(from).and_modify(|(_, hello)| *hello = Some(peer.clone()));
        if matches!(self.outbound.get(&peer.address), Some(Link::Open(link)) if link.opened.elapsed() > UNANSWERED) {
            self.outbound.remove(&peer.address);
        }
    }

    pub(super) fn close(&mut self) {
        self.outbound.clear();
        self.inbound.values().for_each(|(stream, _)| drop(stream.shutdown(Shutdown::Both)));
    }

    fn note(&mut self, peer: &str, error: &Error) {
        if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::PermissionDenied) {
            self.refused = (self.refused.0 + 1, format!("{peer}: {error}"));
        }
    }
}

fn connect(shared: &Arc<Shared>, address: &str) {
    let link = Channel::connect(address, &shared.hello, &shared.secret).and_then(|(stream, channel)| {
        channel.check_cluster(&shared.hello)?;
        stream.set_nonblocking(true)?;
        Ok(Link::Open(Outbound { stream, channel, queue: Vec::new(), opened: Instant::now(), unanswered: None }))
    });
    if link.is_err() {
        thread::sleep(RECONNECT);
    }
    let peers = &mut shared.lock().peers;
    let Some(Link::Connecting(waiting)) = peers.outbound.remove(address) else { return };
    match link {
        Err(error) => peers.note(address, &error),
        Ok(link) => {
            peers.outbound.insert(address.into(), link);
            if let Some(message) = waiting {
                peers.send(shared, address, message);
                peers.flush();
            }
        }
    }
}

fn receive(shared: &Arc<Shared>, stream: &TcpStream, from: SocketAddr) -> Result<std::convert::Infallible> {
    stream.set_nonblocking(false)?;
    let mut channel = Channel::handshake(stream, &shared.hello, &shared.secret, false)?;
    channel.check_cluster(&shared.hello)?;
    // Frees the slot of a peer that vanished. One that was only quiet connects again.
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    shared.lock().peers.greeted(from, &channel.peer);
    let mut reader = BufReader::with_capacity(256 << 10, stream);
    loop {
        let message = channel.read(&mut reader)?;
        let mut state = shared.lock();
        state.engine.receive(message, shared.now());
        if let Some(Link::Open(link)) = state.peers.outbound.get_mut(&channel.peer.address) {
            link.unanswered = None;
        }
        // Messages that arrived together share one write.
        if reader.buffer().is_empty() {
            shared.flush(state);
        }
    }
}

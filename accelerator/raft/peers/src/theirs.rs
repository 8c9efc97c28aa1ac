//! raft-rs on our log file and plain TCP. It batches appends, syncs once per `Ready`, and its leader sends before it
//! syncs. It needs no timers here, takes no snapshots and puts no checksum on frames.

use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use protobuf::Message as _;
use raft::eraftpb::Message;
use raft::storage::MemStorage;
use raft::{RawNode, StateRole};
use relay_accel_disk::Folder;
use relay_accel_raft::store::{SEGMENT_BYTES, SyncPolicy, Wal};
use relay_accel_raft::{Entry, Position};

pub struct RaftRs {
    node: RawNode<MemStorage>,
    wal: Wal,
    peers: Vec<TcpStream>,
    inbox: mpsc::Receiver<Message>,
}

fn receive(stream: TcpStream, inbox: &mpsc::SyncSender<Message>) -> Option<()> {
    let (mut reader, mut length) = (BufReader::with_capacity(256 << 10, stream), [0; 4]);
    loop {
        reader.read_exact(&mut length).ok()?;
        let mut bytes = vec![0; u32::from_le_bytes(length) as usize];
        reader.read_exact(&mut bytes).ok()?;
        inbox.send(Message::parse_from_carllerche_bytes(&bytes.into()).ok()?).ok()?;
    }
}

impl RaftRs {
    pub fn start(number: usize, folder: &Path, addresses: &[String]) -> Self {
        let (listener, (sender, inbox)) = (TcpListener::bind(&addresses[number]).unwrap(), mpsc::sync_channel(4096));
        let peers: Vec<_> = addresses.iter().map(|address| crate::retry(|| TcpStream::connect(address))).collect();
        for peer in &peers {
            peer.set_nodelay(true).unwrap();
            let (stream, sender) = (listener.accept().unwrap().0, sender.clone());
            std::thread::spawn(move || receive(stream, &sender));
        }
        let config = raft::Config {
            id: number as u64 + 1,
            max_size_per_msg: 256 << 10,
            batch_append: true,
            skip_bcast_commit: true,
            ..Default::default()
        };
        let storage = MemStorage::new_with_conf_state((vec![1, 2, 3], vec![]));
        let mut node = RawNode::new(&config, storage, &slog::Logger::root(slog::Discard, slog::o!())).unwrap();
        if number == 0 {
            node.campaign().unwrap();
        }
        let wal = Wal::open(Arc::new(Folder::lock(folder).unwrap()), SyncPolicy::EveryEntry, SEGMENT_BYTES, 0).unwrap();
        Self { node, wal, peers, inbox }
    }

    fn send(&mut self, messages: &[Message]) {
        for (peer, id) in self.peers.iter_mut().zip(1..) {
            let mut bytes = Vec::new();
            for message in messages.iter().filter(|message| message.to == id) {
                bytes.extend(message.compute_size().to_le_bytes());
                message.write_to_vec(&mut bytes).unwrap();
            }
            peer.write_all(&bytes).unwrap();
        }
    }
}

impl crate::Member for RaftRs {
    fn leads_all(&self) -> bool {
        self.node.raft.state == StateRole::Leader && self.node.raft.prs().iter().all(|(_, peer)| peer.matched > 0)
    }

    fn turn(&mut self, proposals: usize) -> usize {
        if proposals > 0 {
            let entries = (0..proposals)
                .map(|_| raft::eraftpb::Entry { data: crate::COMMAND.to_vec().into(), ..Default::default() })
                .collect();
            self.node
                .step(Message {
                    msg_type: raft::eraftpb::MessageType::MsgPropose,
                    from: 1,
                    entries,
                    ..Default::default()
                })
                .unwrap();
        }
        let first = if self.node.has_ready() { None } else { self.inbox.recv_timeout(Duration::from_millis(20)).ok() };
        first.into_iter().chain(self.inbox.try_iter()).for_each(|message| self.node.step(message).unwrap());
        let mut ready = self.node.ready();
        self.send(ready.messages());
        if !ready.entries().is_empty() {
            let entries = ready
                .entries()
                .iter()
                .map(|one| Entry { at: Position { term: one.term, index: one.index }, payload: one.data[..].into() });
            self.wal.append(&entries.collect::<Vec<_>>()).unwrap();
            self.node.store().wl().append(ready.entries()).unwrap();
        }
        self.send(ready.persisted_messages());
        let committed = ready.take_committed_entries();
        let light = self.node.advance(ready);
        self.send(light.messages());
        self.node.advance_apply();
        committed.iter().chain(light.committed_entries()).filter(|entry| !entry.data.is_empty()).count()
    }
}

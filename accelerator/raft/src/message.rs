//! What nodes send each other.

use crate::bytes::{Reader, put_numbers, put_sized};
use crate::{Entry, NodeId, Position};

/// One message. The network may lose, repeat and reorder them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Sender.
    pub from: NodeId,
    /// Recipient; 0 in a `Join`.
    pub to: NodeId,
    /// The sender's term; in a pre-vote and its grant, the proposed one.
    pub term: u64,
    /// Content.
    pub body: Body,
}

/// The kinds of messages.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "fields are described with their variant")]
pub enum Body {
    /// Asks for a vote, or with `pre` whether one would be given. `transfer`: the leader asked for this election.
    Vote { last: Position, pre: bool, transfer: bool },
    /// Answers `Vote`.
    VoteReply { granted: bool, pre: bool },
    /// The entries after `previous`; none in a heartbeat. `round` is echoed to confirm reads.
    Append { previous: Position, commit: u64, round: u64, entries: Vec<Entry> },
    /// The log equals the leader's up to `matched`, on disk.
    Ack { matched: u64, round: u64 },
    /// The log lacks the leader's entry at `index`; nothing after `hint` can match.
    Reject { index: u64, hint: Position },
    /// Part of the file of the snapshot at `index`, which is `total` bytes long.
    Chunk { index: u64, offset: u64, total: u64, bytes: Vec<u8> },
    /// So much of the snapshot has arrived.
    ChunkAck { index: u64, offset: u64 },
    /// Start an election at once.
    TimeoutNow,
    /// A new node asks to be added.
    Join { id: NodeId, address: String },
    /// The recipient was removed from the cluster.
    Retired,
}

impl Message {
    /// Appends the encoded message.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut head = |kind: u8, numbers: &[u64]| {
            out.push(kind);
            put_numbers(out, &[u64::from(self.from) | u64::from(self.to) << 32, self.term]);
            put_numbers(out, numbers);
        };
        match self.body {
            Body::Vote { last, pre, transfer } => head(1, &[last.term, last.index, pre.into(), transfer.into()]),
            Body::VoteReply { granted, pre } => head(2, &[granted.into(), pre.into()]),
            Body::Append { previous, commit, round, ref entries } => {
                head(3, &[previous.term, previous.index, commit, round, entries.len() as u64]);
                for entry in entries {
                    put_numbers(out, &[entry.at.term]);
                    put_sized(out, &entry.payload);
                }
            }
            Body::Ack { matched, round } => head(4, &[matched, round]),
            Body::Reject { index, hint } => head(5, &[index, hint.term, hint.index]),
            Body::Chunk { index, offset, total, ref bytes } => {
                head(6, &[index, offset, total]);
                put_sized(out, bytes);
            }
            Body::ChunkAck { index, offset } => head(7, &[index, offset]),
            Body::TimeoutNow => head(8, &[]),
            Body::Join { id, ref address } => {
                head(9, &[id.into()]);
                put_sized(out, address.as_bytes());
            }
            Body::Retired => head(10, &[]),
        }
    }

    /// Decodes exactly one message.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let r = &mut Reader(bytes);
        let position = |r: &mut Reader| Some(Position { term: r.number()?, index: r.number()? });
        let ([kind], from, to, term) = (r.array()?, r.u32()?, r.u32()?, r.number()?);
        let body = match kind {
            1 => Body::Vote { last: position(r)?, pre: r.u64()? != 0, transfer: r.u64()? != 0 },
            2 => Body::VoteReply { granted: r.u64()? != 0, pre: r.u64()? != 0 },
            3 => {
                let (previous, commit, round, count) = (position(r)?, r.number()?, r.number()?, r.number()?);
                let entries = (previous.index + 1..=previous.index + count)
                    .map(|index| Some(Entry { at: Position { term: r.number()?, index }, payload: r.sized()?.into() }));
                Body::Append { previous, commit, round, entries: entries.collect::<Option<_>>()? }
            }
            4 => Body::Ack { matched: r.number()?, round: r.number()? },
            5 => Body::Reject { index: r.number()?, hint: position(r)? },
            6 => Body::Chunk { index: r.number()?, offset: r.number()?, total: r.number()?, bytes: r.sized()?.into() },
            7 => Body::ChunkAck { index: r.number()?, offset: r.number()? },
            8 => Body::TimeoutNow,
            9 => Body::Join { id: r.u64()?.try_into().ok()?, address: r.address()? },
            10 => Body::Retired,
            _ => return None,
        };
        r.0.is_empty().then_some(Self { from, to, term, body })
    }
}

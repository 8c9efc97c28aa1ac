//! Reassembles messages from frames that come in any order, and drops duplicates.

use std::collections::{BTreeMap, HashMap, VecDeque};

use relay_accel_codec::wire::nbmq::DataFrame;

use super::Options;
use super::delivered::{Delivered, Key};
use crate::mutants::Mutant;

const PENDING_BYTES_MIN: usize = 64 << 20;
/// Charged for each chunk, so that tiny ones cannot multiply the memory.
const CHUNK_OVERHEAD: usize = 128;

pub(super) enum Arrival {
    New,
    Duplicate,
    Full,
    Invalid,
}

/// Holds only bytes that have arrived, whatever size the frames announce.
struct Partial {
    size: u32,
    part_sizes: Vec<Option<u32>>,
    chunks: BTreeMap<(u8, u32), Vec<u8>>,
    received: usize,
    seen_at: u64,
    /// Orders the messages by their latest frame; a burst shares one time.
    turn: u64,
    /// Of a `SafeDealer`'s session. Its sender would not repeat the acknowledged frames of a message that expired.
    round: Option<u64>,
}

impl Partial {
    fn new(now: u64, frame: &DataFrame<'_>) -> Self {
        Self {
            size: frame.message_size,
            part_sizes: vec![None; frame.part_count.into()],
            chunks: BTreeMap::new(),
            received: 0,
            seen_at: now,
            turn: 0,
            round: None,
        }
    }

    /// Chunks never overlap and parts never exceed the message, so a full count of bytes means that none is missing.
    fn add(&mut self, frame: &DataFrame<'_>) -> Arrival {
        let (part, start) = (frame.part_index, frame.chunk_offset);
        if frame.message_size != self.size || usize::from(frame.part_count) != self.part_sizes.len() {
            return Arrival::Invalid;
        }
        let fits = match self.part_sizes[usize::from(part)] {
            Some(size) => size == frame.part_size,
            None => frame.part_size <= self.size - self.part_sizes.iter().flatten().sum::<u32>(),
        };
        if self.chunks.get(&(part, start)).is_some_and(|known| known == frame.chunk) {
            return Arrival::Duplicate;
        }
        let before = self.chunks.range((part, 0)..(part, start + frame.chunk.len() as u32)).next_back();
        if !fits || before.is_some_and(|((_, offset), bytes)| offset + bytes.len() as u32 > start) {
            return Arrival::Invalid;
        }
        self.part_sizes[usize::from(part)] = Some(frame.part_size);
        self.chunks.insert((part, start), frame.chunk.to_vec());
        self.received += frame.chunk.len();
        Arrival::New
    }

    fn cost(&self) -> usize {
        self.received + self.chunks.len() * CHUNK_OVERHEAD
    }

    fn parts(&self) -> Vec<Vec<u8>> {
        let mut parts: Vec<_> =
            self.part_sizes.iter().map(|size| Vec::with_capacity(size.unwrap_or(0) as usize)).collect();
        for ((part, _), bytes) in &self.chunks {
            parts[usize::from(*part)].extend_from_slice(bytes);
        }
        parts
    }
}

#[derive(Default)]
pub(super) struct Incoming {
    pub(super) complete: VecDeque<Vec<Vec<u8>>>,
    partial: HashMap<Key, Partial>,
    pending_bytes: usize,
    pub(super) delivered: Delivered,
    frames: u64,
    /// Incomplete messages that made room for new ones, since the last call of `expire`.
    evicted: u64,
    maintenance_at: u64,
}

impl Incoming {
    pub(super) fn push(
        &mut self,
        now: u64,
        peer: u64,
        frame: &DataFrame<'_>,
        options: &Options,
        is_safe: bool,
    ) -> Arrival {
        let key = (peer, frame.message_id);
        if frame.message_size as usize > options.message_bytes_max {
            return Arrival::Invalid;
        }
        if self.delivered.contains(key) {
            return Arrival::Duplicate;
        }
        // Limits refuse new messages first: earlier frames of a started one may have been acknowledged.
        let budget = PENDING_BYTES_MIN.max(2 * options.message_bytes_max);
        let can_remember = self.delivered.make_room();
        // Without resends, what an old message lacks will never come.
        while !is_safe
            && !Mutant::KeepIncomplete.is_on()
            && (self.partial.len() >= options.recv_hwm || self.pending_bytes > budget / 2)
            && self.complete.len() < options.recv_hwm
            && frame.chunk.len() < frame.message_size as usize
            && !self.partial.contains_key(&key)
        {
            self.evict_oldest();
        }
        let is_crowded = self.partial.len() >= options.recv_hwm || self.pending_bytes > budget / 2;
        let is_full = self.complete.len() >= options.recv_hwm || (is_safe && (is_crowded || !can_remember));
        if self.pending_bytes > budget || (is_full && !self.partial.contains_key(&key)) {
            return Arrival::Full;
        }
        let partial = self.partial.entry(key).or_insert_with(|| Partial::new(now, frame));
        self.pending_bytes -= partial.cost();
        self.frames += 1;
        (partial.seen_at, partial.turn) = (now, self.frames);
        let arrival = partial.add(frame);
        if partial.received < partial.size as usize {
            partial.round = (is_safe && !Mutant::ExpireAcknowledgedFrames.is_on()).then(|| self.delivered.round(peer));
            self.pending_bytes += partial.cost();
            return arrival;
        }
        self.complete.push_back(partial.parts());
        self.partial.remove(&key);
        // Empty parts are not waited for, as nbmq 0.2.0 sends none. Their frames must not start the message again.
        if is_safe && Mutant::ForgetDeliveredByClock.is_on() {
            self.delivered.keep_until(key, now.saturating_add(options.dedup_ttl()));
        } else if is_safe {
            self.delivered.keep_while_resent(key);
        } else if can_remember && frame.part_count > 1 {
            self.delivered.keep_until(key, now.saturating_add(options.dedup_ttl()));
        }
        arrival
    }

    /// Drops a quarter at once, so that the search costs a constant time for each message.
    fn evict_oldest(&mut self) {
        let mut turns: Vec<_> = self.partial.values().map(|partial| partial.turn).collect();
        let last = *turns.select_nth_unstable(self.partial.len() / 4).1;
        self.partial.retain(|_, partial| partial.turn > last);
        self.pending_bytes = self.partial.values().map(Partial::cost).sum();
        self.evicted += (turns.len() - self.partial.len()) as u64;
    }

    /// Returns how many incomplete messages were discarded.
    pub(super) fn expire(&mut self, now: u64, options: &Options) -> u64 {
        self.delivered.expire(now);
        let before = self.partial.len();
        if now >= self.maintenance_at {
            self.maintenance_at = now + options.queue_maint_ivl;
            self.partial.retain(|(peer, _), partial| {
                now - partial.seen_at < options.uncompleted_message_ttl
                    || partial.round.is_some_and(|round| self.delivered.may_resend(*peer, round, options))
            });
            self.pending_bytes = self.partial.values().map(Partial::cost).sum();
        }
        (before - self.partial.len()) as u64 + std::mem::take(&mut self.evicted)
    }
}

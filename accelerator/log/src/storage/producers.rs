//! The sequence numbers of idempotent producers in one partition.

use std::collections::{BTreeMap, VecDeque};

use crate::batch::Header;
use crate::error::ensure;
use crate::wire::{Reader, Writer};
use crate::{Code, Result};

/// Clients keep at most this many batches in flight.
const REMEMBERED_BATCHES: usize = 5;
const PRODUCERS_MAX: usize = 10_000;
const EXPIRY_MS: i64 = 24 * 3_600_000;
/// The offset of a batch whose records were all duplicates.
const NOT_STORED: i64 = -1;

pub(super) enum Verdict {
    Append,
    /// Append, although so many of the producer's earlier records were lost.
    AppendAfterLoss(i32),
    Repeated(Stored),
    /// A repeat of a batch that was dropped.
    Dropped,
}

#[derive(Clone, Copy)]
pub(super) struct Stored {
    sequence: i32,
    span: i32,
    pub offset: i64,
    pub time_ms: i64,
}

#[derive(Default)]
struct State {
    epoch: i16,
    seen_ms: i64,
    may_skip: bool,
    /// Recovery cannot see dropped batches, so the next sequence number may be ahead without any loss.
    may_have_dropped: bool,
    batches: VecDeque<Stored>,
}

#[derive(Default)]
pub(super) struct Producers(BTreeMap<i64, State>);

impl Producers {
    pub(super) fn check(&self, header: &Header) -> Result<Verdict> {
        let producer = header.producer();
        // An unknown producer may have expired, and librdkafka treats a refusal as fatal.
        let Some(state) = self.0.get(&producer.id) else { return Ok(Verdict::Append) };
        ensure!(producer.epoch >= state.epoch, InvalidProducerEpoch);
        let mut expected = 0;
        for stored in state.batches.iter().filter(|_| producer.epoch == state.epoch) {
            if (stored.sequence, stored.span.into()) == (producer.sequence, header.span()) {
                return Ok(if stored.offset == NOT_STORED { Verdict::Dropped } else { Verdict::Repeated(*stored) });
            }
            expected = stored.sequence.wrapping_add(stored.span) & i32::MAX;
        }
        // Sequences wrap at 2^31.
        match producer.sequence.wrapping_sub(expected) << 1 >> 1 {
            0 => Ok(Verdict::Append),
            ahead @ 1.. if state.may_skip => Ok(Verdict::AppendAfterLoss(ahead)),
            1.. if state.may_have_dropped => Ok(Verdict::Append),
            ahead if producer.epoch == state.epoch && i64::from(ahead) + header.span() <= 0 => {
                Err(Code::DuplicateSequenceNumber.into())
            }
            _ => Err(Code::OutOfOrderSequenceNumber
                .because(format!("expected sequence {expected}, got {}", producer.sequence))),
        }
    }

    pub(super) fn record(&mut self, header: &Header, now_ms: i64) {
        self.record_at(header.base_offset(), header, now_ms);
    }

    /// Advances the sequence over a batch of duplicates, which is not written.
    pub(super) fn record_dropped(&mut self, header: &Header, now_ms: i64) {
        self.record_at(NOT_STORED, header, now_ms);
    }

    fn record_at(&mut self, offset: i64, header: &Header, now_ms: i64) {
        let producer = header.producer();
        if header.is_control() {
            self.allow_gaps();
        } else if producer.id >= 0 {
            let state = self.state_of(header, now_ms);
            if state.epoch != producer.epoch {
                state.batches.clear();
            } else if state.batches.len() == REMEMBERED_BATCHES {
                state.batches.pop_front();
            }
            (state.epoch, state.seen_ms) = (producer.epoch, now_ms);
            (state.may_skip, state.may_have_dropped) = (false, false);
            state.batches.push_back(Stored {
                sequence: producer.sequence,
                span: header.span() as i32,
                offset,
                time_ms: header.append_time_ms().unwrap_or(-1),
            });
        }
    }

    /// Notes a batch that the disk refused. Otherwise a new producer's second batch could overtake its first, whose
    /// retry would then pass for a duplicate.
    pub(super) fn expect_retry(&mut self, header: &Header, now_ms: i64) {
        if header.producer().id >= 0 {
            let state = self.state_of(header, now_ms);
            let may_be_ahead = std::mem::take(&mut state.may_skip) | std::mem::take(&mut state.may_have_dropped);
            if state.batches.is_empty() || may_be_ahead {
                state.epoch = header.producer().epoch;
                state.batches =
                    [Stored { sequence: header.producer().sequence, span: 0, offset: -1, time_ms: -1 }].into();
            }
        }
    }

    fn state_of(&mut self, header: &Header, now_ms: i64) -> &mut State {
        let id = header.producer().id;
        if self.0.len() >= PRODUCERS_MAX
            && !self.0.contains_key(&id)
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, state)| state.seen_ms)
        {
            self.0.remove(&oldest);
        }
        self.0.entry(id).or_insert_with(|| State { seen_ms: now_ms, ..State::default() })
    }

    /// After records were lost, each producer's next batch may skip ahead.
    pub(super) fn allow_gaps(&mut self) {
        self.0.values_mut().for_each(|state| state.may_skip = true);
    }

    /// For the recovery of a partition that drops duplicates.
    pub(super) fn allow_dropped(&mut self) {
        self.0.values_mut().for_each(|state| state.may_have_dropped = true);
    }

    pub(super) fn expire(&mut self, now_ms: i64) {
        self.0.retain(|_, state| now_ms - state.seen_ms < EXPIRY_MS);
    }

    pub(super) fn encode(&self, out: &mut Writer) {
        out.structs(&self.0, |out, (id, state)| {
            out.i64(*id).i16(state.epoch).i64(state.seen_ms).bool(state.may_skip);
            out.structs(&state.batches, |out, batch| {
                out.i32(batch.sequence).i32(batch.span).i64(batch.offset).i64(batch.time_ms)
            })
        });
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        let stored = |r: &mut Reader<'_>| {
            Some(Stored { sequence: r.i32()?, span: r.i32()?, offset: r.i64()?, time_ms: r.i64()? })
        };
        let states = reader.array(|r| {
            Some((
                r.i64()?,
                State {
                    epoch: r.i16()?,
                    seen_ms: r.i64()?,
                    may_skip: r.bool()?,
                    may_have_dropped: false,
                    batches: r.array(stored)?.into(),
                },
            ))
        })?;
        Some(Self(states.into_iter().collect()))
    }
}

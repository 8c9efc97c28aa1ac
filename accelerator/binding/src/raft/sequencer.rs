//! The sequencer, shared by threads.

use std::sync::{Mutex, MutexGuard, PoisonError};

use pyo3::prelude::*;
use relay_accel_raft::sequencer::{Sequenced, Sequencer};

use super::raised;

type Row = (u64, u64, usize, u64);

fn row(event: Sequenced) -> Row {
    (event.sequence, event.timestamp, event.stream, event.offset)
}

#[pyclass(frozen, module = "relay_accel._raft")]
pub(crate) struct SequencerHandle(Mutex<Sequencer>);

impl SequencerHandle {
    fn lock(&self) -> MutexGuard<'_, Sequencer> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[pymethods]
impl SequencerHandle {
    #[new]
    fn new(streams: usize, first: u64, capacity: usize) -> PyResult<Self> {
        Ok(Self(Mutex::new(Sequencer::new(streams, first, capacity).map_err(raised)?)))
    }

    fn assign(&self, stream: usize, offset: u64, now: u64) -> PyResult<Row> {
        let event = self.lock().assign(stream, offset, now);
        event.map(row).map_err(raised)
    }

    fn peek(&self) -> u64 {
        self.lock().peek()
    }

    fn reset(&self, first: u64) {
        self.lock().reset(first);
    }

    fn statistics(&self, stream: usize) -> PyResult<(u64, Option<Row>)> {
        let statistics = self.lock().statistics(stream);
        statistics.map(|(count, last)| (count, last.map(row))).map_err(raised)
    }

    fn range_from(&self, sequence: u64, limit: usize) -> Vec<Row> {
        self.lock().range_from(sequence).take(limit).map(row).collect()
    }
}

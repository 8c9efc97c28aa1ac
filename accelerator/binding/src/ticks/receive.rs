use std::collections::BTreeMap;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use relay_accel_core::ring::FrameBatch;
use relay_accel_ticks::{self as ticks, Column, Expected, Verdict};

use crate::batch::Batch;

#[pyclass(module = "relay_accel._ticks")]
pub(super) struct ReceiveLanes(ticks::ReceiveLanes);

#[pymethods]
impl ReceiveLanes {
    #[new]
    fn new() -> Self {
        Self(ticks::ReceiveLanes::default())
    }

    fn subscribe(&mut self, topic: &[u8]) {
        self.0.subscribe(topic);
    }

    fn unsubscribe(&mut self, topic: &[u8]) {
        self.0.unsubscribe(topic);
    }

    fn open(&mut self, topic: &[u8], owner: usize, epoch: u64, sequence: u64, number: i64) {
        self.0.open(topic, owner, Expected { epoch, sequence, number });
    }

    fn close(&mut self, topic: &[u8]) -> u64 {
        self.0.close(topic)
    }

    fn take(&mut self, records: &Batch, start: usize, skips_foreign: bool) -> (usize, Vec<(usize, Batch)>) {
        let mut runs = BTreeMap::<usize, Vec<(usize, FrameBatch)>>::new();
        let mut index = start;
        for record in records.starting_at(start) {
            match self.0.take(record) {
                Verdict::Accepted(owner, body) => {
                    let own = runs.entry(owner >> 1).or_default();
                    if own.last().is_none_or(|(last, _)| *last != owner) {
                        own.push((owner, FrameBatch::default()));
                    }
                    let last = own.len() - 1;
                    own[last].1.push(1, |out| out.extend_from_slice(body));
                }
                Verdict::Foreign if skips_foreign => {}
                _ => break,
            }
            index += 1;
        }
        (index, runs.into_values().flatten().map(|(owner, run)| (owner, Batch::of(run, "empty", false))).collect())
    }
}

#[pyfunction]
pub(super) fn columns(py: Python<'_>, runs: Vec<Py<Batch>>, is_scaled: bool) -> PyResult<Vec<Column>> {
    py.detach(|| ticks::columns(runs.iter().flat_map(|run| run.get().starting_at(0)), is_scaled))
        .ok_or_else(|| PyValueError::new_err("expected ticks that a lane has accepted, and less than 2 GiB of text"))
}

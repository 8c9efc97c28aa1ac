//! `relay_accel._books`: the levels of `relay_accel_books`, documented in `_books.pyi`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pyo3::buffer::PyBuffer;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use relay_accel_books::{self as books, Level};
use relay_accel_ticks::SharedLevels;

pub(crate) fn register(parent: &Bound<'_, PyModule>) -> PyResult<()> {
    let module = PyModule::new(parent.py(), "relay_accel._books")?;
    module.add_class::<LevelRows>()?;
    module.add_class::<PriceLevels>()?;
    parent.py().import("sys")?.getattr("modules")?.set_item("relay_accel._books", &module)?;
    parent.add("_books", module)
}

#[pyclass(module = "relay_accel._books", frozen)]
struct LevelRows(books::Rows);

#[pymethods]
impl LevelRows {
    #[new]
    fn new(py: Python<'_>, bids: [PyBuffer<i64>; 3], asks: [PyBuffer<i64>; 3]) -> PyResult<Self> {
        let copied = |[offsets, prices, amounts]: [PyBuffer<i64>; 3]| -> PyResult<_> {
            Ok([offsets.to_vec(py)?, prices.to_vec(py)?, amounts.to_vec(py)?])
        };
        books::Rows::new([copied(bids)?, copied(asks)?]).map(Self).map_err(PyValueError::new_err)
    }
}

#[pyclass(module = "relay_accel._books", frozen)]
pub(crate) struct PriceLevels(pub(crate) SharedLevels);

impl PriceLevels {
    fn of(levels: books::PriceLevels) -> Self {
        Self(Arc::new(Mutex::new(levels)))
    }

    /// No other lock is taken, and no Python runs, while this one is held.
    fn levels(&self) -> MutexGuard<'_, books::PriceLevels> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[pymethods]
impl PriceLevels {
    #[new]
    fn new(price_decimals: u32, amount_decimals: u32) -> PyResult<Self> {
        books::PriceLevels::new((price_decimals, amount_decimals)).map(Self::of).map_err(PyValueError::new_err)
    }

    #[getter]
    fn decimals(&self) -> (u32, u32) {
        self.levels().decimals
    }

    #[getter]
    fn counts(&self) -> (usize, usize) {
        let levels = self.levels();
        (levels.side(0).len(), levels.side(1).len())
    }

    fn best(&self) -> (i64, i64, i64, i64) {
        let levels = self.levels();
        let [bid, ask] = [0, 1].map(|side| levels.side(side).last().copied().unwrap_or_default());
        (bid.0, bid.1, ask.0, ask.1)
    }

    fn side(&self, is_ask: bool, start: usize, end: usize) -> Vec<Level> {
        self.levels().side(is_ask.into()).iter().rev().take(end).skip(start).copied().collect()
    }

    fn apply_json(&self, bids: &[u8], asks: Option<&[u8]>, depth: usize) -> PyResult<bool> {
        self.levels().apply_json(bids, asks, depth).map_err(PyValueError::new_err)
    }

    fn apply_message(&self, body: &[u8]) -> PyResult<()> {
        self.levels().apply_message(body).map_err(PyValueError::new_err)
    }

    fn apply_rows(&self, rows: &LevelRows, start: usize, end: usize) -> PyResult<()> {
        self.levels().apply_rows(&rows.0, start, end).map_err(PyValueError::new_err)
    }

    fn copy(&self, depth: usize) -> Self {
        Self::of(self.levels().copy(depth))
    }

    fn encode<'py>(&self, py: Python<'py>, depth: usize) -> Vec<Bound<'py, PyBytes>> {
        let parts = self.levels().encode(depth);
        parts.iter().map(|part| PyBytes::new(py, part)).collect()
    }

    fn take_changes<'py>(&self, py: Python<'py>) -> Vec<Bound<'py, PyBytes>> {
        let parts = self.levels().take_changes();
        parts.iter().map(|part| PyBytes::new(py, part)).collect()
    }

    fn take_delta<'py>(
        &self,
        start: &Bound<'py, PyBytes>,
        time_ns: u64,
        received_ns: u64,
        sequence: Option<u64>,
        number: u64,
    ) -> Option<Bound<'py, PyBytes>> {
        let set = |value| (value > 0).then_some(value);
        let body =
            self.levels().take_delta(start.as_bytes(), [set(time_ns), set(received_ns), sequence, set(number)])?;
        Some(PyBytes::new(start.py(), &body))
    }

    fn crc32(&self, depth: usize, price_decimals: u8, amount_decimals: u8) -> Option<u32> {
        self.levels().crc32(depth, (price_decimals.into(), amount_decimals.into()))
    }

    fn amount_to(&self, is_ask: bool, price: i64) -> i128 {
        self.levels().amount_to(is_ask.into(), price)
    }
}

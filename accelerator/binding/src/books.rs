//! `relay_accel._books`: the levels of `relay_accel_books`, documented in `_books.pyi`.

use pyo3::buffer::PyBuffer;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use relay_accel_books::{self as books, Level};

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

#[pyclass(module = "relay_accel._books")]
struct PriceLevels(books::PriceLevels);

#[pymethods]
impl PriceLevels {
    #[new]
    fn new(price_decimals: u32, amount_decimals: u32) -> PyResult<Self> {
        books::PriceLevels::new((price_decimals, amount_decimals)).map(Self).map_err(PyValueError::new_err)
    }

    #[getter]
    fn decimals(&self) -> (u32, u32) {
        self.0.decimals
    }

    #[getter]
    fn counts(&self) -> (usize, usize) {
        (self.0.side(0).len(), self.0.side(1).len())
    }

    fn best(&self) -> (i64, i64, i64, i64) {
        let [bid, ask] = [0, 1].map(|side| self.0.side(side).last().copied().unwrap_or_default());
        (bid.0, bid.1, ask.0, ask.1)
    }

    fn side(&self, is_ask: bool, start: usize, end: usize) -> Vec<Level> {
        self.0.side(is_ask.into()).iter().rev().take(end).skip(start).copied().collect()
    }

    fn apply_json(&mut self, bids: &[u8], asks: Option<&[u8]>, depth: usize) -> PyResult<bool> {
        self.0.apply_json(bids, asks, depth).map_err(PyValueError::new_err)
    }

    fn apply_message(&mut self, body: &[u8]) -> PyResult<()> {
        self.0.apply_message(body).map_err(PyValueError::new_err)
    }

    fn apply_rows(&mut self, rows: &LevelRows, start: usize, end: usize) -> PyResult<()> {
        self.0.apply_rows(&rows.0, start, end).map_err(PyValueError::new_err)
    }

    fn copy(&self, depth: usize) -> Self {
        Self(self.0.copy(depth))
    }

    fn encode<'py>(&self, py: Python<'py>, depth: usize) -> Vec<Bound<'py, PyBytes>> {
        self.0.encode(depth).iter().map(|part| PyBytes::new(py, part)).collect()
    }

    fn take_changes<'py>(&mut self, py: Python<'py>) -> Vec<Bound<'py, PyBytes>> {
        self.0.take_changes().iter().map(|part| PyBytes::new(py, part)).collect()
    }

    fn take_delta<'py>(
        &mut self,
        start: &Bound<'py, PyBytes>,
        time_ns: u64,
        received_ns: u64,
        sequence: Option<u64>,
        number: u64,
    ) -> Option<Bound<'py, PyBytes>> {
        let set = |value| (value > 0).then_some(value);
        let body = self.0.take_delta(start.as_bytes(), [set(time_ns), set(received_ns), sequence, set(number)])?;
        Some(PyBytes::new(start.py(), &body))
    }

    fn crc32(&self, depth: usize, price_decimals: u8, amount_decimals: u8) -> Option<u32> {
        self.0.crc32(depth, (price_decimals.into(), amount_decimals.into()))
    }

    fn amount_to(&self, is_ask: bool, price: i64) -> i128 {
        self.0.amount_to(is_ask.into(), price)
    }
}

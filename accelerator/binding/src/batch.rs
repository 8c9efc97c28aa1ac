//! Messages in one buffer that Python owns.

use std::ffi::c_int;

use pyo3::exceptions::PyIndexError;
use pyo3::ffi;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use relay_accel_core::ring::FrameBatch;

use crate::buffers::{show, with_bytes};

/// Never changed once it is made, so that a view of it stays right as long as it lives.
#[pyclass(frozen, sequence, module = "relay_accel")]
pub(crate) struct Batch {
    bytes: Vec<u8>,
    ends: Vec<usize>,
    type_ids: Vec<i32>,
    stop: &'static str,
    lapped: bool,
}

impl Batch {
    pub(crate) fn of(batch: FrameBatch, stop: &'static str, lapped: bool) -> Self {
        let (bytes, ends, type_ids) = batch.into_parts();
        Self { bytes, ends, type_ids, stop, lapped }
    }

    pub(crate) fn of_items(bytes: Vec<u8>, item_length: usize, stop: &'static str) -> Self {
        let count = bytes.len() / item_length;
        let ends = (1..=count).map(|n| n * item_length).collect();
        Self { bytes, ends, type_ids: vec![1; count], stop, lapped: false }
    }

    pub(crate) fn of_parts(bytes: Vec<u8>, ends: Vec<usize>) -> Self {
        Self { bytes, type_ids: vec![1; ends.len()], ends, stop: "empty", lapped: false }
    }

    pub(crate) fn starting_at(&self, start: usize) -> impl Iterator<Item = &[u8]> {
        (start..self.ends.len()).map(|index| self.payload(index))
    }

    fn payload(&self, index: usize) -> &[u8] {
        let start = if index == 0 { 0 } else { self.ends[index - 1] };
        &self.bytes[start..self.ends[index]]
    }

    fn checked(&self, index: isize) -> PyResult<usize> {
        let wrapped = if index < 0 { index + self.ends.len() as isize } else { index };
        match usize::try_from(wrapped) {
            Ok(found) if found < self.ends.len() => Ok(found),
            _ => Err(PyIndexError::new_err(format!("index {index} of a batch of {}", self.ends.len()))),
        }
    }
}

#[pymethods]
impl Batch {
    fn __len__(&self) -> usize {
        self.ends.len()
    }

    fn __getitem__<'py>(&self, py: Python<'py>, index: isize) -> PyResult<Bound<'py, PyBytes>> {
        Ok(PyBytes::new(py, self.payload(self.checked(index)?)))
    }

    fn __contains__(&self, payload: &Bound<'_, PyAny>) -> bool {
        with_bytes(payload, |wanted| self.starting_at(0).any(|found| found == wanted)).unwrap_or(false)
    }

    /// Return a copy of the messages from `start` up to `end`.
    fn part(&self, start: usize, end: usize) -> Self {
        let mut part = FrameBatch::new();
        for index in start..end.min(self.ends.len()) {
            part.push(self.type_ids[index], |out| out.extend_from_slice(self.payload(index)));
        }
        Self::of(part, self.stop, self.lapped)
    }

    /// Return the type of a message.
    fn type_id(&self, index: isize) -> PyResult<i32> {
        Ok(self.type_ids[self.checked(index)?])
    }

    /// Return all payloads.
    fn payloads<'py>(&self, py: Python<'py>) -> Vec<Bound<'py, PyBytes>> {
        (0..self.ends.len()).map(|index| PyBytes::new(py, self.payload(index))).collect()
    }

    /// Return type and payload of all messages.
    fn messages<'py>(&self, py: Python<'py>) -> Vec<(i32, Bound<'py, PyBytes>)> {
        (0..self.ends.len()).map(|index| (self.type_ids[index], PyBytes::new(py, self.payload(index)))).collect()
    }

    /// Where each payload ends in the buffer; it begins where the one before ends.
    #[getter]
    fn ends(&self) -> Vec<usize> {
        self.ends.clone()
    }

    /// The type of each message.
    #[getter]
    fn type_ids(&self) -> Vec<i32> {
        self.type_ids.clone()
    }

    /// Bytes of all payloads.
    #[getter]
    fn nbytes(&self) -> usize {
        self.bytes.len()
    }

    /// Why the poll ended.
    #[getter]
    fn stop(&self) -> &'static str {
        self.stop
    }

    /// Of a broadcast: whether messages were overwritten before they could be read.
    #[getter]
    fn lapped(&self) -> bool {
        self.lapped
    }

    fn __repr__(&self) -> String {
        format!("<Batch of {} messages, {} bytes, stop={}>", self.ends.len(), self.bytes.len(), self.stop)
    }

    /// All payloads end to end, read-only.
    ///
    /// # Safety
    /// Called by the interpreter with a view that it owns.
    unsafe fn __getbuffer__(slf: Bound<'_, Self>, view: *mut ffi::Py_buffer, flags: c_int) -> PyResult<()> {
        // SAFETY: the object is frozen and its vector never moves or changes.
        unsafe { show(slf.as_any(), &slf.get().bytes, view, flags) }
    }
}

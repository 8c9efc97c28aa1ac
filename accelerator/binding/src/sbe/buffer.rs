//! The caller's buffer, held so that it cannot be freed or resized under a view.

use std::ffi::c_int;
use std::sync::Arc;

use pyo3::buffer::PyUntypedBuffer;
use pyo3::exceptions::PyBufferError;
use pyo3::ffi;
use pyo3::prelude::*;
use pyo3::types::PyMemoryView;

use crate::buffers::show;
use crate::sbe::DecodeError;

/// A buffer that was asked for; given back when the last view of it ends.
pub(crate) struct Held {
    pub(super) buffer: PyUntypedBuffer,
}

impl Held {
    pub(crate) fn of(object: &Bound<'_, PyAny>) -> PyResult<Arc<Self>> {
        let buffer = PyUntypedBuffer::get(object)?;
        if !buffer.is_c_contiguous() {
            return Err(PyBufferError::new_err("expected a contiguous buffer"));
        }
        Ok(Arc::new(Self { buffer }))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        let length = self.buffer.len_bytes();
        if length == 0 {
            return &[];
        }
        // SAFETY: a contiguous buffer of so many bytes, which stays where it is as long as `buffer` is held; the slice is
        // used with the interpreter's lock held, so no Python code writes meanwhile.
        unsafe { std::slice::from_raw_parts(self.buffer.buf_ptr().cast::<u8>(), length) }
    }

    pub(crate) fn from(&self, offset: usize) -> PyResult<&[u8]> {
        let length = self.bytes().len();
        let text = || format!("expected a message from byte {offset} on, the buffer ends at {length}");
        self.bytes().get(offset..).ok_or_else(|| DecodeError::new_err(text()))
    }

    /// A read-only memoryview of a part.
    pub(super) fn memory<'py>(
        self: &Arc<Self>,
        py: Python<'py>,
        start: usize,
        length: usize,
    ) -> PyResult<Bound<'py, PyAny>> {
        Ok(PyMemoryView::from(&self.rows(py, start, length)?)?.into_any())
    }

    pub(super) fn rows<'py>(
        self: &Arc<Self>,
        py: Python<'py>,
        start: usize,
        length: usize,
    ) -> PyResult<Bound<'py, PyAny>> {
        Ok(Bound::new(py, Memory { held: self.clone(), start, length })?.into_any())
    }
}

/// A part of a buffer as a buffer of its own. `NumPy` keeps what a memoryview is of, not the memoryview: one of the
/// caller's bytearray would let it be resized below the array.
#[pyclass(frozen, module = "relay_accel._sbe")]
pub(crate) struct Memory {
    pub(super) held: Arc<Held>,
    pub(super) start: usize,
    pub(super) length: usize,
}

#[pymethods]
impl Memory {
    /// # Safety
    /// Called by the interpreter with a view that it owns.
    unsafe fn __getbuffer__(slf: Bound<'_, Self>, view: *mut ffi::Py_buffer, flags: c_int) -> PyResult<()> {
        let this = slf.get();
        // A constant has no bytes, and may stand behind the end of an older message.
        let bytes = this.held.bytes().get(this.start..this.start + this.length).unwrap_or_default();
        // SAFETY: the held buffer stays where it is as long as this object lives.
        unsafe { show(slf.as_any(), bytes, view, flags) }
    }
}

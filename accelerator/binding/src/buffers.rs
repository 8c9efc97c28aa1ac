//! Python buffers as byte slices, and back.

use std::ffi::{c_int, c_void};

use pyo3::buffer::PyBuffer;
use pyo3::exceptions::PyBufferError;
use pyo3::ffi;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList};

use crate::fast::bytes_of;

/// The bytes of a `bytes` object as they are, of anything else through its buffer (C-contiguous).
pub(crate) fn with_bytes<T>(payload: &Bound<'_, PyAny>, each: impl FnOnce(&[u8]) -> T) -> PyResult<T> {
    if let Ok(bytes) = payload.cast::<PyBytes>() {
        return Ok(each(bytes.as_bytes()));
    }
    // Items of any type are bytes to us.
    let view = pyo3::types::PyMemoryView::from(payload)?;
    let bytes = match view.call_method1("cast", ("B",)) {
        Ok(flat) => flat,
        Err(_) if view.getattr("nbytes")?.extract::<usize>()? == 0 => return Ok(each(&[])),
        Err(error) => return Err(error),
    };
    let buffer = PyBuffer::<u8>::get(&bytes)?;
    if !buffer.is_c_contiguous() {
        return Err(PyBufferError::new_err("expected a contiguous buffer"));
    }
    if buffer.len_bytes() == 0 {
        return Ok(each(&[]));
    }
    // SAFETY: a contiguous buffer of bytes that `buffer` holds; the interpreter's lock is held, so no Python code writes meanwhile.
    let slice = unsafe { std::slice::from_raw_parts(buffer.buf_ptr().cast::<u8>(), buffer.len_bytes()) };
    Ok(each(slice))
}

/// The bytes of a list of `bytes`, without a reference taken of each; `None` if anything in it is no plain `bytes`.
pub(crate) fn listed<'a>(list: &'a Bound<'_, PyList>) -> Option<Vec<&'a [u8]>> {
    let count = list.len();
    let mut all = Vec::with_capacity(count);
    for at in 0..count {
        // SAFETY: the list is as long as it was, since the interpreter's lock is held and no Python code runs.
        let item = unsafe { ffi::PyList_GetItem(list.as_ptr(), at as ffi::Py_ssize_t) };
        // SAFETY: the list keeps it alive, as above, until the call that gave the list returns.
        all.push(bytes_of(unsafe { Borrowed::from_ptr(list.py(), item) })?);
    }
    Some(all)
}

/// Fills a view of bytes, read-only; it keeps their owner alive.
///
/// # Safety
/// The view is null or the caller's to fill. The bytes stay where they are as long as their owner lives.
pub(crate) unsafe fn show(
    owner: &Bound<'_, PyAny>,
    bytes: &[u8],
    view: *mut ffi::Py_buffer,
    flags: c_int,
) -> PyResult<()> {
    if view.is_null() {
        return Err(PyBufferError::new_err("expected a view"));
    }
    let (first, length) = (bytes.as_ptr().cast_mut().cast::<c_void>(), bytes.len() as ffi::Py_ssize_t);
    // SAFETY: the caller's promise; the view takes a reference to the owner.
    let filled = unsafe { ffi::PyBuffer_FillInfo(view, owner.as_ptr(), first, length, 1, flags) };
    if filled == 0 { Ok(()) } else { Err(PyErr::fetch(owner.py())) }
}

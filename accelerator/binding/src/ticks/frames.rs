use pyo3::buffer::PyBuffer;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList};
use relay_accel_ticks::{Frame, next_frame};

#[pyfunction]
#[allow(clippy::needless_pass_by_value, reason = "PyO3 extracts owned values")]
pub(super) fn split_frames(
    py: Python<'_>,
    data: PyBuffer<u8>,
    size_max: usize,
) -> PyResult<(Bound<'_, PyList>, usize, bool)> {
    // One copy costs less than the objects that are made of it, and needs no `unsafe`.
    let bytes = data.to_vec(py).map_err(|_| PyValueError::new_err("expected bytes"))?;
    let messages = PyList::empty(py);
    let mut rest = bytes.as_slice();
    loop {
        match next_frame(rest, size_max) {
            Frame::Whole(message, later) => {
                messages.append(PyBytes::new(py, message))?;
                rest = later;
            }
            frame => return Ok((messages, bytes.len() - rest.len(), frame == Frame::Other)),
        }
    }
}

//! The link from a message class to its layout.

use std::sync::Arc;

use pyo3::exceptions::PyTypeError;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyType};
use relay_accel_codec::sbe::MessageView;

use crate::sbe::block::BlockView;
use crate::sbe::buffer::Held;
use crate::sbe::plan::BlockPlan;
use crate::sbe::{DecodeError, decode_error};

/// What a message's class knows of its layout.
#[pyclass(frozen, module = "relay_accel._sbe")]
pub(crate) struct Codec {
    pub(crate) plan: Arc<BlockPlan>,
}

impl Codec {
    pub(crate) fn view<'py>(
        &self,
        py: Python<'py>,
        class: &Bound<'py, PyType>,
        held: Arc<Held>,
        offset: usize,
        validate: bool,
    ) -> PyResult<Bound<'py, PyAny>> {
        let (start, length, version) = {
            let view = self.wrapped(&held, offset)?;
            if validate {
                view.check().map_err(decode_error)?;
            }
            let (start, length) = view.root().span();
            (offset + start, length, view.version)
        };
        BlockView { held, plan: self.plan.clone(), start, length, version }.object(py, class)
    }

    pub(super) fn wrapped<'h>(&'h self, held: &'h Held, offset: usize) -> PyResult<MessageView<'h>> {
        self.plan.wrapped(held.from(offset)?)
    }
}

#[pymethods]
impl Codec {
    /// Messages of this template back to back: what an array over them is, as of a group.
    #[pyo3(signature = (buffer, offset=0, count=None))]
    fn rows<'py>(
        &self,
        py: Python<'py>,
        buffer: &Bound<'py, PyAny>,
        offset: usize,
        count: Option<usize>,
    ) -> PyResult<(Bound<'py, PyDict>, Bound<'py, PyAny>, usize, usize)> {
        let layout = self.plan.layout();
        if !layout.is_fixed() {
            return Err(PyTypeError::new_err(format!(
                "{} has groups or data: it is not a fixed-length record",
                self.plan.name
            )));
        }
        let held = Held::of(buffer)?;
        let head_length = self.plan.schema.header.length;
        let bytes = held.from(offset)?;
        let (version, length) = if bytes.is_empty() || count == Some(0) {
            (self.plan.schema.version, layout.block_length)
        } else {
            let view = self.wrapped(&held, offset)?;
            (view.version, view.root().span().1)
        };
        let stride = head_length + length;
        let head = bytes.get(..head_length);
        let rows = bytes.chunks_exact(stride).take(count.unwrap_or(usize::MAX));
        let found = rows.take_while(|row| Some(&row[..head_length]) == head).count();
        let wanted = count.unwrap_or(bytes.len().div_ceil(stride));
        if found != wanted {
            let at = offset + found * stride;
            return Err(DecodeError::new_err(format!(
                "expected {wanted} whole messages {} with the same header, the one at byte {at} is not",
                self.plan.name
            )));
        }
        let dtype = crate::sbe::dtype::of_block(py, layout, self.plan.order(), version, length)?;
        let first = (offset + head_length).min(offset + bytes.len());
        let memory = held.rows(py, first, (found * stride).saturating_sub(head_length))?;
        Ok((dtype, memory, found, stride))
    }

    /// The layout as plain values.
    fn describe<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        crate::sbe::dtype::describe(py, &self.plan, self.plan.layout())
    }
}

pub(crate) fn codec<'py>(class: &Bound<'py, PyType>) -> PyResult<Bound<'py, Codec>> {
    let found = class.getattr(intern!(class.py(), "_codec"));
    let found = found.map_err(|_| PyTypeError::new_err("expected the class of a message"))?;
    Ok(found.cast_into::<Codec>()?)
}

//! The view of a repeating group.

use std::sync::{Arc, OnceLock};

use pyo3::exceptions::{PyIndexError, PyTypeError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList, PySlice};
use relay_accel_codec::sbe::{self};

use crate::sbe::block::BlockView;
use crate::sbe::buffer::Held;
use crate::sbe::plan::BlockPlan;
use crate::sbe::values::group_value;
use crate::sbe::{DecodeError, decode_error};

/// Entries of a group.
#[pyclass(frozen, sequence, module = "relay_accel._sbe")]
pub(crate) struct GroupView {
    pub(super) held: Arc<Held>,
    pub(super) parent: Arc<BlockPlan>,
    pub(super) index: usize,
    /// First byte of the dimensions in the buffer.
    pub(super) at: usize,
    pub(super) count: usize,
    pub(super) version: u32,
    /// First bytes of the entries, where they lie at different distances.
    pub(super) starts: OnceLock<Vec<usize>>,
}

impl GroupView {
    pub(super) fn plan(&self) -> &Arc<BlockPlan> {
        &self.parent.groups[self.index].1
    }

    pub(super) fn core(&self) -> PyResult<sbe::GroupView<'_>> {
        let (layout, bytes, order) = (self.parent.layout(), self.held.bytes(), self.parent.order());
        let before = sbe::BlockView::at(layout, bytes, self.at, 0, self.version, order).map_err(decode_error)?;
        let found = before.tail().group(&layout.groups[self.index]).map_err(decode_error)?;
        if found.len() != self.count {
            return Err(DecodeError::new_err("the buffer has changed: decode the message again"));
        }
        Ok(found)
    }

    pub(super) fn start_of(&self, group: &sbe::GroupView<'_>, index: usize) -> PyResult<usize> {
        let (first, length) = group.span();
        if group.is_contiguous() {
            return Ok(first + index * length);
        }
        if let Some(starts) = self.starts.get() {
            return Ok(starts[index]);
        }
        let mut starts = Vec::with_capacity(self.count);
        let mut at = first;
        for _ in 0..self.count {
            starts.push(at);
            at = group.entry_from(at).and_then(|entry| entry.end()).map_err(decode_error)?;
        }
        Ok(self.starts.get_or_init(|| starts)[index])
    }

    pub(super) fn entry<'py>(&self, py: Python<'py>, index: usize) -> PyResult<Bound<'py, PyAny>> {
        let group = self.core()?;
        let (start, length, plan) = (self.start_of(&group, index)?, group.span().1, self.plan().clone());
        let class = plan.class.get().map(|class| class.clone_ref(py));
        let class = class.ok_or_else(|| PyTypeError::new_err("the class of the entries is not made yet"))?;
        BlockView { held: self.held.clone(), plan, start, length, version: self.version }.object(py, class.bind(py))
    }
}

#[pymethods]
impl GroupView {
    fn __len__(&self) -> usize {
        self.count
    }

    fn __getitem__<'py>(&self, py: Python<'py>, index: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        if let Ok(slice) = index.cast::<PySlice>() {
            let range = slice.indices(self.count as isize)?;
            let indices = (0..range.slicelength).map(|step| range.start + step as isize * range.step);
            let entries = indices.map(|index| self.entry(py, index as usize)).collect::<PyResult<Vec<_>>>()?;
            return Ok(PyList::new(py, entries)?.into_any());
        }
        let index: isize = index.extract()?;
        let wrapped = if index < 0 { index + self.count as isize } else { index };
        match usize::try_from(wrapped) {
            Ok(found) if found < self.count => self.entry(py, found),
            _ => Err(PyIndexError::new_err(format!("entry {index} of a group of {}", self.count))),
        }
    }

    fn __iter__(slf: Bound<'_, Self>) -> GroupIterator {
        GroupIterator { group: slf.unbind(), next: 0 }
    }

    /// Return the entries as dicts of Python values.
    fn to_dicts<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyList>> {
        Ok(group_value(py, self.plan(), &self.core()?, self.version, false)?.0)
    }

    /// Return the entries as tuples of Python values.
    fn to_tuples<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyList>> {
        Ok(group_value(py, self.plan(), &self.core()?, self.version, true)?.0)
    }

    /// Return the entries' blocks as a read-only structured array of shape `(len,)`.
    fn to_numpy<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        slf.py().import("relay_accel.sbe_rows")?.call_method1("of_group", (slf,))
    }

    /// What an array over the entries is: dtype, memory of the blocks, count, and bytes from one to the next.
    fn sbe_rows<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyDict>, Bound<'py, PyAny>, usize, usize)> {
        let group = self.core()?;
        let (start, length) = group.span();
        let dtype = crate::sbe::dtype::of_block(py, &group.layout().block, self.parent.order(), self.version, length)?;
        if group.is_contiguous() {
            return Ok((dtype, self.held.rows(py, start, self.count * length)?, self.count, length));
        }
        let mut blocks = Vec::with_capacity(self.count * length);
        for entry in group.entries() {
            let (first, length) = entry.map_err(decode_error)?.span();
            blocks.extend_from_slice(&self.held.bytes()[first..first + length]);
        }
        Ok((dtype, PyBytes::new(py, &blocks).into_any(), self.count, length))
    }

    fn __repr__(&self) -> String {
        format!("<sbe group {} of {} entries>", self.plan().name, self.count)
    }
}

/// What `iter()` of a group is.
#[pyclass(module = "relay_accel._sbe")]
pub(crate) struct GroupIterator {
    pub(super) group: Py<GroupView>,
    pub(super) next: usize,
}

#[pymethods]
impl GroupIterator {
    fn __iter__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
        slf
    }

    fn __next__<'py>(&mut self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let group = self.group.get();
        if self.next >= group.count {
            return Ok(None);
        }
        self.next += 1;
        group.entry(py, self.next - 1).map(Some)
    }
}

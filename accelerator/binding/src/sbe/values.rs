//! Converts a whole block to a dict or a tuple.

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList, PyTuple};
use relay_accel_codec::sbe::{self};

use crate::sbe::decode_error;
use crate::sbe::plan::{BlockPlan, DataPlan};

/// A block as a dict or a tuple, and the byte behind it: one walk over the message.
pub(super) fn block_value<'py>(
    py: Python<'py>,
    plan: &BlockPlan,
    view: sbe::BlockView<'_>,
    version: u32,
    as_tuple: bool,
) -> PyResult<(Bound<'py, PyAny>, usize)> {
    let layout = view.layout();
    let mut values = Vec::with_capacity(plan.fields.len() + plan.groups.len() + plan.data.len());
    for (part, field) in plan.fields.iter().zip(&layout.fields) {
        values.push(match view.field_bytes(field).map_err(decode_error)? {
            Some(bytes) => part.value(py, bytes, plan.order(), version, as_tuple)?,
            None => py.None().into_bound(py),
        });
    }
    let mut tail = view.tail();
    for ((_, inner), layout) in plan.groups.iter().zip(&layout.groups) {
        let group = tail.group(layout).map_err(decode_error)?;
        let (list, end) = group_value(py, inner, &group, version, as_tuple)?;
        tail.go_on(end);
        values.push(list.into_any());
    }
    for (data, layout) in plan.data.iter().zip(&layout.data) {
        values.push(data_value(py, data, tail.data(layout).map_err(decode_error)?)?);
    }
    let value = if as_tuple {
        PyTuple::new(py, values)?.into_any()
    } else {
        let dict = PyDict::new(py);
        let (fields, groups) = (plan.fields.iter().map(|part| &part.key), plan.groups.iter().map(|(key, _)| key));
        for (key, value) in fields.chain(groups).chain(plan.data.iter().map(|data| &data.key)).zip(values) {
            dict.set_item(key.bind(py), value)?;
        }
        dict.into_any()
    };
    Ok((value, tail.position()))
}

pub(super) fn group_value<'py>(
    py: Python<'py>,
    plan: &BlockPlan,
    group: &sbe::GroupView<'_>,
    version: u32,
    as_tuple: bool,
) -> PyResult<(Bound<'py, PyList>, usize)> {
    let (list, mut at) = (PyList::empty(py), group.span().0);
    for _ in 0..group.len() {
        let entry = group.entry_from(at).map_err(decode_error)?;
        let (value, end) = block_value(py, plan, entry, version, as_tuple)?;
        list.append(value)?;
        at = end;
    }
    Ok((list, at))
}

pub(super) fn data_value<'py>(py: Python<'py>, data: &DataPlan, bytes: &[u8]) -> PyResult<Bound<'py, PyAny>> {
    match &data.text {
        Some(text) => text.decoded(py, data.key.bind(py).to_str()?, bytes),
        None => Ok(PyBytes::new(py, bytes).into_any()),
    }
}

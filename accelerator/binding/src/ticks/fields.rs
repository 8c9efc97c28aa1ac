use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyBytes;
use relay_accel_ticks::{FieldColumns, FieldKind};

use crate::batch::Batch;

/// The index of the field that it is a member of, its number, its kind, and the limit of a number.
type Field = (Option<usize>, u8, String, u64);
/// Presence, ends, numbers and text.
type Buffers<'py> = [Bound<'py, PyBytes>; 4];

#[pyfunction]
#[allow(clippy::needless_pass_by_value, reason = "PyO3 extracts owned values")]
pub(super) fn record_fields(
    py: Python<'_>,
    fields: Vec<Field>,
    type_id: u8,
    keys: Vec<PyBackedBytes>,
    values: Vec<PyBackedBytes>,
) -> PyResult<(Vec<usize>, Vec<Buffers<'_>>)> {
    let mut columns = empty(&fields)?;
    let counts =
        py.detach(|| keys.iter().zip(&values).map(|(key, value)| columns.add_record(type_id, key, value)).collect());
    Ok((counts, buffers(py, &columns)?))
}

#[pyfunction]
#[allow(clippy::needless_pass_by_value, reason = "PyO3 extracts owned values")]
pub(super) fn run_fields(
    py: Python<'_>,
    fields: Vec<Field>,
    runs: Vec<Py<Batch>>,
) -> PyResult<Option<Vec<Buffers<'_>>>> {
    let mut columns = empty(&fields)?;
    let is_read =
        py.detach(|| runs.iter().all(|run| columns.add_all(b"", &run.get().starting_at(0).collect::<Vec<_>>())));
    is_read.then(|| buffers(py, &columns)).transpose()
}

fn empty(fields: &[Field]) -> PyResult<FieldColumns> {
    let field = |(parent, number, name, limit): &Field| {
        let kind = match name.as_str() {
            "number" => FieldKind::Number(*limit),
            "text" => FieldKind::Text,
            "key" => FieldKind::Key,
            "list" => FieldKind::List,
            "steps" => FieldKind::Steps,
            "message" => FieldKind::Message,
            _ => return None,
        };
        Some((*parent, *number, kind))
    };
    let fields = fields.iter().map(field).collect::<Option<Vec<_>>>();
    let invalid = || PyValueError::new_err("expected fields of known kinds, each after the one that it is a member of");
    fields.and_then(|fields| FieldColumns::new(&fields)).ok_or_else(invalid)
}

fn buffers<'py>(py: Python<'py>, columns: &FieldColumns) -> PyResult<Vec<Buffers<'py>>> {
    let words = |numbers: &[i64]| {
        PyBytes::new_with(py, 8 * numbers.len(), |bytes| {
            for (word, number) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(numbers) {
                word.copy_from_slice(&number.to_ne_bytes());
            }
            Ok(())
        })
    };
    let mut found = Vec::new();
    for column in &columns.columns {
        let present = PyBytes::new(py, &column.present);
        found.push([present, words(&column.ends)?, words(&column.numbers)?, PyBytes::new(py, &column.text)]);
    }
    Ok(found)
}

//! Fetched records, decoded into the column layout of Arrow.

use std::ffi::c_int;

use pyo3::exceptions::PyIndexError;
use pyo3::prelude::*;
use relay_accel_log::batch::{for_each_header, for_each_record};

use super::raised;
use crate::buffers::{show, with_bytes};

const TYPICAL_RECORD_BYTES: usize = 64;

type Word = [u8; 8];
type Row<'a> = (i64, i64, Option<&'a [u8]>, Option<&'a [u8]>, Vec<(&'a str, Option<&'a [u8]>)>);

/// Arrow's `large_binary`. It takes no memory while all its values are null.
#[derive(Default)]
struct Binary {
    validity: Vec<u8>,
    bounds: Vec<Word>,
    data: Vec<u8>,
}

impl Binary {
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "a call costs more than the work for a null")]
    fn push(&mut self, row: usize, value: Option<&[u8]>) {
        if let Some(value) = value {
            if self.bounds.len() <= row {
                self.pad(row);
            }
            self.data.extend_from_slice(value);
            self.bounds.push(self.data.len().to_ne_bytes());
        }
    }

    /// Adds nulls until there are `rows`. Validity bits are set by default, so that values need not touch them.
    #[cold]
    fn pad(&mut self, rows: usize) {
        self.validity.resize(rows.div_ceil(8), 0xFF);
        for row in self.bounds.len().saturating_sub(1)..rows {
            self.validity[row / 8] &= !(1 << (row % 8));
        }
        self.bounds.resize(rows + 1, self.data.len().to_ne_bytes());
    }

    fn get(&self, row: usize) -> Option<&[u8]> {
        let bound = |index: usize| usize::from_ne_bytes(self.bounds[index]);
        (self.validity.get(row / 8)? >> (row % 8) & 1 == 1).then(|| &self.data[bound(row)..bound(row + 1)])
    }
}

#[pyclass(frozen, module = "relay_accel._log")]
#[derive(Default)]
pub(crate) struct Records {
    offsets: Vec<Word>,
    times_ns: Vec<Word>,
    keys: Binary,
    values: Binary,
    headers: Binary,
    #[pyo3(get)]
    next_offset: i64,
}

impl Records {
    pub(super) fn decode(batches: &[u8], offset: i64) -> relay_accel_log::Result<Self> {
        let mut all = Self::default();
        all.values.data.reserve(batches.len());
        for column in [&mut all.offsets, &mut all.times_ns, &mut all.values.bounds] {
            column.reserve(batches.len() / TYPICAL_RECORD_BYTES);
        }
        all.next_offset = for_each_record(batches, offset, |record| {
            let (row, mut time_ns) = (all.offsets.len(), record.time_ms.saturating_mul(1_000_000));
            if !record.headers.is_empty() {
                for_each_header(record.headers, |name, value| {
                    // An append time overrides the publisher's.
                    let exact = value
                        .filter(|_| name == "relay.ns")
                        .and_then(|bytes| bytes.try_into().ok())
                        .map(i64::from_le_bytes);
                    time_ns = exact.filter(|exact| exact / 1_000_000 == record.time_ms).unwrap_or(time_ns);
                });
                all.headers.push(row, Some(record.headers));
            }
            all.offsets.push(record.offset.to_ne_bytes());
            all.times_ns.push(time_ns.to_ne_bytes());
            all.keys.push(row, record.key);
            all.values.push(row, record.value);
        })?;
        for column in [&mut all.keys, &mut all.values, &mut all.headers] {
            if !column.bounds.is_empty() {
                column.pad(all.offsets.len());
            }
        }
        Ok(all)
    }

    fn parts(&self) -> [&[u8]; 8] {
        let Self { offsets, times_ns, keys, values, .. } = self;
        [
            offsets.as_flattened(),
            times_ns.as_flattened(),
            &keys.validity,
            keys.bounds.as_flattened(),
            &keys.data,
            &values.validity,
            values.bounds.as_flattened(),
            &values.data,
        ]
    }
}

#[pymethods]
impl Records {
    #[new]
    fn new(batches: &Bound<'_, PyAny>, offset: i64) -> PyResult<Self> {
        with_bytes(batches, |batches| Self::decode(batches, offset))?.map_err(raised)
    }

    fn __len__(&self) -> usize {
        self.offsets.len()
    }

    fn offset(&self, row: usize) -> i64 {
        self.offsets.get(row).copied().map_or(self.next_offset, i64::from_ne_bytes)
    }

    fn row(&self, row: usize) -> PyResult<Row<'_>> {
        let (time_ns, mut headers) = (self.times_ns.get(row).ok_or_else(|| PyIndexError::new_err(row))?, Vec::new());
        for_each_header(self.headers.get(row).unwrap_or_default(), |name, value| headers.push((name, value)));
        Ok((self.offset(row), i64::from_ne_bytes(*time_ns), self.keys.get(row), self.values.get(row), headers))
    }

    fn values(&self, start: usize, stop: usize) -> Vec<Option<&[u8]>> {
        (start..stop.min(self.offsets.len())).map(|row| self.values.get(row)).collect()
    }

    fn buffers(this: &Bound<'_, Self>) -> Vec<Part> {
        (0..this.get().parts().len()).map(|index| Part(this.clone().unbind(), index)).collect()
    }
}

/// One buffer of a `Records`, which it keeps alive.
#[pyclass(frozen, module = "relay_accel._log")]
struct Part(Py<Records>, usize);

#[pymethods]
impl Part {
    unsafe fn __getbuffer__(this: Bound<'_, Self>, view: *mut pyo3::ffi::Py_buffer, flags: c_int) -> PyResult<()> {
        let Self(records, index) = this.get();
        // SAFETY: Python passes a view to fill, and the records are frozen and live as long as this part.
        unsafe { show(this.as_any(), records.get().parts()[*index], view, flags) }
    }
}

#[pyfunction]
pub(super) fn xxh3(data: &[u8]) -> u64 {
    twox_hash::XxHash3_64::oneshot(data)
}

//! Record batches from Python values.

use pyo3::prelude::*;
use pyo3::pybacked::{PyBackedBytes, PyBackedStr};
use pyo3::types::{PyBytes, PyList};
use relay_accel_log::batch::{self, Producer, Record, encode_headers};
use relay_accel_log::{Compression, now_ms};

use super::{invalid, raised};
use crate::buffers::with_bytes;

/// The most that lengths and deltas add to a record.
const RECORD_OVERHEAD_MAX: usize = 32;

#[pyclass(module = "relay_accel._log")]
pub(crate) struct BatchBuilder(batch::BatchBuilder);

impl BatchBuilder {
    /// An empty batch takes any record.
    #[inline]
    fn push_within(&mut self, record: &Record<'_>, limit: usize) -> bool {
        let size = record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len) + record.headers.len();
        let fits = self.0.count() == 0 || self.0.length() + size + RECORD_OVERHEAD_MAX <= limit;
        if fits {
            self.0.push(record);
        }
        fits
    }

    #[inline]
    fn push_object(&mut self, value: &Bound<'_, PyAny>, record: &Record<'_>, limit: usize) -> PyResult<bool> {
        match value.cast_exact::<PyBytes>() {
            Ok(bytes) => Ok(self.push_within(&Record { value: Some(bytes.as_bytes()), ..*record }, limit)),
            Err(_) if value.is_none() => Ok(self.push_within(record, limit)),
            Err(_) => with_bytes(value, |bytes| self.push_within(&Record { value: Some(bytes), ..*record }, limit)),
        }
    }
}

#[pymethods]
impl BatchBuilder {
    #[new]
    fn new() -> Self {
        Self(batch::BatchBuilder::default())
    }

    fn __len__(&self) -> usize {
        self.0.count()
    }

    #[getter]
    fn nbytes(&self) -> usize {
        self.0.length()
    }

    fn clear(&mut self) {
        self.0.clear();
    }

    fn push(
        &mut self,
        value: &Bound<'_, PyAny>,
        key: Option<&[u8]>,
        time_ms: Option<i64>,
        headers: Option<Vec<(PyBackedStr, Option<PyBackedBytes>)>>,
        limit: usize,
    ) -> PyResult<bool> {
        let headers =
            headers.map_or_default(|all| encode_headers(all.iter().map(|(name, value)| (&**name, value.as_deref()))));
        self.push_object(
            value,
            &Record { time_ms: time_ms.unwrap_or_else(now_ms), key, headers: &headers, ..Record::default() },
            limit,
        )
    }

    fn extend(
        &mut self,
        values: &Bound<'_, PyList>,
        mut start: usize,
        key: Option<&[u8]>,
        limit: usize,
    ) -> PyResult<usize> {
        let (record, count) = (Record { time_ms: now_ms(), key, ..Record::default() }, values.len());
        while start < count && self.push_object(&values.get_item(start)?, &record, limit)? {
            start += 1;
        }
        Ok(start)
    }

    fn extend_packed(
        &mut self,
        data: &Bound<'_, PyAny>,
        bounds: &[u8],
        mut start: usize,
        key: Option<&[u8]>,
        limit: usize,
    ) -> PyResult<usize> {
        let (record, bounds) = (Record { time_ms: now_ms(), key, ..Record::default() }, bounds.as_chunks().0);
        with_bytes(data, |data| {
            while let Some([from, to, ..]) = bounds.get(start..) {
                let value = data
                    .get(usize::from_ne_bytes(*from)..usize::from_ne_bytes(*to))
                    .ok_or_else(|| invalid(format!("value {start} lies outside its buffer")))?;
                if !self.push_within(&Record { value: Some(value), ..record }, limit) {
                    break;
                }
                start += 1;
            }
            Ok(start)
        })?
    }

    #[pyo3(signature = (compression, producer=None))]
    fn build<'py>(
        &self,
        py: Python<'py>,
        compression: &str,
        producer: Option<(i64, i16, i32)>,
    ) -> PyResult<Bound<'py, PyBytes>> {
        let producer = producer.map_or(Producer::NONE, |(id, epoch, sequence)| Producer { id, epoch, sequence });
        Ok(PyBytes::new(py, &py.detach(|| self.encode(compression, producer)).map_err(raised)?))
    }
}

impl BatchBuilder {
    pub(super) fn encode(&self, compression: &str, producer: Producer) -> relay_accel_log::Result<Vec<u8>> {
        self.0.build(Compression::named(compression)?, producer)
    }
}

//! Selects the records that a publication forwards.

use std::sync::{Arc, Mutex, PoisonError};

use pyo3::prelude::*;

/// Sorted, and none is a prefix of another, so only a record's predecessor can match it.
#[derive(Default)]
pub(super) struct Prefixes(Vec<Vec<u8>>);

impl Prefixes {
    pub(super) fn matches(&self, record: &[u8]) -> bool {
        let after = self.0.partition_point(|prefix| prefix.as_slice() <= record);
        self.0[..after].last().is_some_and(|prefix| record.starts_with(prefix))
    }
}

/// Passes records that start with one of its prefixes; none at first.
#[pyclass(frozen, module = "relay_accel._net")]
pub(crate) struct PrefixFilter(Mutex<Arc<Prefixes>>);

impl PrefixFilter {
    pub(super) fn current(&self) -> Arc<Prefixes> {
        Arc::clone(&self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[pymethods]
impl PrefixFilter {
    #[new]
    fn new() -> Self {
        Self(Mutex::default())
    }

    /// Replace the prefixes, from any thread.
    fn set(&self, mut prefixes: Vec<Vec<u8>>) {
        prefixes.sort();
        prefixes.dedup_by(|later, kept| later.starts_with(kept));
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(Prefixes(prefixes));
    }
}

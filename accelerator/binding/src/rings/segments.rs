//! Named segments: their directory, and the methods that they all have.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use relay_accel_core::memory::{HugePages, SegmentDirectory, SegmentName, SegmentOptions};
use relay_accel_core::ring::CreateOptions;

use crate::errors::{detached, raised};

pub(crate) fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_function(wrap_pyfunction!(default_directory, module)?)?;
    module.add_function(wrap_pyfunction!(segment_names, module)?)?;
    module.add_function(wrap_pyfunction!(unlink, module)?)
}

/// A checked directory and name.
pub(crate) fn place(py: Python<'_>, directory: Option<&str>, name: &str) -> PyResult<(SegmentDirectory, SegmentName)> {
    let name = SegmentName::new(name).map_err(|error| raised(py, error))?;
    Ok((opened(py, directory)?, name))
}

fn opened(py: Python<'_>, directory: Option<&str>) -> PyResult<SegmentDirectory> {
    let path = directory.map_or_else(SegmentDirectory::default_path, Into::into);
    detached(py, || SegmentDirectory::open(path))
}

pub(crate) fn mapped(pre_fault: bool, huge_pages: bool) -> SegmentOptions {
    SegmentOptions { pre_fault, huge_pages }
}

pub(crate) fn created(pre_fault: bool, huge_pages: bool, replace_stale: bool) -> CreateOptions {
    CreateOptions { segment: mapped(pre_fault, huge_pages), replace_stale }
}

/// Return where named segments lie when nothing else is said: below /dev/shm, for this user alone.
#[pyfunction]
fn default_directory() -> String {
    SegmentDirectory::default_path().to_string_lossy().into_owned()
}

/// Return the names in a directory, sorted.
#[pyfunction]
#[pyo3(signature = (*, directory=None))]
fn segment_names(py: Python<'_>, directory: Option<&str>) -> PyResult<Vec<String>> {
    let directory = opened(py, directory)?;
    let names = detached(py, || directory.names())?;
    Ok(names.into_iter().map(|name| name.as_str().to_owned()).collect())
}

/// Remove a name; who has the segment open keeps it. Return whether there was one.
#[pyfunction]
#[pyo3(signature = (name, *, directory=None))]
fn unlink(py: Python<'_>, name: &str, directory: Option<&str>) -> PyResult<bool> {
    let (directory, name) = place(py, directory, name)?;
    detached(py, || directory.unlink(&name))
}

/// What came of asking for huge pages, in words.
pub(crate) fn pages(of: &HugePages) -> String {
    match of {
        HugePages::NotAsked => "not asked for".into(),
        HugePages::Advised { mapped_bytes } => format!("{mapped_bytes} bytes in huge pages"),
        HugePages::Unavailable { reason } => format!("unavailable: {reason}"),
    }
}

/// How an object came by its segment.
#[derive(Default)]
pub(crate) struct Origin {
    pub(crate) name: String,
    directory: String,
    /// A process id and not a flag, so that a forked child does not unlink its parent's segment.
    pub(crate) creator_pid: Option<u32>,
}

impl Origin {
    pub(crate) fn opened(directory: &SegmentDirectory, name: &str) -> Self {
        Self { name: name.into(), directory: directory.path().to_string_lossy().into(), creator_pid: None }
    }

    pub(crate) fn created(directory: &SegmentDirectory, name: &str) -> Self {
        Self { creator_pid: Some(std::process::id()), ..Self::opened(directory, name) }
    }

    /// A picklable callable that opens a name in the same directory.
    pub(crate) fn opener<'py>(&self, class: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        let reopen = class.py().import("relay_accel.transport")?.getattr("reopen")?;
        class.py().import("functools")?.call_method1("partial", (reopen, class, &self.directory))
    }
}

/// What every named segment can be asked.
macro_rules! named_segment {
    ($class:ident, $field:ident) => {
        #[pymethods]
        impl $class {
            fn __enter__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
                slf
            }

            /// Unlink the segment if this object created it.
            #[pyo3(signature = (*_args))]
            fn __exit__(slf: &Bound<'_, Self>, _args: &Bound<'_, PyAny>) -> PyResult<()> {
                if slf.borrow().origin.creator_pid == Some(std::process::id()) {
                    Self::unlink(slf, 1.0)?;
                }
                Ok(())
            }

            /// Pickle as a reference: unpickling opens the segment by name.
            fn __reduce__<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyAny>, (String,))> {
                self.shared()?;
                Ok((self.origin.opener(py.get_type::<Self>().as_any())?, (self.origin.name.clone(),)))
            }

            /// Name of the segment; None on the heap.
            #[getter]
            fn name(&self) -> Option<String> {
                self.$field.as_ref().map(|_| self.origin.name.clone())
            }

            /// When the segment was made, since 1970: tells it from a later one of the same name.
            #[getter]
            fn epoch_ns(&self) -> PyResult<u64> {
                Ok(self.shared()?.epoch_ns())
            }

            /// Return state and process id of who made the segment.
            fn creator(&self) -> PyResult<(&'static str, u32)> {
                Ok(crate::rings::state::described(self.shared()?.creator()))
            }

            /// Whether its creator and all who held an end are proven dead or have left.
            #[getter]
            fn is_stale(&self) -> PyResult<bool> {
                Ok(self.shared()?.is_stale())
            }

            /// Whether the name still leads to this segment.
            #[getter]
            fn is_named(&self) -> PyResult<bool> {
                Ok(self.shared()?.is_named())
            }

            /// Remove the name if it still leads here; return whether it did.
            ///
            /// Args: timeout: seconds to wait, at most, for a process that changes the directory; others run meanwhile.
            ///
            /// Raises StorageError: LOCK_BUSY, and the name stays: `create(replace_stale=True)` replaces it when
            /// everybody who used the segment is gone.
            #[pyo3(signature = (*, timeout=1.0))]
            fn unlink(slf: &Bound<'_, Self>, timeout: f64) -> PyResult<bool> {
                let wait = crate::waiting::timeout(Some(timeout))?;
                // Not borrowed while it waits: other threads may use it.
                let shared = slf.borrow().shared()?.clone();
                crate::errors::detached(slf.py(), || shared.unlink_within(wait))
            }

            /// Raise SegmentError (TERM_LENGTH_MISMATCH) when the file was cut: stop using it then.
            fn verify_length(&self, py: Python<'_>) -> PyResult<()> {
                self.shared()?.verify_length().map_err(|error| crate::errors::raised(py, error))
            }

            /// What came of asking for huge pages, in words.
            #[getter]
            fn huge_pages(&self) -> PyResult<String> {
                Ok(crate::rings::segments::pages(self.shared()?.huge_pages()))
            }
        }
    };
}
pub(crate) use named_segment;

pub(crate) fn not_shared() -> PyErr {
    PyValueError::new_err("expected a named segment; this one is on the heap")
}

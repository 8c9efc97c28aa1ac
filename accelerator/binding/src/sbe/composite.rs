//! The view of a composite.

use std::sync::{Arc, Mutex};

use pyo3::exceptions::{PyKeyError, PyTypeError};
use pyo3::prelude::*;
use relay_accel_codec::sbe::{self};

use crate::sbe::buffer::Held;
use crate::sbe::classes::{Parts, Seed};
use crate::sbe::plan::{CompositePlan, Kind};
use crate::sbe::{decode_error, seeded};

/// A composite in a buffer; base of the classes that schemas make.
#[pyclass(frozen, subclass, module = "relay_accel._sbe")]
pub(crate) struct CompositeView {
    pub(super) held: Arc<Held>,
    pub(super) plan: Arc<CompositePlan>,
    pub(super) start: usize,
    pub(super) length: usize,
    pub(super) version: u32,
    pub(super) order: sbe::ByteOrder,
}

impl CompositeView {
    pub(super) fn object(self, py: Python<'_>) -> PyResult<Bound<'_, PyAny>> {
        let class = self.plan.class.clone_ref(py);
        seeded(py, class.bind(py), Seed(Mutex::new(Some(Parts::Composite(self)))))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        // One of constants alone has no bytes, and may stand behind the end of an older message.
        self.held.bytes().get(self.start..self.start + self.length).unwrap_or_default()
    }

    pub(super) fn member<'py>(&self, py: Python<'py>, index: usize) -> PyResult<Bound<'py, PyAny>> {
        let (part, member) = (&self.plan.parts[index], &self.plan.layout().members[index]);
        let found = sbe::member_bytes(member, self.bytes(), self.version).map_err(decode_error)?;
        let Some(bytes) = found else { return Ok(py.None().into_bound(py)) };
        if let Kind::Composite(plan) = &part.kind {
            let (held, plan, start) = (self.held.clone(), plan.clone(), self.start + member.offset);
            return Self { held, plan, start, length: bytes.len(), version: self.version, order: self.order }
                .object(py);
        }
        part.value(py, bytes, self.order, self.version, false)
    }
}

#[pymethods]
impl CompositeView {
    #[new]
    fn new(seed: &Bound<'_, PyAny>) -> PyResult<Self> {
        match Seed::take(seed)? {
            Parts::Composite(view) => Ok(view),
            Parts::Block(_) => Err(PyTypeError::new_err("views are made by decode()")),
        }
    }

    /// Return the members as a dict of Python values.
    fn to_dict<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.plan.value(py, self.bytes(), self.order, self.version, false)
    }

    /// Return the members as a tuple of Python values.
    fn to_tuple<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.plan.value(py, self.bytes(), self.order, self.version, true)
    }

    fn __getitem__<'py>(&self, py: Python<'py>, name: &str) -> PyResult<Bound<'py, PyAny>> {
        let index = self.plan.layout().members.iter().position(|member| member.name == name);
        self.member(py, index.ok_or_else(|| PyKeyError::new_err(name.to_owned()))?)
    }

    fn __repr__(&self) -> String {
        format!("<sbe composite {} at byte {}>", self.plan.layout().name, self.start)
    }
}

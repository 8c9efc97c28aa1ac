//! The view of a message or of one group entry.

use std::sync::{Arc, Mutex, OnceLock};

use pyo3::exceptions::{PyKeyError, PyTypeError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyString, PyType};
use relay_accel_codec::sbe::{self};

use crate::sbe::buffer::Held;
use crate::sbe::classes::{Parts, Seed, What};
use crate::sbe::codec::codec;
use crate::sbe::composite::CompositeView;
use crate::sbe::group::GroupView;
use crate::sbe::plan::{BlockPlan, Kind};
use crate::sbe::values::block_value;
use crate::sbe::{decode_error, seeded};

/// A message or one entry of a group; base of the classes that schemas make.
#[pyclass(frozen, subclass, module = "relay_accel._sbe")]
pub(crate) struct BlockView {
    pub(crate) held: Arc<Held>,
    pub(crate) plan: Arc<BlockPlan>,
    /// First byte of the block in the buffer, and its length as the message says it.
    pub(super) start: usize,
    pub(super) length: usize,
    pub(super) version: u32,
}

impl BlockView {
    pub(crate) fn core(&self) -> PyResult<sbe::BlockView<'_>> {
        let (layout, bytes, order) = (self.plan.layout(), self.held.bytes(), self.plan.order());
        sbe::BlockView::at(layout, bytes, self.start, self.length, self.version, order).map_err(decode_error)
    }

    pub(super) fn section<'py>(&self, py: Python<'py>, what: What, index: usize) -> PyResult<Bound<'py, PyAny>> {
        match what {
            What::Group => self.group(py, index),
            What::Data => {
                let (bytes, start) = self.core()?.data_at(index).map_err(decode_error)?;
                let data = &self.plan.data[index];
                match &data.text {
                    Some(text) => text.decoded(py, data.key.bind(py).to_str()?, bytes),
                    None => self.held.memory(py, start, bytes.len()),
                }
            }
            _ => self.field(py, index),
        }
    }

    pub(super) fn field<'py>(&self, py: Python<'py>, index: usize) -> PyResult<Bound<'py, PyAny>> {
        let core = self.core()?;
        let (part, field) = (&self.plan.fields[index], &core.layout().fields[index]);
        let Some(bytes) = core.field_bytes(field).map_err(decode_error)? else { return Ok(py.None().into_bound(py)) };
        if let Kind::Composite(plan) = &part.kind {
            let (held, plan, start) = (self.held.clone(), plan.clone(), self.start + field.offset);
            return CompositeView {
                held,
                plan,
                start,
                length: bytes.len(),
                version: self.version,
                order: self.plan.order(),
            }
            .object(py);
        }
        part.value(py, bytes, self.plan.order(), self.version, false)
    }

    pub(super) fn group<'py>(&self, py: Python<'py>, index: usize) -> PyResult<Bound<'py, PyAny>> {
        let core = self.core()?;
        let mut at = self.start + self.length;
        let mut tail = core.tail();
        for layout in &core.layout().groups[..index] {
            at = tail.group(layout).and_then(|group| group.end()).map_err(decode_error)?;
            tail.go_on(at);
        }
        let found = tail.group(&core.layout().groups[index]).map_err(decode_error)?;
        let view = GroupView {
            held: self.held.clone(),
            parent: self.plan.clone(),
            index,
            at,
            count: found.len(),
            version: self.version,
            starts: OnceLock::new(),
        };
        Ok(Bound::new(py, view)?.into_any())
    }

    pub(super) fn position(&self, py: Python<'_>, name: &str) -> Option<(What, usize)> {
        let is = |key: &Py<PyString>| key.bind(py).to_str().is_ok_and(|key| key == name);
        let (fields, groups, data) = (&self.plan.fields, &self.plan.groups, &self.plan.data);
        fields
            .iter()
            .position(|part| is(&part.key))
            .map(|index| (What::Field, index))
            .or_else(|| groups.iter().position(|(key, _)| is(key)).map(|index| (What::Group, index)))
            .or_else(|| data.iter().position(|data| is(&data.key)).map(|index| (What::Data, index)))
    }

    pub(crate) fn object<'py>(self, py: Python<'py>, class: &Bound<'py, PyType>) -> PyResult<Bound<'py, PyAny>> {
        seeded(py, class, Seed(Mutex::new(Some(Parts::Block(self)))))
    }
}

#[pymethods]
impl BlockView {
    #[new]
    fn new(seed: &Bound<'_, PyAny>) -> PyResult<Self> {
        match Seed::take(seed)? {
            Parts::Block(view) => Ok(view),
            Parts::Composite(_) => Err(PyTypeError::new_err("views are made by decode()")),
        }
    }

    /// Return a view of the message at `offset`; its header is checked, fields when they are read.
    ///
    /// Args: buffer: holds the message. offset: of its first byte. validate: look at the whole message first: that
    /// all of it is there, and that the schema knows every enum's value. Costs one walk over it.
    ///
    /// Raises DecodeError: of another schema or template, or header and root are cut off; with `validate` also an
    /// enum's value that is unknown, or null where it is required: the text has its path and byte.
    #[classmethod]
    #[pyo3(signature = (buffer, offset=0, *, validate=false))]
    fn decode<'py>(
        class: &Bound<'py, PyType>,
        buffer: &Bound<'py, PyAny>,
        offset: usize,
        validate: bool,
    ) -> PyResult<Bound<'py, PyAny>> {
        codec(class)?.get().view(class.py(), class, Held::of(buffer)?, offset, validate)
    }

    /// Write a message, header included; return its bytes, or its length where `into` is given.
    ///
    /// Args: values: fields by name, groups as sequences of mappings, data as str or bytes; or a view. Left out: null
    /// where that is allowed, empty for groups and data. into: writable buffer; it stays as it was when the message
    /// is refused. offset: where in it. fields: more values, over the first.
    ///
    /// Raises EncodeError: a required field is missing, a value does not fit, a name is unknown, or the buffer is too
    /// short.
    #[classmethod]
    #[pyo3(signature = (values=None, /, *, into=None, offset=0, **fields))]
    fn encode<'py>(
        class: &Bound<'py, PyType>,
        values: Option<&Bound<'py, PyAny>>,
        into: Option<&Bound<'py, PyAny>>,
        offset: usize,
        fields: Option<&Bound<'py, PyDict>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let py = class.py();
        let codec = codec(class)?;
        let given = crate::sbe::encode::given(py, values, fields)?;
        if let Some(buffer) = into {
            let length = crate::sbe::encode::into_buffer(py, &codec.get().plan, &given, buffer, offset)?;
            return Ok(length.into_pyobject(py)?.into_any());
        }
        let bytes = crate::sbe::encode::to_vec(py, &codec.get().plan, &given)?;
        Ok(PyBytes::new(py, &bytes).into_any())
    }

    /// Return a view of a new message of these values.
    #[classmethod]
    fn from_dict<'py>(class: &Bound<'py, PyType>, values: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        let py = class.py();
        let codec = codec(class)?;
        let given = crate::sbe::encode::given(py, Some(values), None)?;
        let bytes = PyBytes::new(py, &crate::sbe::encode::to_vec(py, &codec.get().plan, &given)?);
        codec.get().view(py, class, Held::of(bytes.as_any())?, 0, false)
    }

    /// Return all values by name, copied: composites as dicts, groups as lists of dicts, data as str or bytes.
    fn to_dict<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        Ok(block_value(py, &self.plan, self.core()?, self.version, false)?.0)
    }

    /// Return all values in the order of the schema, copied.
    fn to_tuple<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        Ok(block_value(py, &self.plan, self.core()?, self.version, true)?.0)
    }

    /// Return all values as JSON: enums and sets by name, bytes in base64.
    #[pyo3(signature = (*, indent=None))]
    fn to_json<'py>(slf: &Bound<'py, Self>, indent: Option<usize>) -> PyResult<Bound<'py, PyAny>> {
        let values = slf.get().to_dict(slf.py())?;
        slf.py().import("relay_accel.sbe_rows")?.call_method1("to_json", (values, indent))
    }

    /// Version of the schema that wrote the message.
    #[getter]
    fn sbe_version(&self) -> u32 {
        self.version
    }

    /// Bytes that the message says its block has.
    #[getter]
    fn sbe_block_length(&self) -> usize {
        self.length
    }

    /// Bytes of the message with its header, or of the entry, with groups and data.
    #[getter]
    fn sbe_length(&self) -> PyResult<usize> {
        let end = self.core()?.end().map_err(decode_error)?;
        let head = if self.plan.is_root() { self.plan.schema.header.length } else { 0 };
        Ok(end - self.start + head)
    }

    /// Bytes of a field as they are, without a copy; None where it is newer than the message.
    fn sbe_raw<'py>(&self, py: Python<'py>, name: &str) -> PyResult<Option<Bound<'py, PyAny>>> {
        let core = self.core()?;
        let field = core.layout().fields.iter().find(|field| field.name == name);
        let field = field.ok_or_else(|| PyKeyError::new_err(name.to_owned()))?;
        match core.field_bytes(field).map_err(decode_error)? {
            Some(bytes) => self.held.memory(py, self.start + field.offset, bytes.len()).map(Some),
            None => Ok(None),
        }
    }

    fn __getitem__<'py>(&self, py: Python<'py>, name: &str) -> PyResult<Bound<'py, PyAny>> {
        let (what, index) = self.position(py, name).ok_or_else(|| PyKeyError::new_err(name.to_owned()))?;
        self.section(py, what, index)
    }

    fn __repr__(&self) -> String {
        format!("<sbe {} at byte {}, version {}>", self.plan.name, self.start, self.version)
    }
}

//! Builds a Python class for each message, group and composite of a schema.

use std::sync::{Arc, Mutex, PoisonError};

use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString, PyTuple, PyType};
use relay_accel_codec::sbe::Composite;

use crate::sbe::block::BlockView;
use crate::sbe::codec::Codec;
use crate::sbe::composite::CompositeView;
use crate::sbe::plan::{BlockPlan, Kind, Part};

/// What a view is made of; no Python code can make one.
#[pyclass(frozen, module = "relay_accel._sbe")]
pub(crate) struct Seed(pub(super) Mutex<Option<Parts>>);

pub(super) enum Parts {
    Block(BlockView),
    Composite(CompositeView),
}

impl Seed {
    pub(super) fn take(seed: &Bound<'_, PyAny>) -> PyResult<Parts> {
        let seed = seed.cast::<Self>().map_err(|_| PyTypeError::new_err("views are made by decode()"))?;
        let parts = seed.get().0.lock().unwrap_or_else(PoisonError::into_inner).take();
        parts.ok_or_else(|| PyTypeError::new_err("views are made by decode()"))
    }
}

#[derive(Clone, Copy)]
pub(super) enum What {
    Field,
    Group,
    Data,
    Member,
}

/// An attribute of a view's class.
#[pyclass(frozen, module = "relay_accel._sbe", name = "Attribute")]
pub(crate) struct SectionDescriptor {
    /// Address of the plan of its class: with another class's view it would read wrong places.
    pub(super) plan: usize,
    pub(super) what: What,
    pub(super) index: usize,
    #[pyo3(get, name = "__name__")]
    pub(super) name: String,
}

#[pymethods]
impl SectionDescriptor {
    fn __get__<'py>(
        slf: &Bound<'py, Self>,
        view: Option<&Bound<'py, PyAny>>,
        owner: Option<&Bound<'py, PyAny>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let _ = owner;
        let (py, this) = (slf.py(), slf.get());
        let Some(view) = view else { return Ok(slf.clone().into_any()) };
        if let (What::Member, Ok(view)) = (this.what, view.cast::<CompositeView>()) {
            if std::ptr::from_ref(view.get().plan.layout()).addr() == this.plan {
                return view.get().member(py, this.index);
            }
        } else if let Ok(view) = view.cast::<BlockView>()
            && Arc::as_ptr(&view.get().plan).addr() == this.plan
        {
            return view.get().section(py, this.what, this.index);
        }
        Err(PyTypeError::new_err(format!("attribute {} belongs to another class", this.name)))
    }

    fn __repr__(&self) -> String {
        format!("<sbe attribute {}>", self.name)
    }
}

/// Names of the views' own methods: a field of such a name is reached by `view["name"]`.
pub(super) const OWN: [&str; 8] =
    ["decode", "encode", "from_dict", "to_dict", "to_tuple", "to_json", "to_numpy", "mro"];

/// The class of a message, or of a group's entries.
pub(crate) fn block_class(py: Python<'_>, plan: &Arc<BlockPlan>) -> PyResult<Py<PyType>> {
    let (names, annotations) = (PyDict::new(py), PyDict::new(py));
    let address = Arc::as_ptr(plan).addr();
    let add = |key: &Py<PyString>, what: What, index: usize, annotation: String| -> PyResult<()> {
        let name = key.bind(py).to_string();
        if OWN.contains(&name.as_str()) || name.starts_with("sbe_") || name.starts_with("__") || name == "_codec" {
            return Ok(());
        }
        names.set_item(&name, SectionDescriptor { plan: address, what, index, name: name.clone() })?;
        annotations.set_item(name, annotation)
    };
    for (index, part) in plan.fields.iter().enumerate() {
        add(&part.key, What::Field, index, part.annotation(py)?)?;
    }
    for (index, (key, group)) in plan.groups.iter().enumerate() {
        add(key, What::Group, index, format!("GroupView[{}]", group.name))?;
    }
    for (index, data) in plan.data.iter().enumerate() {
        let annotation = if data.text.is_some() { "str" } else { "memoryview" };
        add(&data.key, What::Data, index, annotation.into())?;
    }
    names.set_item("__annotations__", annotations)?;
    names.set_item("__slots__", PyTuple::empty(py))?;
    names.set_item("__module__", "relay_accel.sbe")?;
    if plan.is_root() {
        let message = &plan.schema.messages[plan.message];
        names.set_item("_codec", Codec { plan: plan.clone() })?;
        names.set_item("sbe_id", message.id)?;
        names.set_item("sbe_name", &message.name)?;
        names.set_item("__doc__", message.note.description.as_deref())?;
    }
    made_class(py, &plan.name, py.get_type::<BlockView>(), names)
}

/// The class of a composite.
pub(crate) fn composite_class(py: Python<'_>, layout: &Composite, parts: &[Part]) -> PyResult<Py<PyType>> {
    let (names, annotations) = (PyDict::new(py), PyDict::new(py));
    let plan = std::ptr::from_ref(layout).addr();
    for (index, part) in parts.iter().enumerate() {
        let name = part.key.bind(py).to_string();
        if !OWN.contains(&name.as_str()) && !name.starts_with("__") {
            names.set_item(&name, SectionDescriptor { plan, what: What::Member, index, name: name.clone() })?;
            annotations.set_item(name, part.annotation(py)?)?;
        }
    }
    names.set_item("__annotations__", annotations)?;
    names.set_item("__slots__", PyTuple::empty(py))?;
    names.set_item("__module__", "relay_accel.sbe")?;
    names.set_item("__doc__", layout.note.description.as_deref())?;
    made_class(py, &layout.name, py.get_type::<CompositeView>(), names)
}

pub(super) fn made_class(
    py: Python<'_>,
    name: &str,
    base: Bound<'_, PyType>,
    names: Bound<'_, PyDict>,
) -> PyResult<Py<PyType>> {
    let made = py.get_type::<PyType>().call1((name, (base,), names))?;
    Ok(made.cast_into::<PyType>()?.unbind())
}

impl Part {
    pub(super) fn annotation(&self, py: Python<'_>) -> PyResult<String> {
        let name = |class: &Py<PyAny>| class.bind(py).getattr("__name__")?.extract::<String>();
        let text = match &self.kind {
            Kind::Constant(value) => return value.bind(py).get_type().name().map(|name| name.to_string()),
            Kind::Number(one) if one.primitive.is_float() => "float".into(),
            Kind::Number(_) => "int".into(),
            Kind::Char(_) | Kind::Text(..) => "str".into(),
            Kind::Bytes(_) => "bytes".into(),
            Kind::Array(one) if one.primitive.is_float() => "tuple[float, ...]".into(),
            Kind::Array(_) => "tuple[int, ...]".into(),
            Kind::Enumeration(plan, _) => {
                format!("{} | {}", name(&plan.class)?, if plan.is_char { "str" } else { "int" })
            }
            Kind::Options(plan, _) => name(&plan.class)?,
            Kind::Composite(plan) => plan.layout().name.clone(),
        };
        Ok(if self.is_optional || matches!(self.kind, Kind::Enumeration(..)) { format!("{text} | None") } else { text })
    }
}

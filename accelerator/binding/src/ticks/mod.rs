//! `relay_accel._ticks`: the lanes of `relay_accel_ticks`, documented in `_ticks.pyi`.

mod dialect;
mod fields;
mod frames;
mod ingest;
mod receive;

use pyo3::prelude::*;

pub(crate) fn register(parent: &Bound<'_, PyModule>) -> PyResult<()> {
    let module = PyModule::new(parent.py(), "relay_accel._ticks")?;
    module.add_class::<ingest::IngestLanes>()?;
    module.add_class::<receive::ReceiveLanes>()?;
    module.add_function(wrap_pyfunction!(receive::columns, &module)?)?;
    module.add_function(wrap_pyfunction!(fields::record_fields, &module)?)?;
    module.add_function(wrap_pyfunction!(fields::run_fields, &module)?)?;
    module.add_function(wrap_pyfunction!(frames::split_frames, &module)?)?;
    parent.py().import("sys")?.getattr("modules")?.set_item("relay_accel._ticks", &module)?;
    parent.add("_ticks", module)
}

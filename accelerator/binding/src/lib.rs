//! `relay_accel._native`: the core's types as Python classes. What they mean is written in `python/relay_accel/_native.pyi`.
//!
//! Batches cross the border, not views: bytes are copied out of shared memory into memory that a Python object owns, so a
//! `memoryview` never outlives what it shows. Whatever waits releases the interpreter's lock; no thread of Rust's own calls Python.

// Comments of classes and methods are Python's docstrings, which name Python's things in plain text.
#![allow(clippy::doc_markdown)]
#![allow(clippy::needless_pass_by_value, clippy::unnecessary_wraps, reason = "PyO3 fixes the shape of methods")]
#![allow(missing_docs, reason = "the stubs are the documentation, and a test compares both")]

mod batch;
mod books;
mod buffers;
mod counters;
mod errors;
mod fast;
mod forks;
mod forwarder;
mod log;
mod net;
mod raft;
mod released;
mod rings;
mod sbe;
mod ticks;
mod waiting;
mod wire;

use pyo3::prelude::*;

#[pymodule(name = "_native")]
fn native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("__version__", env!("CARGO_PKG_VERSION"))?;
    errors::register(module)?;
    rings::register(module)?;
    sbe::register(module)?;
    net::register(module)?;
    log::register(module)?;
    raft::register(module)?;
    ticks::register(module)?;
    books::register(module)?;
    wire::register(module)?;
    module.add_class::<batch::Batch>()?;
    module.add_class::<counters::Counters>()?;
    module.add_class::<counters::Counter>()?;
    module.add_class::<forwarder::Forwarder>()?;
    released::register(module)
}

//! Released names that have a better one.

use pyo3::prelude::*;

/// Class, alias, documented name.
const ALIASES: [(&str, &str, &str); 4] = [
    ("Producer", "beat", "heartbeat"),
    ("Consumer", "beat", "heartbeat"),
    ("Ring", "beats_ns", "heartbeats_ns"),
    ("Channel", "beats_ns", "heartbeats_ns"),
];

pub(crate) fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    for (class, alias, name) in ALIASES {
        let class = module.getattr(class)?;
        class.setattr(alias, class.getattr(name)?)?;
    }
    Ok(())
}

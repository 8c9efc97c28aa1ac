//! Turns Python's name or layout of a channel's messages into their parser.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use relay_accel_ticks::{Dialect, Layout, LayoutNode, Node};

/// Takes the name of a handwritten parser, or a `MessageLayout` of `ingestors/exchanges/declared/layout.py`.
pub(super) fn dialect_of(described: &Bound<'_, PyAny>) -> PyResult<Dialect> {
    let unknown = || PyValueError::new_err(format!("expected a dialect with a parser, got {described:?}"));
    if let Ok(name) = described.extract::<String>() {
        return Dialect::named(&name).ok_or_else(unknown);
    }
    let (kind, root, is_newest_first, depth, is_linked): (String, Bound<'_, PyAny>, _, _, _) = described.extract()?;
    let root = Node::new(&node_of(&root)?).ok_or_else(unknown)?;
    Dialect::declared(&kind, Layout { root, is_newest_first, depth, is_linked }).ok_or_else(unknown)
}

fn node_of(described: &Bound<'_, PyAny>) -> PyResult<LayoutNode> {
    let (form, texts, key, is_optional, children): (_, _, _, _, Vec<Bound<'_, PyAny>>) = described.extract()?;
    let children = children.iter().map(node_of).collect::<PyResult<_>>()?;
    Ok(LayoutNode { form, texts, key, is_optional, children })
}

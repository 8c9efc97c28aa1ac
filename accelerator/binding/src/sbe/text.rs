//! Character encodings of text fields.

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};

use crate::sbe::DecodeError;

/// How bytes become text.
#[derive(Clone, Debug)]
pub(crate) enum Text {
    Ascii,
    Utf8,
    Latin1,
    /// By Python, and how many bytes its units have.
    Other(String, usize),
}

impl Text {
    pub(super) fn named(py: Python<'_>, name: &str) -> Option<Self> {
        let known = match name.to_ascii_uppercase().replace('_', "-").as_str() {
            "" | "ASCII" | "US-ASCII" => Some(Self::Ascii),
            "UTF-8" | "UTF8" => Some(Self::Utf8),
            "ISO-8859-1" | "ISO8859-1" | "LATIN-1" | "LATIN1" => Some(Self::Latin1),
            _ => None,
        };
        known.or_else(|| {
            let found = py.import("codecs").ok()?.call_method1("lookup", (name,)).ok()?;
            let python_name = found.getattr("name").ok()?.extract::<String>().ok()?;
            let unit = if python_name.starts_with("utf-16") {
                2
            } else if python_name.starts_with("utf-32") {
                4
            } else {
                1
            };
            Some(Self::Other(name.into(), unit))
        })
    }

    /// The bytes before the first zero, which ends a text in an array.
    pub(crate) fn before_end<'b>(&self, bytes: &'b [u8]) -> &'b [u8] {
        let unit = if let Self::Other(_, unit) = self { *unit } else { 1 };
        let units = bytes.chunks_exact(unit).take_while(|unit| unit.iter().any(|byte| *byte != 0)).count();
        &bytes[..units * unit]
    }

    pub(crate) fn decoded<'py>(&self, py: Python<'py>, name: &str, bytes: &[u8]) -> PyResult<Bound<'py, PyAny>> {
        let wrong =
            |encoding: &str| DecodeError::new_err(format!("{name}: the bytes are not valid text in {encoding}"));
        match self {
            Self::Ascii if bytes.is_ascii() => {}
            Self::Ascii => return Err(wrong("ASCII")),
            Self::Utf8 => {}
            Self::Latin1 => {
                let text: String = bytes.iter().map(|byte| char::from(*byte)).collect();
                return Ok(PyString::new(py, &text).into_any());
            }
            Self::Other(encoding, _) => {
                return PyBytes::new(py, bytes)
                    .call_method1(intern!(py, "decode"), (encoding,))
                    .map_err(|_| wrong(encoding));
            }
        }
        let text = std::str::from_utf8(bytes).map_err(|_| wrong("UTF-8"))?;
        Ok(PyString::new(py, text).into_any())
    }

    pub(crate) fn encoded(&self, py: Python<'_>, name: &str, text: &Bound<'_, PyString>) -> PyResult<Vec<u8>> {
        let encoding = match self {
            Self::Ascii => "ascii",
            Self::Utf8 => "utf-8",
            Self::Latin1 => "latin-1",
            Self::Other(encoding, _) => encoding,
        };
        let bytes = text.call_method1(intern!(py, "encode"), (encoding,)).map_err(|_| {
            crate::sbe::EncodeError::new_err(format!("{name}: expected text that {encoding} can hold, got {text:?}"))
        })?;
        Ok(bytes.cast::<PyBytes>()?.as_bytes().to_vec())
    }
}

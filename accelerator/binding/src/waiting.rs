//! Blocking calls: timeouts, the interpreter lock and Ctrl-C.

use std::time::{Duration, Instant};

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// Longest sleep between two checks for signals, and for peers that died without waking anyone.
const SLICE: Duration = Duration::from_millis(100);

/// Seconds as a duration; `None` is no limit.
pub(crate) fn timeout(seconds: Option<f64>) -> PyResult<Duration> {
    match seconds {
        None => Ok(Duration::MAX),
        Some(seconds) if seconds.is_finite() && seconds >= 0.0 => Ok(Duration::from_secs_f64(seconds.min(1e9))),
        Some(seconds) => Err(PyValueError::new_err(format!("timeout: expected seconds of 0 or more, got {seconds}"))),
    }
}

/// Calls `attempt` with the time it may sleep, at least once, until it has a result or the timeout expires.
pub(crate) fn retry<T>(
    py: Python<'_>,
    seconds: Option<f64>,
    mut attempt: impl FnMut(Duration) -> PyResult<Option<T>>,
) -> PyResult<Option<T>> {
    let (limit, started) = (timeout(seconds)?, Instant::now());
    let mut left = limit;
    loop {
        if let Some(result) = attempt(left.min(SLICE))? {
            return Ok(Some(result));
        }
        py.check_signals()?;
        left = limit.saturating_sub(started.elapsed());
        if left.is_zero() {
            return Ok(None);
        }
    }
}

/// [`retry`] without the interpreter lock, for a yes or no. A timeout is a no.
pub(crate) fn wait(
    py: Python<'_>,
    seconds: Option<f64>,
    mut attempt: impl FnMut(Duration) -> Option<bool> + Send,
) -> PyResult<bool> {
    Ok(retry(py, seconds, |slice| Ok(py.detach(|| attempt(slice))))?.unwrap_or(false))
}

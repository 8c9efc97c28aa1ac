//! The background thread of a log.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::{Log, Result, now_ms};

/// A new topic's interval takes effect within this time.
const PAUSE_MS_MAX: i64 = 100;

/// Syncs at the topics' intervals and applies retention, until it is dropped.
pub struct Maintenance(Option<(mpsc::Sender<()>, JoinHandle<()>)>);

impl Maintenance {
    /// Starts the thread.
    pub fn start(log: Arc<Log>, clean_interval: Duration) -> Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let thread = thread::Builder::new().name("log-maintenance".into()).spawn(move || {
            let (mut cleaned, mut pause_ms) = (Instant::now(), PAUSE_MS_MAX);
            while stopped.recv_timeout(Duration::from_millis(pause_ms as u64)) == Err(RecvTimeoutError::Timeout) {
                let started_ms = now_ms();
                pause_ms =
                    (log.sync_due(started_ms).min(PAUSE_MS_MAX) - (now_ms() - started_ms)).clamp(1, PAUSE_MS_MAX);
                if cleaned.elapsed() >= clean_interval {
                    cleaned = Instant::now();
                    if let Err(error) = log.clean(now_ms()) {
                        log.monitor().report("cleanup_failed", error.text);
                    }
                }
            }
        })?;
        Ok(Self(Some((stop, thread))))
    }
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            _ = thread.join();
        }
    }
}

//! Counters, and events for the embedding application to log.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use crate::lock;

const EVENTS_MAX: usize = 256;
const REPEAT_AFTER: Duration = Duration::from_secs(60);

#[derive(Default)]
#[repr(align(64))]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Relaxed);
    }
}

macro_rules! monitor {
    ($($name:ident)*) => {
        /// What a log and its servers have done.
        #[derive(Default)]
        pub struct Monitor {
            $(pub(crate) $name: Counter,)*
            events: Mutex<Events>,
        }

        impl Monitor {
            /// Every counter by name.
            pub fn counters(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name.0.load(Relaxed))),*]
            }
        }
    };
}
monitor!(records_appended records_deduplicated records_lost batches_appended batches_repeated batches_refused
    bytes_appended bytes_read disk_syncs disk_errors damage_found segments_deleted requests_received
    requests_malformed requests_denied connections_accepted connections_refused connections_expired logins_failed);

#[derive(Default)]
struct Events {
    waiting: Vec<(&'static str, String)>,
    /// By event name, so that a flood of one kind cannot hide another.
    recent: HashMap<&'static str, Vec<(String, Instant)>>,
}

impl Monitor {
    /// Queues an event, unless the same one was queued within a minute.
    pub(crate) fn report(&self, name: &'static str, detail: String) {
        let events = &mut *lock(&self.events);
        let recent = events.recent.entry(name).or_default();
        recent.retain(|(_, at)| at.elapsed() < REPEAT_AFTER);
        if events.waiting.len() < EVENTS_MAX
            && recent.len() < EVENTS_MAX / 4
            && recent.iter().all(|(known, _)| *known != detail)
        {
            recent.push((detail.clone(), Instant::now()));
            events.waiting.push((name, detail));
        }
    }

    /// Takes the queued events: name and detail.
    pub fn take_events(&self) -> Vec<(&'static str, String)> {
        std::mem::take(&mut lock(&self.events).waiting)
    }
}

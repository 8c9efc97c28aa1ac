//! Published messages from one `ZeroMQ` socket to another without the interpreter, as long as their topics are known.
//!
//! The library is the very one that the caller's own binding has loaded: sockets are handed over by address. A message of three
//! frames (topic, version, body) goes on as it came when its topic is in the table with the type in its body's first byte;
//! every other one is handed to the caller, who judges it and may put its topic into the table.
//!
//! A topic may be marked for a broadcast, too: its messages are written there as one record each before they are sent on.

mod libzmq;
mod records;

use std::collections::HashMap;
use std::ffi::{c_int, c_void};
use std::ptr;

use pyo3::exceptions::{PyOSError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use relay_accel_core::broadcast::Transmitter as CoreTransmitter;

use self::libzmq::{AGAIN, Frame, Functions, INTERRUPTED, send_multipart};
use crate::rings::broadcast::Transmitter;
use crate::rings::consumer::Consumer;

/// Frames of one message that are kept for the caller; a message of more is nothing that he would pass on.
const FRAMES_MAX: usize = 8;

/// How many were sent on, whether there may be more, and a message that was not sent.
type Forwarded<'py> = (usize, bool, Option<Vec<Bound<'py, PyBytes>>>);

/// Types that may pass, one bit each.
#[derive(Clone, Copy, Default)]
struct Types([u64; 4]);

impl Types {
    fn of(type_ids: &[u8]) -> Self {
        let mut types = Self::default();
        for id in type_ids {
            types.0[usize::from(id / 64)] |= 1 << (id % 64);
        }
        types
    }

    fn has(self, type_id: u8) -> bool {
        self.0[usize::from(type_id / 64)] >> (type_id % 64) & 1 == 1
    }
}

/// What is known of a topic.
#[derive(Clone, Copy)]
struct Pass {
    types: Types,
    /// Whether its messages go into the broadcast, too.
    is_broadcast: bool,
}

/// A broadcast beside the socket; a record is put together in `record`.
struct Beside<'a> {
    end: &'a mut CoreTransmitter,
    record: Vec<u8>,
}

impl Beside<'_> {
    fn write(&mut self, topic: &[u8], version: &[u8], body: &[u8]) {
        let Ok(length) = u16::try_from(topic.len()) else { return };
        self.record.clear();
        for part in [&length.to_le_bytes()[..], topic, version, body] {
            self.record.extend_from_slice(part);
        }
        // Refused only where it is longer than the caller lets messages be: receivers miss its stamp then.
        let _ = self.end.transmit(RECORD_TYPE, &self.record);
    }
}

/// Of records in a broadcast; it says nothing.
const RECORD_TYPE: i32 = 1;

/// Passes published messages from one ZeroMQ socket to another, as long as their topics are known.
///
/// Args: libzmq: path of the very library that the caller's binding has loaded. version: what the second of three
/// frames must be. topics_max: topics that are remembered; beyond it all are forgotten, and asked about again.
///
/// Raises OSError: the path is not a usable libzmq.
#[pyclass(module = "relay_accel")]
pub(crate) struct Forwarder {
    functions: Functions,
    version: Vec<u8>,
    topics: HashMap<Box<[u8]>, Pass>,
    topics_max: usize,
}

enum End {
    Empty,
    Limit,
    Unknown(Vec<Vec<u8>>),
    Failed(c_int),
}

impl Forwarder {
    /// What is known of a topic whose messages of this body's type may pass.
    fn pass(&self, topic: &[u8], body: &[u8]) -> Option<Pass> {
        let pass = self.topics.get(topic)?;
        body.first().is_some_and(|id| pass.types.has(*id)).then_some(*pass)
    }

    fn run(
        &self,
        source: *mut c_void,
        target: *mut c_void,
        limit: usize,
        mut beside: Option<Beside<'_>>,
    ) -> (usize, End) {
        for sent in 0..limit {
            let mut topic = Frame::new(&self.functions);
            match topic.receive(source) {
                Ok(()) => {}
                Err(AGAIN | INTERRUPTED) => return (sent, End::Empty),
                Err(error) => return (sent, End::Failed(error)),
            }
            let mut version = Frame::new(&self.functions);
            let mut body = Frame::new(&self.functions);
            // The rest of a message is there as soon as its first frame is.
            let mut rest = 0;
            if topic.has_more() {
                rest += usize::from(version.receive(source).is_ok());
                if rest == 1 && version.has_more() {
                    rest += usize::from(body.receive(source).is_ok());
                }
            }
            let whole = rest == 2 && !body.has_more();
            let is_sound = whole && version.bytes() == self.version;
            let Some(pass) = is_sound.then(|| self.pass(topic.bytes(), body.bytes())).flatten() else {
                let mut frames = vec![topic.bytes().to_vec()];
                if rest > 0 {
                    frames.push(version.bytes().to_vec());
                }
                if rest > 1 {
                    frames.push(body.bytes().to_vec());
                }
                if rest == 2 && !whole {
                    self.read_on(source, &mut frames);
                }
                return (sent, End::Unknown(frames));
            };
            if let (true, Some(beside)) = (pass.is_broadcast, &mut beside) {
                beside.write(topic.bytes(), version.bytes(), body.bytes());
            }
            let frames = [&mut topic, &mut version, &mut body];
            let sending = send_multipart(frames, |frame, flags| frame.send(target, flags));
            if let Err(error) = sending {
                return (sent, End::Failed(error));
            }
        }
        (limit, End::Limit)
    }

    /// Sends a record's three frames if its topic and type are known; false where they are not, or it is no record.
    fn send_record(&self, target: *mut c_void, record: &[u8]) -> Result<bool, c_int> {
        self.known(record).map_or(Ok(false), |(frames, _)| self.send_frames(target, frames).map(|()| true))
    }

    fn known<'a>(&self, record: &'a [u8]) -> Option<([&'a [u8]; 3], Pass)> {
        let (topic, rest) = split_record(record)?;
        let (version, body) =
            rest.split_at_checked(self.version.len()).filter(|(version, _)| *version == self.version)?;
        Some(([topic, version, body], self.pass(topic, body)?))
    }

    fn send_frames(&self, target: *mut c_void, frames: [&[u8]; 3]) -> Result<(), c_int> {
        send_multipart(frames, |bytes, flags| {
            // SAFETY: the bytes are copied before the call returns; the Python caller vouches for the socket.
            let sent = unsafe { (self.functions.send_bytes)(target, bytes.as_ptr().cast(), bytes.len(), flags) };
            if sent < 0 {
                // SAFETY: reads this thread's error number.
                return Err(unsafe { (self.functions.errno)() });
            }
            Ok(())
        })
    }

    /// Reads a message of too many frames to its end, so that the next one begins where it begins.
    fn read_on(&self, source: *mut c_void, frames: &mut Vec<Vec<u8>>) {
        loop {
            let mut frame = Frame::new(&self.functions);
            if frame.receive(source).is_err() {
                return;
            }
            if frames.len() < FRAMES_MAX {
                frames.push(frame.bytes().to_vec());
            }
            if !frame.has_more() {
                return;
            }
        }
    }
}

#[pymethods]
impl Forwarder {
    #[new]
    #[pyo3(signature = (libzmq, *, version, topics_max=100_000))]
    fn new(libzmq: &str, version: &[u8], topics_max: usize) -> PyResult<Self> {
        let functions = Functions::load(libzmq)?;
        Ok(Self { functions, version: version.to_vec(), topics: HashMap::new(), topics_max: topics_max.max(1) })
    }

    /// Let messages of a topic pass whose body begins with one of these bytes.
    ///
    /// Args: topic: exact. type_ids: first bytes of bodies. broadcast: write them into the broadcast, too, where a
    /// call names one.
    #[pyo3(signature = (topic, type_ids, *, broadcast=false))]
    fn pass_topic(&mut self, topic: &[u8], type_ids: &[u8], broadcast: bool) {
        if self.topics.len() >= self.topics_max && !self.topics.contains_key(topic) {
            self.topics.clear();
        }
        self.topics.insert(topic.into(), Pass { types: Types::of(type_ids), is_broadcast: broadcast });
    }

    /// Let messages of a topic pass no longer.
    fn forget_topic(&mut self, topic: &[u8]) {
        self.topics.remove(topic);
    }

    fn __len__(&self) -> usize {
        self.topics.len()
    }

    /// Send on what records in a ring hold, each as three frames.
    ///
    /// Args: consumer: of a ring of records. target: address of an open publisher of this thread. limit: records at
    /// most. broadcast: as of `forward`; records are written there as they came.
    ///
    /// Returns How many records were read, how many were sent on, and those that may not pass by what is known, in
    /// their order: they were sent nowhere.
    ///
    /// Raises OSError: the socket refused, with libzmq's error number.
    #[pyo3(signature = (consumer, target, limit, *, broadcast=None))]
    fn forward_records<'py>(
        &self,
        py: Python<'py>,
        consumer: &Bound<'py, Consumer>,
        target: usize,
        limit: usize,
        broadcast: Option<&Bound<'py, Transmitter>>,
    ) -> PyResult<(usize, usize, Vec<Bound<'py, PyBytes>>)> {
        if target == 0 {
            return Err(PyValueError::new_err("expected the address of an open socket, got 0"));
        }
        let mut held = broadcast.map(Bound::borrow_mut);
        let beside = held.as_mut().map(|transmitter| transmitter.open()).transpose()?;
        let batch = consumer.borrow_mut().poll(limit)?;
        let target = Address(target);
        let mut unknown = Vec::new();
        let mut sent = 0;
        if let Some(end) = beside {
            // One batch wakes each reader once. A record that is too long is left out, as in `Beside`.
            let longest = end.payload_length_max();
            let is_wanted = |record: &[u8]| {
                record.len() <= longest && self.known(record).is_some_and(|(_, pass)| pass.is_broadcast)
            };
            let _ = end.transmit_batch(
                batch.iter().filter(|(_, record)| is_wanted(record)).map(|(_, record)| (RECORD_TYPE, record)),
            );
        }
        for (_, record) in batch.iter() {
            match self.send_record(target.pointer(), record) {
                Ok(true) => sent += 1,
                Ok(false) => unknown.push(PyBytes::new(py, record)),
                Err(error) => {
                    let text = format!("forwarding failed after {sent} messages, libzmq error {error}");
                    return Err(PyOSError::new_err((error, text)));
                }
            }
        }
        Ok((batch.len(), sent, unknown))
    }

    /// Receive without blocking and send on what may pass, untouched.
    ///
    /// Args: source, target: addresses of open sockets of this thread (`pyzmq`: `socket.underlying`); the target is a
    /// publisher, whose sends never block. limit: messages at most. broadcast: what passes on topics that are marked
    /// for it is written there first, as a record of the form of `forward_records`.
    ///
    /// Returns How many were sent on, whether there may be more, and the frames of a message that may not pass by
    /// what is known: it was received and sent nowhere. Of a message of many frames the first eight.
    ///
    /// Raises OSError: a socket refused, with libzmq's error number.
    #[pyo3(signature = (source, target, limit, *, broadcast=None))]
    fn forward<'py>(
        &self,
        py: Python<'py>,
        source: usize,
        target: usize,
        limit: usize,
        broadcast: Option<&Bound<'py, Transmitter>>,
    ) -> PyResult<Forwarded<'py>> {
        if source == 0 || target == 0 {
            return Err(PyValueError::new_err("expected the addresses of two open sockets, got 0"));
        }
        let (source, target) = (Address(source), Address(target));
        let mut held = broadcast.map(Bound::borrow_mut);
        let end = held.as_mut().map(|transmitter| transmitter.open()).transpose()?;
        let beside = end.map(|end| Beside { end, record: Vec::new() });
        let (sent, end) = py.detach(|| self.run(source.pointer(), target.pointer(), limit, beside));
        match end {
            End::Empty => Ok((sent, false, None)),
            End::Limit => Ok((sent, true, None)),
            End::Unknown(frames) => {
                Ok((sent, true, Some(frames.iter().map(|frame| PyBytes::new(py, frame)).collect())))
            }
            End::Failed(error) => Err(PyOSError::new_err((
                error,
                format!("forwarding failed after {sent} messages, libzmq error {error}"),
            ))),
        }
    }
}

/// A record's topic and what follows it: `u16 topic length (little-endian), topic, version, body`.
fn split_record(record: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = record.split_first_chunk::<2>()?;
    rest.split_at_checked(usize::from(u16::from_le_bytes(*length)))
}

/// An address that may cross the closure that runs without the interpreter's lock: the thread is the same.
#[derive(Clone, Copy)]
struct Address(usize);

impl Address {
    fn pointer(self) -> *mut c_void {
        ptr::with_exposed_provenance_mut(self.0)
    }
}

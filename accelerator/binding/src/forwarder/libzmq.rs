//! The part of the C interface of libzmq that the forwarder calls.

use std::ffi::{c_int, c_void};

use libloading::Library;
use pyo3::exceptions::PyOSError;
use pyo3::prelude::*;

/// `zmq_msg_t`: 64 opaque bytes, part of the library's stable interface.
#[repr(C, align(8))]
pub(super) struct Message([u8; 64]);

type Plain = unsafe extern "C" fn(*mut Message) -> c_int;
type Transfer = unsafe extern "C" fn(*mut Message, *mut c_void, c_int) -> c_int;

pub(super) const DONT_WAIT: c_int = 1;
pub(super) const SEND_MORE: c_int = 2;
pub(super) const AGAIN: c_int = 11;
pub(super) const INTERRUPTED: c_int = 4;

pub(super) struct Functions {
    pub(super) init: Plain,
    pub(super) close: Plain,
    pub(super) more: Plain,
    pub(super) receive: Transfer,
    pub(super) send: Transfer,
    pub(super) send_bytes: unsafe extern "C" fn(*mut c_void, *const c_void, usize, c_int) -> c_int,
    pub(super) data: unsafe extern "C" fn(*mut Message) -> *mut c_void,
    pub(super) size: unsafe extern "C" fn(*const Message) -> usize,
    pub(super) errno: unsafe extern "C" fn() -> c_int,
    // Keeps the functions loaded.
    _library: Library,
}

impl Functions {
    pub(super) fn load(path: &str) -> PyResult<Self> {
        // SAFETY: the caller's binding has loaded this library already, so its initialisers have run.
        let library = unsafe { Library::new(path) }
            .map_err(|error| PyOSError::new_err(format!("{path} is not a usable libzmq: {error}")))?;
        Ok(Self {
            init: function(&library, path, b"zmq_msg_init\0")?,
            close: function(&library, path, b"zmq_msg_close\0")?,
            more: function(&library, path, b"zmq_msg_more\0")?,
            receive: function(&library, path, b"zmq_msg_recv\0")?,
            send: function(&library, path, b"zmq_msg_send\0")?,
            send_bytes: function(&library, path, b"zmq_send\0")?,
            data: function(&library, path, b"zmq_msg_data\0")?,
            size: function(&library, path, b"zmq_msg_size\0")?,
            errno: function(&library, path, b"zmq_errno\0")?,
            _library: library,
        })
    }
}

/// One function of libzmq's stable interface, whose signature is that of the field it goes to.
pub(super) fn function<T: Copy>(library: &Library, path: &str, name: &'static [u8]) -> PyResult<T> {
    // SAFETY: names and signatures are those of libzmq's interface since 4.0.
    let found = unsafe { library.get::<T>(name) };
    found.map(|symbol| *symbol).map_err(|error| PyOSError::new_err(format!("{path} is not a usable libzmq: {error}")))
}

/// One frame: initialised when it is made, closed when it is dropped.
pub(super) struct Frame<'a> {
    pub(super) message: Message,
    pub(super) functions: &'a Functions,
}

impl<'a> Frame<'a> {
    pub(super) fn new(functions: &'a Functions) -> Self {
        let mut message = Message([0; 64]);
        // SAFETY: initialising an owned message cannot fail.
        unsafe { (functions.init)(&raw mut message) };
        Self { message, functions }
    }

    /// Receives into it; the error is libzmq's number.
    pub(super) fn receive(&mut self, socket: *mut c_void) -> Result<(), c_int> {
        // SAFETY: the message is initialised; the caller of `forward` vouches for the socket.
        let received = unsafe { (self.functions.receive)(&raw mut self.message, socket, DONT_WAIT) };
        // SAFETY: reads this thread's error number.
        if received < 0 { Err(unsafe { (self.functions.errno)() }) } else { Ok(()) }
    }

    pub(super) fn send(&mut self, socket: *mut c_void, flags: c_int) -> Result<(), c_int> {
        // SAFETY: as above; after a success the message is empty and may be closed.
        let sent = unsafe { (self.functions.send)(&raw mut self.message, socket, flags) };
        // SAFETY: as above.
        if sent < 0 { Err(unsafe { (self.functions.errno)() }) } else { Ok(()) }
    }

    pub(super) fn has_more(&mut self) -> bool {
        // SAFETY: the message is initialised.
        unsafe { (self.functions.more)(&raw mut self.message) != 0 }
    }

    pub(super) fn bytes(&mut self) -> &[u8] {
        // SAFETY: the message is initialised.
        let length = unsafe { (self.functions.size)(&raw const self.message) };
        if length == 0 {
            return &[];
        }
        // SAFETY: as above.
        let data = unsafe { (self.functions.data)(&raw mut self.message) }.cast::<u8>();
        // SAFETY: the data are there, of that length, and belong to the message.
        unsafe { std::slice::from_raw_parts(data, length) }
    }
}

impl Drop for Frame<'_> {
    fn drop(&mut self) {
        // SAFETY: initialised once, closed once.
        unsafe { (self.functions.close)(&raw mut self.message) };
    }
}

/// Sends the frames of one message. Once the first is accepted all are sent, even after a failure: libzmq discards
/// frames until the failed message ends, and would otherwise swallow the next message.
pub(super) fn send_multipart<T>(
    [mut first, mut second, mut last]: [T; 3],
    mut send: impl FnMut(&mut T, c_int) -> Result<(), c_int>,
) -> Result<(), c_int> {
    let mut send_frame = |frame: &mut T, flags| loop {
        match send(frame, DONT_WAIT | flags) {
            Err(INTERRUPTED) => {}
            sent => return sent,
        }
    };
    send_frame(&mut first, SEND_MORE)?;
    send_frame(&mut second, SEND_MORE).and(send_frame(&mut last, 0))
}

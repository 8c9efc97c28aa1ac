//! Released names that have a better one.

use std::ffi::c_int;

use crate::ipc::{Ipc, ra_ipc_heartbeat, ra_ipc_last_heartbeat};

#[unsafe(no_mangle)]
unsafe extern "C" fn ra_ipc_beat(ipc: *const Ipc, end: u32, now_ns: u64) -> c_int {
    // SAFETY: both names have the same contract.
    unsafe { ra_ipc_heartbeat(ipc, end, now_ns) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn ra_ipc_last_beat(ipc: *const Ipc, end: u32, heartbeat_ns: *mut u64) -> c_int {
    // SAFETY: both names have the same contract.
    unsafe { ra_ipc_last_heartbeat(ipc, end, heartbeat_ns) }
}

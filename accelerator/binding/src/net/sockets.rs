//! nbmq sockets.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use relay_accel_net::driver::{Endpoint, SharedEndpoint};
use relay_accel_net::nbmq::{Kind, Options, Socket};
use relay_accel_net::{Engine, Refusal};

use super::convert::{self, Arguments};
use crate::buffers::with_bytes;

super::handle!(SocketHandle, Socket);

#[pymethods]
impl SocketHandle {
    #[new]
    fn new(kind: &str, address: &str, is_bound: bool, arguments: Arguments<'_>) -> PyResult<Self> {
        let kind = match kind {
            "Dealer" => Kind::Dealer,
            "SafeDealer" => Kind::SafeDealer,
            "Radio" => Kind::Radio,
            "Dish" => Kind::Dish,
            other => return Err(PyValueError::new_err(format!("expected a kind of socket, got {other:?}"))),
        };
        let options = Options {
            send_hwm: arguments.get("send_hwm")?,
            recv_hwm: arguments.get("recv_hwm")?,
            max_tick_send: arguments.get("max_tick_send")?,
            safe_resend_limit: arguments.get("safe_resend_limit")?,
            message_bytes_max: arguments.get("message_bytes_max")?,
            peers_max: arguments.get("peers_max")?,
            uncompleted_message_ttl: arguments.nanoseconds("uncompleted_message_ttl")?,
            queue_maint_ivl: arguments.nanoseconds("queue_maint_ivl")?,
            peer_keepalive: arguments.nanoseconds("peer_keepalive")?,
            peer_heartbeat_ivl: arguments.nanoseconds("peer_heartbeat_ivl")?,
            reconnect_wait: arguments.nanoseconds("reconnect_wait")?,
            safe_resend_ivl: arguments.nanoseconds("safe_resend_ivl")?,
            safe_hash_dedup_ttl: arguments.nanoseconds("safe_hash_dedup_ttl")?,
        };
        let open = if is_bound { Endpoint::bind } else { Endpoint::connect };
        let endpoint = open(kind, convert::address("address", address)?, options).map_err(convert::error)?;
        Ok(Self(SharedEndpoint::new(endpoint, false)?))
    }

    fn send(&self, parts: Vec<Bound<'_, PyAny>>) -> PyResult<i32> {
        let parts = parts.iter().map(|part| with_bytes(part, <[u8]>::to_vec)).collect::<PyResult<_>>()?;
        self.with(|endpoint| convert::outcome(endpoint.engine.send(parts)))
    }

    fn recv(&self) -> PyResult<Option<Vec<Vec<u8>>>> {
        self.with(|endpoint| endpoint.engine.recv())
    }

    fn tick(&self) -> PyResult<i32> {
        self.with(|endpoint| {
            let before = endpoint.engine.report().counts.overflows;
            endpoint.turn();
            let was_full = endpoint.engine.report().counts.overflows > before;
            convert::outcome(if was_full { Err(Refusal::BackPressured) } else { Ok(()) })
        })
    }

    fn state(&self) -> PyResult<(usize, usize)> {
        self.with(|endpoint| (endpoint.engine.peers(), endpoint.engine.pending()))
    }
}

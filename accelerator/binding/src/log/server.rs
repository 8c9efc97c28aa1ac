//! The Kafka-protocol server of a log.

use std::collections::HashMap;
use std::net::ToSocketAddrs;
use std::sync::{Mutex, PoisonError};

use pyo3::prelude::*;
use relay_accel_log::access::{Permissions, User, Users, Verifier};
use relay_accel_log::server::{IoBackend, Server, ServerOptions, Topology};

use super::engine::LogHandle;
use super::{invalid, raised};
use crate::forks::Owner;

/// `relay_accel.log.ServerOptions`.
#[derive(FromPyObject)]
struct Options {
    host: String,
    port: u16,
    advertised_host: String,
    advertised_port: Option<u16>,
    shards: String,
    io_backend: String,
    auto_create_topics: bool,
    #[pyo3(default = 1)]
    num_partitions: i32,
    request_bytes_max: usize,
    pool_bytes: usize,
    connections_max: usize,
    idle_seconds: f64,
    trusted_network: bool,
}

type Scram = (Vec<u8>, u32, [u8; 64], [u8; 64]);

/// `relay_accel.log.User`.
#[derive(FromPyObject)]
struct UserFields {
    scram: Option<Scram>,
    tokens: HashMap<[u8; 32], Option<i64>>,
    everywhere: u8,
    streams: HashMap<String, u8>,
    topics: HashMap<String, u8>,
}

fn convert(users: HashMap<String, UserFields>) -> Users {
    let user = |fields: UserFields| User {
        verifier: fields.scram.map(|(salt, iterations, stored_key, server_key)| Verifier {
            salt,
            iterations,
            stored_key,
            server_key,
        }),
        tokens: fields.tokens.into_iter().map(|(digest, expiry_ms)| (digest, expiry_ms.unwrap_or(i64::MAX))).collect(),
        permissions: Permissions { global: fields.everywhere, streams: fields.streams, topics: fields.topics },
    };
    users.into_iter().map(|(name, fields)| (name, user(fields))).collect()
}

#[pyclass(frozen, module = "relay_accel._log")]
pub(crate) struct ServerHandle {
    server: Mutex<Option<Server>>,
    #[pyo3(get)]
    ports: Vec<u16>,
    /// Dropping the log's handle would close it.
    _log: Py<LogHandle>,
    owner: Owner,
}

impl Drop for ServerHandle {
    fn drop(&mut self) {
        if !self.owner.is_current() {
            // Dropping would stop the parent's shards, and wait for threads that the child does not have.
            std::mem::forget(self.server.get_mut().unwrap_or_else(PoisonError::into_inner).take());
        }
    }
}

impl ServerHandle {
    fn with<T: Default>(&self, work: impl FnOnce(&Server) -> T) -> PyResult<T> {
        self.owner.check("server")?;
        Ok(self.server.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map_or_default(work))
    }
}

#[pymethods]
impl ServerHandle {
    #[new]
    fn new(log: Py<LogHandle>, options: Options, users: Option<HashMap<String, UserFields>>) -> PyResult<Self> {
        let address = (&*options.host, options.port).to_socket_addrs().ok().and_then(Iterator::min);
        let options = ServerOptions {
            address: address
                .ok_or_else(|| invalid(format!("expected an address of this machine, got {:?}", options.host)))?,
            io_backend: match &*options.io_backend {
                "syscalls" => IoBackend::Syscalls,
                "io_uring" => IoBackend::IoUring,
                other => return Err(invalid(format!("expected io_backend syscalls or io_uring, got {other:?}"))),
            },
            placements: Topology::current().and_then(|topology| topology.allocate(&options.shards)).map_err(raised)?,
            advertised_host: options.advertised_host,
            advertised_port: options.advertised_port,
            auto_create_topics: options.auto_create_topics,
            num_partitions: options.num_partitions,
            request_bytes_max: options.request_bytes_max,
            pool_bytes: options.pool_bytes,
            connections_max: options.connections_max,
            idle_ms: (options.idle_seconds * 1e3) as i64,
            users: users.map(convert),
            is_network_trusted: options.trusted_network,
        };
        let server = Server::start(log.get().log()?, options).map_err(raised)?;
        Ok(Self { ports: server.ports().into(), server: Some(server).into(), _log: log, owner: Owner::current() })
    }

    fn set_users(&self, users: HashMap<String, UserFields>) -> PyResult<()> {
        self.with(|server| server.set_users(convert(users)))
    }

    fn clients(&self) -> PyResult<Vec<String>> {
        Ok(self.with(Server::peers)?.iter().map(ToString::to_string).collect())
    }

    fn pool_bytes(&self) -> PyResult<usize> {
        self.with(Server::pool_bytes)
    }

    fn is_running(&self) -> PyResult<bool> {
        self.with(Server::is_running)
    }

    fn close(&self, py: Python<'_>) {
        if !self.owner.is_current() {
            return;
        }
        let server = self.server.lock().unwrap_or_else(PoisonError::into_inner).take();
        py.detach(|| drop(server));
    }
}

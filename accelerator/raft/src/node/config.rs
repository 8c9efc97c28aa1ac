//! How a node is set up, and how it finds its cluster.

use std::io::ErrorKind;
use std::net::ToSocketAddrs;
use std::path::PathBuf;

use relay_accel_disk::Disk;

use super::channel::{Channel, Hello, random};
use crate::engine::Options;
use crate::store::{Identity, Store};
use crate::{Error, Member, Members, Position, Snapshot};

/// Settings of a node.
#[derive(Clone, Default)]
pub struct Config {
    /// Its folder.
    pub folder: PathBuf,
    /// `HOST:PORT` at which the others reach it.
    pub address: String,
    /// Where it listens, if not at `address`.
    pub bind: Option<String>,
    /// Addresses of other members.
    pub join: Vec<String>,
    /// With this state a new node founds a cluster, unless one answers at `join`.
    pub initial_state: Option<Vec<u8>>,
    /// Shared by all members; may be empty on loopback.
    pub secret: Vec<u8>,
    /// Times and limits.
    pub options: Options,
}

impl Config {
    pub(super) fn listen_address(&self) -> &str {
        self.bind.as_ref().unwrap_or(&self.address)
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        for address in self.join.iter().chain([&self.address]) {
            let is_valid = |(host, port): (&str, &str)| {
                !["", "0.0.0.0", "[::]"].contains(&host)
                    && host.len() < 256
                    && !host.contains('/')
                    && port.parse::<std::num::NonZeroU16>().is_ok()
            };
            if !address.rsplit_once(':').is_some_and(is_valid) {
                return Err(Error::Argument(format!(
                    "expected a HOST:PORT that other nodes can reach, found {address:?}"
                )));
            }
        }
        if !(30_000_000..=60_000_000_000).contains(&self.options.election) || self.options.snapshot_entries == 0 {
            return Err(Error::Argument(
                "expected an election timeout of 0.03 to 60 s and a snapshot interval of at least 1".into(),
            ));
        }
        let listen = self.listen_address();
        let mut resolved =
            listen.to_socket_addrs().map_err(|error| Error::Argument(format!("cannot resolve {listen}: {error}")))?;
        match self.secret.len() {
            0 if resolved.any(|one| !one.ip().is_loopback()) => {
                Err(Error::Secret(format!("{listen} is not a loopback address, so the cluster needs a secret")))
            }
            length @ 1..16 => Err(Error::Secret(format!("expected a secret of at least 16 bytes, found {length}"))),
            _ => Ok(()),
        }
    }

    /// Reads or creates the folder's identity. One stranger among the peers stops nobody, as long as another one agrees.
    pub(super) fn identify(&self, disk: &dyn Disk) -> Result<Identity, Error> {
        let (stored, mut refusal) = (Store::identity(disk)?, None);
        for address in &self.join {
            let cluster = Channel::connect(address, &Hello::default(), &self.secret)
                .map(|(_, channel)| channel.peer.identity.cluster);
            match (cluster, stored) {
                (Ok(cluster), None) => return self.create(disk, cluster, None),
                (Ok(cluster), Some(own)) if cluster == own.cluster => return Ok(own),
                (Ok(cluster), Some(own)) => {
                    refusal = Some(Error::WrongCluster(disk.path("node"), own.cluster, address.clone(), cluster));
                }
                (Err(error), _) if error.kind() == ErrorKind::PermissionDenied => {
                    refusal = Some(Error::Secret(format!("{address} has another secret")));
                }
                (Err(_), _) => {}
            }
        }
        match (refusal, stored, &self.initial_state) {
            (Some(error), ..) => Err(error),
            (_, Some(own), _) => Ok(own),
            (.., Some(state)) => self.create(disk, u64::from_le_bytes(random()?).max(1), Some(state)),
            _ => Err(Error::Unreachable(self.join.join(", "))),
        }
    }

    fn create(&self, disk: &dyn Disk, cluster: u64, state: Option<&[u8]>) -> Result<Identity, Error> {
        // Random, so that a node which lost its folder can never vote under its old id.
        let id = u32::from_le_bytes(random()?).clamp(1, u32::MAX - 1);
        let members =
            Members { nodes: vec![Member { id, address: self.address.clone(), is_voter: true }], retired: Vec::new() };
        let first = state.map(|state| Snapshot::new(Position { term: 1, index: 1 }, members, state)).transpose()?;
        Store::create(disk, Identity { cluster, id }, first.as_ref())?;
        Ok(Identity { cluster, id })
    }
}

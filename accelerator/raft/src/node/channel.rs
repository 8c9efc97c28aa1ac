//! One TCP connection: handshake and frames. Frames flow only from the side that connected.

use std::io::{Error, ErrorKind, Read, Result, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use hmac_sha256::HMAC;

use crate::bytes::{Reader, put_sized};
use crate::store::Identity;
use crate::{COMMAND_BYTES_MAX, Message};

const PREFIX: &[u8] = b"RAFT\x01";
const HELLO_BYTES_MAX: usize = 512;
const FRAME_BYTES_MAX: usize = COMMAND_BYTES_MAX + 1024;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn invalid(what: &str) -> Error {
    Error::new(ErrorKind::InvalidData, what)
}

fn read_sized(from: &mut impl Read, limit: usize) -> Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length) as usize;
    if length > limit {
        return Err(invalid("it does not speak this protocol"));
    }
    let mut bytes = vec![0; length];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn equal_in_constant_time<const N: usize>(a: &[u8; N], b: &[u8; N]) -> bool {
    a.iter().zip(b).fold(0, |difference, (a, b)| std::hint::black_box(difference | (a ^ b))) == 0
}

/// How a node introduces itself. Cluster 0 only asks who is there.
#[derive(Clone, Default)]
pub(super) struct Hello {
    pub(super) identity: Identity,
    pub(super) address: String,
}

impl Hello {
    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut from = Reader(bytes.strip_prefix(PREFIX)?);
        from.array::<16>()?;
        Some(Self { identity: Identity { cluster: from.u64()?, id: from.u32()? }, address: from.address()? })
    }
}

pub(super) struct Channel {
    pub(super) peer: Hello,
    key: Option<[u8; 32]>,
    frames: u64,
}

impl Channel {
    pub(super) fn connect(address: &str, own: &Hello, secret: &[u8]) -> Result<(TcpStream, Self)> {
        let stream =
            address.to_socket_addrs()?.find_map(|one| TcpStream::connect_timeout(&one, HANDSHAKE_TIMEOUT).ok());
        let stream = stream.ok_or(ErrorKind::NotConnected)?;
        // TCP can connect an ephemeral port to itself while nothing listens there.
        if stream.local_addr()? == stream.peer_addr()? {
            return Err(ErrorKind::NotConnected.into());
        }
        Self::handshake(&stream, own, secret, true).map(|channel| (stream, channel))
    }

    /// Both sides prove the secret over both hellos, which hold fresh nonces. A wrong secret is `PermissionDenied`.
    pub(super) fn handshake(mut stream: &TcpStream, own: &Hello, secret: &[u8], is_client: bool) -> Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
        let mut ours =
            [PREFIX, &random::<16>()?, &own.identity.cluster.to_le_bytes(), &own.identity.id.to_le_bytes()].concat();
        put_sized(&mut ours, own.address.as_bytes());
        stream.write_all(&[&(ours.len() as u32).to_le_bytes(), &ours[..]].concat())?;
        let theirs = read_sized(&mut stream, HELLO_BYTES_MAX)?;
        let peer = Hello::decode(&theirs).ok_or_else(|| invalid("it does not speak version 1 of this protocol"))?;
        let hellos = if is_client { [ours, theirs] } else { [theirs, ours] };
        let key = HMAC::mac(hellos.map(|hello| hmac_sha256::Hash::hash(&hello)).concat(), secret);
        stream.write_all(&HMAC::mac([is_client.into()], key))?;
        let mut proof = [0; 32];
        stream.read_exact(&mut proof)?;
        if !equal_in_constant_time(&proof, &HMAC::mac([(!is_client).into()], key)) {
            return Err(Error::new(ErrorKind::PermissionDenied, "it has another secret"));
        }
        Ok(Self { peer, key: (!secret.is_empty()).then_some(key), frames: 0 })
    }

    pub(super) fn check_cluster(&self, own: &Hello) -> Result<()> {
        match self.peer.identity.cluster {
            0 => Err(ErrorKind::NotConnected.into()),
            cluster if cluster == own.identity.cluster => Ok(()),
            cluster => Err(invalid(&format!("it belongs to another cluster, {cluster:016x}"))),
        }
    }

    fn tag(&mut self, body: &[u8]) -> [u8; 16] {
        let Some(key) = self.key else { return u128::from(crc32fast::hash(body)).to_le_bytes() };
        self.frames += 1;
        let mut mac = HMAC::new(key);
        mac.update(self.frames.to_le_bytes());
        mac.update(body);
        let full = mac.finalize();
        std::array::from_fn(|at| full[at])
    }

    pub(super) fn encode(&mut self, message: &Message, out: &mut Vec<u8>) {
        out.extend([0; 4]);
        let start = out.len();
        message.encode(out);
        out.extend(self.tag(&out[start..]));
        let length = (out.len() - start) as u32;
        out[start - 4..start].copy_from_slice(&length.to_le_bytes());
    }

    pub(super) fn read(&mut self, from: &mut impl Read) -> Result<Message> {
        read_sized(from, FRAME_BYTES_MAX)?
            .split_last_chunk()
            .filter(|(body, tag)| equal_in_constant_time(&self.tag(body), tag))
            .and_then(|(body, _)| Message::decode(body))
            .filter(|message| message.from == self.peer.identity.id)
            .ok_or_else(|| invalid("it sent a corrupt frame"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_and_repeated_frames_are_refused() {
        let message = Message { from: 0, to: 2, term: 3, body: crate::Body::TimeoutNow };
        for key in [None, Some([7; 32])] {
            let (channel, mut frame) = (|| Channel { peer: Hello::default(), key, frames: 0 }, Vec::new());
            channel().encode(&message, &mut frame);
            for bit in 0..8 * frame.len() {
                let mut changed = frame.clone();
                changed[bit / 8] ^= 1 << (bit % 8);
                assert!(channel().read(&mut &changed[..]).is_err());
            }
            let mut receiver = channel();
            assert_eq!(receiver.read(&mut &frame[..]).unwrap(), message);
            assert_eq!(receiver.read(&mut &frame[..]).is_err(), key.is_some());
        }
    }
}

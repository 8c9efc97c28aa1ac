//! Carries a byte stream over TLS or QUIC. Logins and permissions stay with the server behind it.

mod client;
mod server;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, copy_buf};
use tokio::time::timeout;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const USAGE: &str = "usage: relay-tunnel tls|quic HOST PORT TARGET CERTIFICATE KEY CONNECTIONS
       relay-tunnel dial HOST PORT CA_FILE
`relay eventlog` and RemoteLog start this program. It prints \"ready\", and ends when its input closes.";
const ALPN: &[u8] = b"relay-log/1";
const HANDSHAKE: Duration = Duration::from_secs(10);
const STALL: Duration = Duration::from_secs(60);
const CHUNK_BYTES: usize = 32 << 10;

fn certificates(path: &str) -> Result<Vec<CertificateDer<'static>>> {
    match CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<std::result::Result<Vec<_>, _>>) {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(format!("expected PEM certificates in {path}, found none").into()),
        Err(error) => Err(format!("expected PEM certificates in {path}: {error}").into()),
    }
}

#[allow(deprecated, reason = "ring lacks post-quantum key exchange, but builds much faster than aws-lc")]
fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    rustls::crypto::ring::default_provider().into()
}

fn transport(incoming_streams: u32) -> Arc<quinn::TransportConfig> {
    let mut config = quinn::TransportConfig::default();
    config
        .max_concurrent_bidi_streams(incoming_streams.into())
        .max_concurrent_uni_streams(0u32.into())
        .datagram_receive_buffer_size(None)
        .receive_window((2u32 << 20).into())
        .send_window(2 << 20)
        .keep_alive_interval(Some(Duration::from_secs(5)));
    config.into()
}

/// Copies both ways until `inner` ends, so that a peer cannot outlast the server's own timeouts.
async fn splice(
    outer: impl AsyncRead + AsyncWrite + Send + 'static,
    inner: impl AsyncRead + AsyncWrite + Send + 'static,
) -> Result<()> {
    let ((from_outer, mut to_outer), (mut from_inner, mut to_inner)) =
        (tokio::io::split(outer), tokio::io::split(inner));
    // Dropping the set cancels its task.
    let mut inward = tokio::task::JoinSet::new();
    inward.spawn(async move {
        let copied = copy_buf(&mut BufReader::with_capacity(CHUNK_BYTES, from_outer), &mut to_inner).await;
        to_inner.shutdown().await.and(copied)
    });
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    while from_inner.read_buf(&mut chunk).await? > 0 {
        timeout(STALL, to_outer.write_all(&chunk)).await??;
        timeout(STALL, to_outer.flush()).await??;
        chunk.clear();
    }
    Ok(timeout(STALL, to_outer.shutdown()).await??)
}

fn run(arguments: &[&str]) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match *arguments {
        ["dial", host, port, ca_file] => runtime.block_on(client::dial(host, port.parse()?, ca_file)),
        [kind @ ("tls" | "quic"), host, port, target, certificate, key, connections] => {
            let server = server::Server::new(target.parse()?, certificate, key, connections.parse()?)?;
            let address = (host, port.parse()?);
            if kind == "tls" { runtime.block_on(server.tls(address)) } else { runtime.block_on(server.quic(address)) }
        }
        _ => Err(USAGE.into()),
    }
}

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    if let Err(error) = run(&arguments.iter().map(String::as_str).collect::<Vec<_>>()) {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

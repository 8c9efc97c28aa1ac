//! Connects standard input, which is one end of a socket pair, to a QUIC stream.

use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::QuicClientConfig;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::{ALPN, HANDSHAKE, Result, certificates, provider, splice, transport};

pub async fn dial(host: &str, port: u16, ca_file: &str) -> Result<()> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(certificates(ca_file)?);
    let mut tls = rustls::ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    tls.alpn_protocols = vec![ALPN.into()];
    let mut config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?));
    config.transport_config(transport(0));

    // Nothing refuses a datagram to the wrong address family, so all addresses are tried at once.
    let mut attempts = JoinSet::new();
    for address in tokio::net::lookup_host((host, port)).await? {
        let local: SocketAddr = if address.is_ipv4() { ([0u8; 4], 0).into() } else { ([0u16; 8], 0).into() };
        if let Ok(endpoint) = quinn::Endpoint::client(local) {
            attempts.spawn(endpoint.connect_with(config.clone(), address, host)?);
        }
    }
    let connection = timeout(HANDSHAKE, attempts.join_next()).await.ok().flatten().ok_or("no answer")???;
    drop(attempts);

    let (send, receive) = connection.open_bi().await?;
    let local = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    local.set_nonblocking(true)?;
    println!("ready");
    let result = splice(tokio::io::join(receive, send), tokio::net::UnixStream::from_std(local)?).await;
    connection.close(0u32.into(), b"");
    // Lets the endpoint send the close, which frees the server's slot.
    sleep(Duration::from_millis(1)).await;
    result
}

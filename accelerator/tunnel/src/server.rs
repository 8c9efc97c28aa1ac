//! Each TLS connection and each QUIC stream becomes one TCP connection to the target.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::QuicServerConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::{ALPN, HANDSHAKE, Result, certificates, provider, splice, transport};

const STREAMS_MAX: u32 = 16;

pub struct Server {
    target: SocketAddr,
    config: rustls::ServerConfig,
    slots: Arc<Semaphore>,
}

impl Server {
    pub fn new(target: SocketAddr, certificate: &str, key: &str, connections: u16) -> Result<Self> {
        let key = PrivateKeyDer::from_pem_file(key).map_err(|_| format!("expected a PEM private key in {key}"))?;
        let config = rustls::ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(certificates(certificate)?, key)?;
        Ok(Self { target, config, slots: Semaphore::new(connections.into()).into() })
    }

    pub async fn tls(self, address: (&str, u16)) -> Result<()> {
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(self.config));
        let listener = TcpListener::bind(address).await?;
        announce(|| ());
        loop {
            let Ok((socket, _)) = listener.accept().await else {
                // Out of descriptors, most likely: wait for some to be released.
                sleep(Duration::from_millis(100)).await;
                continue;
            };
            let Ok(slot) = self.slots.clone().try_acquire_owned() else { continue };
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let _slot = slot;
                socket.set_nodelay(true)?;
                forward(timeout(HANDSHAKE, acceptor.accept(socket)).await??, self.target).await
            });
        }
    }

    pub async fn quic(mut self, address: (&str, u16)) -> Result<()> {
        self.config.alpn_protocols = vec![ALPN.into()];
        let mut config = quinn::ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(self.config)?));
        config.transport_config(transport(STREAMS_MAX));
        let (socket, runtime) = (UdpSocket::bind(address)?, Arc::new(quinn::TokioRuntime));
        let endpoint = quinn::Endpoint::new(quinn::EndpointConfig::default(), Some(config), socket, runtime)?;
        let closing = endpoint.clone();
        announce(move || {
            // Otherwise clients would notice only after their timeout.
            closing.close(0u32.into(), b"");
            std::thread::sleep(Duration::from_millis(50));
        });
        while let Some(incoming) = endpoint.accept().await {
            if !incoming.remote_address_validated() {
                // A forged source address must not take a slot.
                let _ = incoming.retry();
            } else if let Ok(slot) = self.slots.clone().try_acquire_owned() {
                tokio::spawn(async move {
                    let _slot = slot;
                    serve_streams(incoming, self.target).await
                });
            }
        }
        std::future::pending().await
    }
}

/// Tells the owner that the port is bound, and exits when the owner closes our input or dies.
fn announce(farewell: impl FnOnce() + Send + 'static) {
    println!("ready");
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        farewell();
        std::process::exit(0)
    });
}

async fn serve_streams(incoming: quinn::Incoming, target: SocketAddr) -> Result<()> {
    let (connection, mut streams) = (timeout(HANDSHAKE, incoming).await??, JoinSet::new());
    loop {
        while streams.try_join_next().is_some() {}
        match timeout(HANDSHAKE, connection.accept_bi()).await {
            Ok(stream) => {
                let (send, receive) = stream?;
                streams.spawn(forward(tokio::io::join(receive, send), target));
            }
            Err(_) if streams.is_empty() => return Ok(()),
            Err(_) => {}
        }
    }
}

async fn forward(stream: impl AsyncRead + AsyncWrite + Send + 'static, target: SocketAddr) -> Result<()> {
    let inner = TcpStream::connect(target).await?;
    inner.set_nodelay(true)?;
    splice(stream, inner).await
}

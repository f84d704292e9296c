//! Connects to the listener under test, including the TLS handshake and the SASL login.

use super::sized;
use super::support::{Random, frame, mutate};
use raftline_broker::security::ListenerSecurity;
use raftline_kafka::api::Api;
use raftline_security::rustls::{ClientConfig, ClientConnection, StreamOwned};
use socket2::{Domain, Socket, Type};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub(super) const USER: &str = "ann";
pub(super) const PASSWORD: &str = "pencil";

/// The address and security settings of a broker's Kafka listener.
#[derive(Clone)]
pub struct HostileTarget {
    /// The directory with the broker's data and the certificates.
    pub(super) folder: PathBuf,
    address: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
    has_sasl: bool,
}

pub(super) trait ByteStream: Read + Write + Send {}

impl<S: Read + Write + Send> ByteStream for S {}

pub(super) struct TargetConnection {
    pub(super) socket: TcpStream,
    /// The socket itself, or a TLS stream over it.
    pub(super) stream: Box<dyn ByteStream>,
}

impl HostileTarget {
    /// Reads the listener's address and certificates from `folder`.
    ///
    /// # Errors
    /// Fails if no broker has written its address there, or the certificates cannot be loaded.
    pub fn find(folder: &Path, security: ListenerSecurity) -> anyhow::Result<Self> {
        let address = std::fs::read_to_string(folder.join("node-1/kafka.addr"))?
            .trim()
            .parse()?;
        let [authority, certificate, key] =
            ["ca.pem", "node-1.pem", "node-1.key"].map(|file| folder.join(file));
        let tls = security.needs_tls().then(|| {
            raftline_security::tls::client_config(Some(&authority), Some((&certificate, &key)))
        });

        Ok(Self {
            folder: folder.to_owned(),
            address,
            tls: tls.transpose()?.map(Arc::new),
            has_sasl: security.sasl,
        })
    }

    pub(super) fn connect(&self) -> io::Result<TargetConnection> {
        let mut connection = self.dial(1)?;
        if self.has_sasl {
            connection.round_trip(&handshake("PLAIN"))?;
            connection.round_trip(&authenticate(format!("\0{USER}\0{PASSWORD}").as_bytes()))?;
        }
        Ok(connection)
    }

    /// Opens a connection that may misbehave. With SASL, half of the connections skip or corrupt the login, and those
    /// use other loopback source addresses. With TLS, a few connections write unencrypted bytes.
    pub(super) fn connect_misbehaving(&self, rng: &mut Random) -> io::Result<TargetConnection> {
        let logs_in = !self.has_sasl || rng.one_in(2);
        let mut connection = if logs_in {
            self.connect()?
        } else {
            self.dial(rng.bytes::<1>()[0] | 0xf0)?
        };

        if !logs_in && rng.one_in(2) {
            let (mechanism, messages) = LOGINS[rng.below(LOGINS.len())];
            connection.round_trip(&handshake(mechanism))?;
            for message in messages.iter().map(|message| message.as_bytes()) {
                let message = if rng.one_in(4) {
                    message.into()
                } else {
                    mutate(message, rng)
                };
                connection.stream.write_all(&authenticate(&message))?;
            }
        }

        if rng.one_in(32) {
            connection.stream = Box::new(connection.socket.try_clone()?);
        }
        Ok(connection)
    }

    /// Connects from the source address 127.0.0.`host`.
    fn dial(&self, host: u8) -> io::Result<TargetConnection> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        if host != 1 {
            socket.bind(&SocketAddr::from(([127, 0, 0, host], 0)).into())?;
        }
        socket.connect(&self.address.into())?;

        let mut socket = TcpStream::from(socket);
        socket.set_nodelay(true)?;

        // Time out if the broker is waiting for the rest of a frame.
        socket.set_write_timeout(Some(Duration::from_secs(5)))?;
        socket.set_read_timeout(Some(Duration::from_secs(10)))?;

        let Some(config) = self.tls.clone() else {
            return Ok(TargetConnection {
                stream: Box::new(socket.try_clone()?),
                socket,
            });
        };

        let mut tls =
            ClientConnection::new(config, self.address.ip().into()).map_err(io::Error::other)?;
        tls.complete_io(&mut socket)?;
        Ok(TargetConnection {
            stream: Box::new(StreamOwned::new(tls, socket.try_clone()?)),
            socket,
        })
    }
}

impl TargetConnection {
    /// Sends a request, waits for the response, and discards it.
    pub(super) fn round_trip(&mut self, request: &[u8]) -> io::Result<()> {
        self.stream.write_all(request)?;
        let mut size = [0; 4];
        self.stream.read_exact(&mut size)?;
        self.stream.read_exact(&mut vec![
            0;
            usize::try_from(i32::from_be_bytes(size))
                .unwrap_or(0)
        ])
    }
}

fn handshake(mechanism: &str) -> Vec<u8> {
    sized(&frame(
        Api::SaslHandshake,
        1,
        &sized(mechanism.as_bytes())[2..],
    ))
}

fn authenticate(message: &[u8]) -> Vec<u8> {
    sized(&frame(Api::SaslAuthenticate, 1, &sized(message)))
}

/// SASL exchanges that are well-formed but have invalid credentials.
const LOGINS: [(&str, &[&str]); 3] = [
    ("PLAIN", &["\0ann\0pen"]),
    (
        "SCRAM-SHA-256",
        &[
            "n,a=ann,n=ann,r=nonce",
            "c=biws,r=nonce,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
        ],
    ),
    (
        "OAUTHBEARER",
        &["n,,\x01auth=Bearer eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJhbm4ifQ.AAAA\x01\x01"],
    ),
];

//! A connection to a broker's Kafka listener, for requests that must not go through a client library.

use super::wire::{read_frame, request_header, write_frame};
use crate::certificates::Certificates;
use crate::clusters::address;
use anyhow::ensure;
use bytes::Buf as _;
use rustls::{ClientConnection, StreamOwned};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

/// A blocking connection, with or without TLS.
pub struct Connection {
    stream: Box<dyn Stream>,
    buffer: Vec<u8>,
}

trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

impl Connection {
    /// Connects to a loopback port. `timeout` applies to connecting and to each later read.
    pub fn open(port: u16, tls: Option<&Certificates>, timeout: Duration) -> anyhow::Result<Self> {
        let socket = TcpStream::connect_timeout(&address(port).parse()?, timeout)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;

        let stream: Box<dyn Stream> = match tls {
            Some(tls) => {
                let session =
                    ClientConnection::new(tls.client.clone(), Ipv4Addr::LOCALHOST.into())?;
                Box::new(StreamOwned::new(session, socket))
            }
            None => Box::new(socket),
        };

        Ok(Self {
            stream,
            buffer: Vec::new(),
        })
    }

    /// Sends an ApiVersions request, and fails unless the broker answers it without an error.
    pub fn ask_api_versions(&mut self) -> anyhow::Result<()> {
        let mut response = self.ask(&request_header(API_VERSIONS, 0)?)?;
        response.try_get_i32()?; // correlation id

        let error = response.try_get_i16()?;
        ensure!(error == 0, "ApiVersions failed with Kafka error {error}");
        Ok(())
    }

    pub(super) fn ask(&mut self, request: &[u8]) -> anyhow::Result<&[u8]> {
        self.send(request)?;
        self.receive()
    }

    pub(super) fn send(&mut self, request: &[u8]) -> anyhow::Result<()> {
        write_frame(&mut self.stream, request)?;
        Ok(self.stream.flush()?)
    }

    pub(super) fn receive(&mut self) -> anyhow::Result<&[u8]> {
        read_frame(&mut self.stream, &mut self.buffer)
    }
}

const API_VERSIONS: i16 = 18;

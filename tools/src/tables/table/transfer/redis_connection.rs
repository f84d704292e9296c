//! A RESP2 connection to the Redis that an import copies.

use super::source_login::SourceLogin;
use crate::support::failure::{Code, OrCode as _, fail, failure};
use crate::support::output::printable;
use anyhow::{Context as _, bail, ensure};
use raftline_client::RedisReply;
use raftline_proto::resp::request::encode_command;
use raftline_security::tls::{self, Duplex};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::timeout;

pub(super) const MALFORMED: &str =
    "it sent no valid Redis reply. Check the address and --source-tls";
const LINE_BYTES_MAX: u64 = 64 << 10;
const DEPTH_MAX: usize = 16;

pub(super) struct Connection {
    socket: BufReader<Box<dyn Duplex>>,
    patience: Duration,
}

impl Connection {
    pub(super) async fn open(
        address: &str,
        login: &SourceLogin,
        patience: Duration,
    ) -> anyhow::Result<Self> {
        let connecting = tls::connect(address, login.tls()?.map(Arc::new));
        let socket = timeout(patience, connecting).await.map_err(|_| silent())?;
        let socket = socket
            .map_err(|error| failure!(Code::Unreachable, "cannot connect to {address}: {error}"))?;
        let mut connection = Self {
            socket: BufReader::new(socket),
            patience,
        };

        if let Some(password) = login.password()? {
            let mut command = vec!["AUTH"];
            command.extend(login.source_username.as_deref());
            command.push(&password);
            connection
                .ask(&command)
                .await
                .or_code(Code::NotAuthenticated)?;
        }

        Ok(connection)
    }

    pub(super) async fn ask(&mut self, command: &[&str]) -> anyhow::Result<RedisReply> {
        self.send(&encode_command(command)).await?;
        self.receive().await
    }

    pub(super) async fn send(&mut self, commands: &[u8]) -> anyhow::Result<()> {
        let socket = &mut self.socket;
        let sending = async {
            socket.write_all(commands).await?;
            socket.flush().await
        };
        Ok(timeout(self.patience, sending)
            .await
            .map_err(|_| silent())??)
    }

    /// Returns the next reply, and fails if it is an error.
    pub(super) async fn receive(&mut self) -> anyhow::Result<RedisReply> {
        match timeout(self.patience, self.read_reply())
            .await
            .map_err(|_| silent())??
        {
            RedisReply::Error(text) => match text.split(' ').next() {
                Some("NOAUTH") => fail!(
                    Code::NotAuthenticated,
                    "it requires a password. Use --source-password-file"
                ),
                Some("MOVED" | "ASK") => Err(resharded()),
                _ => bail!("it answered: {}", printable(&text)),
            },
            reply => Ok(reply),
        }
    }

    async fn read_reply(&mut self) -> anyhow::Result<RedisReply> {
        // The length and the items so far of each unfinished array, outermost first.
        let mut arrays: Vec<(usize, Vec<RedisReply>)> = Vec::new();
        loop {
            let line = self.read_line().await?;
            let mut reply = match line.split_at_checked(1).context(MALFORMED)? {
                ("+", text) => RedisReply::Status(text.to_owned()),
                ("-", text) => RedisReply::Error(text.to_owned()),
                (":", text) => RedisReply::Integer(text.parse().context(MALFORMED)?),
                ("$" | "*", "-1") => RedisReply::Null,
                ("$", length) => self.read_string(length.parse().context(MALFORMED)?).await?,
                ("*", "0") => RedisReply::Array(Vec::new()),
                ("*", length) if arrays.len() < DEPTH_MAX => {
                    arrays.push((length.parse().context(MALFORMED)?, Vec::new()));
                    continue;
                }
                _ => bail!(MALFORMED),
            };

            loop {
                let Some((length, mut items)) = arrays.pop() else {
                    return Ok(reply);
                };

                items.push(reply);
                if items.len() < length {
                    arrays.push((length, items));
                    break;
                }
                reply = RedisReply::Array(items);
            }
        }
    }

    async fn read_line(&mut self) -> anyhow::Result<String> {
        let mut line = Vec::new();
        (&mut self.socket)
            .take(LINE_BYTES_MAX)
            .read_until(b'\n', &mut line)
            .await
            .context(MALFORMED)?;

        let text = line.strip_suffix(b"\r\n").context(MALFORMED)?;
        Ok(String::from_utf8_lossy(text).into_owned())
    }

    async fn read_string(&mut self, length: u64) -> anyhow::Result<RedisReply> {
        let mut bytes = Vec::new();
        (&mut self.socket)
            .take(length)
            .read_to_end(&mut bytes)
            .await?;

        let rest = self.read_line().await?;
        ensure!(rest.is_empty(), MALFORMED);
        Ok(RedisReply::Bytes(bytes))
    }
}

pub(super) fn resharded() -> anyhow::Error {
    failure!(
        Code::InvalidState,
        "its hash slots moved during the copy. Try again when the cluster is stable"
    )
}

fn silent() -> anyhow::Error {
    failure!(
        Code::TimedOut,
        "it did not answer in time. Check the address and --source-tls, or raise --timeout"
    )
}

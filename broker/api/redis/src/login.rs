//! `AUTH` and `HELLO`, which log in with the cluster's users.

use crate::limits::REDIS_VERSION;
use crate::local_commands::shown;
use crate::session::{Refusal, Session};
use raftline_proto::resp::parse_integer;
use raftline_proto::resp::reply::{Protocol, ReplyWriter};
use raftline_security::Secret;
use raftline_security::sasl::{Evidence, Mechanism};
use raftline_services::admission::logins::LoginError;
use raftline_services::request::RequestContext;
use std::sync::Arc;

impl Session {
    /// Logs in with a user name and a password or token. A single argument implies the user `default`, as in Redis.
    pub async fn authenticate(&mut self, credentials: &[&[u8]]) -> Result<(), Refusal> {
        let (user, password) = match *credentials {
            [password] => (&b"default"[..], password),
            [user, password] => (user, password),
            _ => return Err("ERR syntax error".into()),
        };

        if !self.identity.policy.sasl {
            return Err("ERR AUTH <password> called without any password configured for the default user. \
                 This listener does not use passwords, so connect without one. To require passwords, start \
                 the broker with --redis sasl+tls://HOST:PORT"
                .into());
        }

        let [user, password] =
            [user, password].map(|text| String::from_utf8_lossy(text).into_owned());
        let admission = &self.listener.broker.admission;
        let evidence = admission.password_or_token(user, Secret::new(password));
        let is_password = matches!(evidence, Evidence::Password { .. });

        let request = RequestContext {
            api: "RedisAuth",
            ..self.identity.client.clone()
        };

        let has_plain = self
            .listener
            .broker
            .security
            .config
            .mechanisms
            .contains(&Mechanism::Plain);
        let login =
            admission.log_in(&request, Ok(evidence)).await.map_err(|error| match error {
                // Redis's own text already says this.
                LoginError::WrongPassword => {
                    "WRONGPASS invalid username-password pair or user is disabled.".to_owned()
                }
                LoginError::Refused(_) if is_password && !has_plain => {
                    "WRONGPASS invalid username-password pair or user is disabled. The password was not \
                     checked, because AUTH works only if the broker's --sasl-mechanisms includes PLAIN"
                        .to_owned()
                }
                LoginError::Refused(why) => {
                    format!("WRONGPASS invalid username-password pair or user is disabled: {why}")
                }
                LoginError::Unavailable => format!("TRYAGAIN {error}"),
            })?;

        login.apply_to(Arc::make_mut(&mut self.context));
        self.login = Some(login);
        self.update_shares();
        self.identity.trusted.cancel();
        Ok(())
    }

    /// Chooses the protocol, and returns the reply in that protocol.
    pub async fn hello(&mut self, arguments: &[&[u8]]) -> Result<ReplyWriter, Refusal> {
        let protocol = match arguments.first().map(|version| parse_integer(version)) {
            None => self.pipeline.protocol,
            Some(Some(2)) => Protocol::Resp2,
            Some(Some(3)) => Protocol::Resp3,
            Some(Some(_)) => return Err("NOPROTO unsupported protocol version".into()),
            Some(None) => {
                return Err("ERR Protocol version is not an integer or out of range".into());
            }
        };

        let mut options = arguments.get(1..).unwrap_or_default();
        let mut name = None;
        while let [option, rest @ ..] = options {
            options = match rest {
                [user, password, rest @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                    self.authenticate(&[user, password]).await?;
                    rest
                }
                [given, rest @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                    name = Some(given);
                    rest
                }
                _ => {
                    return Err(format!(
                        "ERR Syntax error in HELLO option '{}'",
                        shown(option)
                    ));
                }
            };
        }

        self.check_login()?;
        name.map(|name| self.set_name(name)).transpose()?;
        self.pipeline.protocol = protocol;

        let mut out = ReplyWriter::new(protocol);
        let mode = self.mode();
        out.map(7);
        for text in ["server", "redis", "version", REDIS_VERSION, "proto"].iter() {
            out.bulk(text);
        }

        out.integer(2 + i64::from(protocol == Protocol::Resp3));
        out.bulk("id");
        out.integer(self.id.cast_signed());
        for text in ["mode", mode, "role", "master", "modules"].iter() {
            out.bulk(text);
        }

        out.array(0);
        Ok(out)
    }

    /// Returns the kind of server that the listener appears as.
    pub fn mode(&self) -> &'static str {
        if self.existing_table().is_some_and(|table| table.is_sharded) {
            "cluster"
        } else {
            "standalone"
        }
    }
}

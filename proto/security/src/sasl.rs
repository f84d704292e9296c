//! The SASL mechanisms, and parsers for those with a single message: PLAIN (RFC 4616) and OAUTHBEARER (RFC 7628). Also
//! parses HTTP's `Authorization` header, which carries the same credentials.

use crate::Secret;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftline_proto::access::ScramMechanism;

/// A SASL mechanism, with which a client proves its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    Plain,
    Scram(ScramMechanism),
    OAuthBearer,
}

impl Mechanism {
    pub const ALL: [Self; 4] = [
        Self::Scram(ScramMechanism::Sha512),
        Self::Scram(ScramMechanism::Sha256),
        Self::Plain,
        Self::OAuthBearer,
    ];

    /// Returns the mechanism's IANA name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// Looks up a mechanism by its name, ignoring case.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|mechanism| mechanism.name().eq_ignore_ascii_case(name))
    }
}

/// The reason why a SASL exchange failed. It never quotes a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaslError {
    #[error(
        "the login data is malformed: expected {0}. Check the client's authentication settings, or upgrade \
         its library"
    )]
    Malformed(&'static str),
    #[error("SASL channel binding is not supported: turn it off in the client")]
    ChannelBinding,
    #[error(
        "delegation tokens are not supported: log in with a user name and password, and remove \
         tokenauth=true"
    )]
    DelegationToken,
    #[error(
        "SCRAM login failed, because the broker's reply is invalid. Check that the address leads to a \
         Raftline broker, and that no proxy alters the traffic"
    )]
    InvalidChallenge,
    #[error(
        "the SASL authorization id differs from the user name, which is not supported: leave it out"
    )]
    OtherIdentity,
    #[error("wrong user name or password")]
    WrongPassword,
    #[error(
        "SCRAM login failed: the broker could not prove that it knows this user's password, so it may be an \
         impostor. Check that the address leads to your cluster"
    )]
    WrongServer,
}

/// The credentials that a client presents in a single message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    Password {
        user: String,
        password: Secret,
    },
    /// A bearer token, with the user that the client claims to be, if any.
    Token {
        token: Secret,
        user: Option<String>,
    },
    /// A session token that a broker issued after an earlier login.
    Ticket(Secret),
    /// A token from an earlier login that every broker of the cluster accepts.
    ClusterToken(Secret),
}

impl Evidence {
    /// Parses a PLAIN message.
    ///
    /// # Errors
    /// Fails if the message is malformed, or asks to act as another user.
    pub fn of_plain(message: &[u8]) -> Result<Self, SaslError> {
        match text(message)?.splitn(4, '\0').collect::<Vec<_>>()[..] {
            [other, user, _] if !other.is_empty() && other != user => Err(SaslError::OtherIdentity),
            [_, user, password] if !user.is_empty() && !password.is_empty() => Ok(Self::Password {
                user: user.to_owned(),
                password: Secret::new(password),
            }),
            _ => Err(SaslError::Malformed(
                "a non-empty user name and password in the SASL PLAIN format",
            )),
        }
    }

    /// Parses the first OAUTHBEARER message, ignoring extensions (KIP-342).
    ///
    /// # Errors
    /// Fails if the message is malformed.
    pub fn of_oauth_bearer(message: &[u8]) -> Result<Self, SaslError> {
        let (user, rest) = gs2_header(text(message)?)?;
        let pairs = rest
            .strip_prefix('\x01')
            .and_then(|rest| rest.strip_suffix("\x01\x01"));
        let auth = pairs.and_then(|pairs| {
            pairs
                .split('\x01')
                .find_map(|pair| pair.strip_prefix("auth="))
        });

        match auth.map(|auth| Self::of_header(auth.as_bytes())) {
            Some(Ok(Self::Token { token, .. })) => Ok(Self::Token { token, user }),
            _ => Err(SaslError::Malformed("auth=Bearer and a token")),
        }
    }

    /// Parses the value of an `Authorization` header: `Basic` (RFC 7617), `Bearer` (RFC 6750), `Ticket` or
    /// `Cluster`.
    ///
    /// # Errors
    /// Fails if the value is none of these.
    pub fn of_header(value: &[u8]) -> Result<Self, SaslError> {
        const MALFORMED: SaslError =
            SaslError::Malformed("Basic and USER:PASSWORD in base64, or Bearer and a token");

        let (scheme, rest) = text(value)?.split_once(' ').ok_or(MALFORMED)?;
        match scheme.to_ascii_lowercase().as_str() {
            "bearer" => Ok(Self::Token {
                token: Secret::new(rest.trim()),
                user: None,
            }),
            "ticket" => Ok(Self::Ticket(Secret::new(rest.trim()))),
            "cluster" => Ok(Self::ClusterToken(Secret::new(rest.trim()))),
            "basic" => {
                let pair = STANDARD.decode(rest.trim()).or(Err(MALFORMED))?;
                let (user, password) = text(&pair)?.split_once(':').ok_or(MALFORMED)?;
                Ok(Self::Password {
                    user: user.to_owned(),
                    password: Secret::new(password),
                })
            }
            _ => Err(MALFORMED),
        }
    }
}

pub(crate) fn text(message: &[u8]) -> Result<&str, SaslError> {
    std::str::from_utf8(message).or(Err(SaslError::Malformed("UTF-8")))
}

/// Parses a GS2 header (RFC 5801), and returns the authorization id and the remaining text. Like Kafka, this does not
/// support channel binding.
pub(crate) fn gs2_header(message: &str) -> Result<(Option<String>, &str), SaslError> {
    const MALFORMED: SaslError = SaslError::Malformed("a GS2 header such as `n,,`");

    if message.starts_with("p=") {
        return Err(SaslError::ChannelBinding);
    }

    let rest = message
        .strip_prefix("n,")
        .or_else(|| message.strip_prefix("y,"))
        .ok_or(MALFORMED)?;

    match rest.split_once(',').ok_or(MALFORMED)? {
        ("", rest) => Ok((None, rest)),
        (named, rest) => Ok((
            Some(unescape(named.strip_prefix("a=").ok_or(MALFORMED)?)?),
            rest,
        )),
    }
}

pub(crate) fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

pub(crate) fn unescape(escaped: &str) -> Result<String, SaslError> {
    let name = escaped.replace("=2C", ",").replace("=3D", "=");
    if name.is_empty() || escape(&name) != escaped {
        return Err(SaslError::Malformed(
            "a non-empty user name, with commas and equals signs escaped as in RFC 5802",
        ));
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_credentials_are_parsed_and_malformed_ones_rejected() {
        let password = Ok(Evidence::Password {
            user: "a".into(),
            password: Secret::new("b:c"),
        });
        assert_eq!(Evidence::of_plain(b"\0a\0b:c"), password);
        assert_eq!(Evidence::of_plain(b"a\0a\0b:c"), password);
        assert_eq!(Evidence::of_header(b"basic YTpiOmM="), password);
        assert_eq!(
            Evidence::of_plain(b"root\0a\0b"),
            Err(SaslError::OtherIdentity)
        );

        let token = Evidence::of_oauth_bearer(b"n,a=x=2Cy,\x01k=v\x01auth=Bearer t\x01\x01");
        assert_eq!(
            token,
            Ok(Evidence::Token {
                token: Secret::new("t"),
                user: Some("x,y".into())
            })
        );

        for message in [
            &b""[..],
            b"\0a\0",
            b"\0a\0b\0",
            b"n,,\x01auth=Ticket t\x01\x01",
            b"p=x,,\x01auth=Bearer t\x01\x01",
            b"Basic YQ==",
        ] {
            for parse in [
                Evidence::of_plain,
                Evidence::of_oauth_bearer,
                Evidence::of_header,
            ] {
                assert!(parse(message).is_err(), "{message:?}");
            }
        }
    }
}

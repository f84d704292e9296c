//! SCRAM (RFC 5802, RFC 7677) as Kafka implements it: without channel binding, and without SASLprep.

use crate::sasl::{SaslError, escape, gs2_header, text, unescape};
use crate::{Secret, random_bytes};
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftline_proto::access::{ScramCredential, ScramMechanism};
use raftline_proto::limits::SCRAM_ITERATIONS;
use std::num::NonZeroU32;
use subtle::ConstantTimeEq;

/// Derives the salted password with PBKDF2. This is the only step that takes milliseconds.
#[must_use]
pub fn salted_password(
    mechanism: ScramMechanism,
    password: &Secret,
    salt: &[u8],
    iterations: u32,
) -> Vec<u8> {
    let algorithm = match mechanism {
        ScramMechanism::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
        ScramMechanism::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
    };
    let mut salted = vec![0; mechanism.key_bytes()];
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(
        algorithm,
        iterations,
        salt,
        password.expose().as_bytes(),
        &mut salted,
    );

    salted
}

/// Derives the credential that brokers store from a salted password.
#[must_use]
pub fn credential(
    mechanism: ScramMechanism,
    salted: &[u8],
    salt: &[u8],
    iterations: u32,
) -> ScramCredential {
    let stored_key = hash(mechanism, &sign(mechanism, salted, CLIENT_KEY));
    ScramCredential {
        iterations,
        salt: salt.to_vec(),
        stored_key,
        server_key: sign(mechanism, salted, "Server Key"),
    }
}

/// Returns whether the password matches the credential. Runs PBKDF2.
#[must_use]
pub fn is_password(mechanism: ScramMechanism, known: &ScramCredential, password: &Secret) -> bool {
    let salted = salted_password(mechanism, password, &known.salt, known.iterations);
    hash(mechanism, &sign(mechanism, &salted, CLIENT_KEY))
        .ct_eq(&known.stored_key)
        .into()
}

/// Signs a message as a SCRAM client signs its exchange. The stored credential suffices to verify the proof, but only
/// the password can create it. Runs PBKDF2.
#[must_use]
pub fn prove(
    mechanism: ScramMechanism,
    known: &ScramCredential,
    password: &Secret,
    message: &str,
) -> Vec<u8> {
    let salted = salted_password(mechanism, password, &known.salt, known.iterations);
    client_proof(mechanism, &salted, known, message)
}

/// Returns whether the credential's password has signed the message.
#[must_use]
pub fn is_proof(
    mechanism: ScramMechanism,
    known: &ScramCredential,
    proof: &[u8],
    message: &str,
) -> bool {
    let client_key = xor(proof, &sign(mechanism, &known.stored_key, message));
    let matches: bool = hash(mechanism, &client_key).ct_eq(&known.stored_key).into();
    matches && proof.len() == mechanism.key_bytes()
}

/// Returns a random printable nonce without a comma.
#[must_use]
pub fn nonce() -> String {
    STANDARD.encode(random_bytes::<18>())
}

/// The broker's side of an exchange, between its challenge and the client's proof.
pub struct ScramServer {
    mechanism: ScramMechanism,
    user: String,
    credential: ScramCredential,
    /// The client's GS2 header in base64, which its final message must repeat.
    binding: String,
    client_nonce: String,
    /// The client's nonce followed by the broker's.
    nonce: String,
    /// The first two messages, in the form that is signed.
    transcript: String,
}

impl ScramServer {
    /// Parses the client's first message, and returns the challenge. For an unknown user, `find` must return a fake
    /// credential.
    ///
    /// # Errors
    /// Fails if the message is malformed.
    pub fn begin(
        mechanism: ScramMechanism,
        message: &[u8],
        own_nonce: &str,
        find: impl FnOnce(&str) -> ScramCredential,
    ) -> Result<(Self, String), SaslError> {
        let message = text(message)?;
        let (other, bare) = gs2_header(message)?;
        let [user, client_nonce] =
            attributes(bare, ["n=", "r="]).ok_or(SaslError::Malformed("n=USER,r=NONCE"))?;

        if bare
            .split(',')
            .any(|extension| extension == "tokenauth=true")
        {
            return Err(SaslError::DelegationToken);
        }

        let user = unescape(user)?;
        if other.is_some_and(|other| other != user) {
            return Err(SaslError::OtherIdentity);
        }

        let credential = find(&user);
        let nonce = format!("{client_nonce}{own_nonce}");
        let challenge = format!(
            "r={nonce},s={},i={}",
            STANDARD.encode(&credential.salt),
            credential.iterations
        );

        let binding = STANDARD.encode(&message[..message.len() - bare.len()]);
        let client_nonce = client_nonce.to_owned();
        let transcript = format!("{bare},{challenge}");
        Ok((
            Self {
                mechanism,
                user,
                credential,
                binding,
                client_nonce,
                nonce,
                transcript,
            },
            challenge,
        ))
    }

    /// Returns the user that the client claims to be, and the credential that its proof is checked against.
    #[must_use]
    pub fn claim(&self) -> (&str, &ScramCredential) {
        (&self.user, &self.credential)
    }

    /// Verifies the client's proof, and returns the broker's proof.
    ///
    /// # Errors
    /// Fails if the proof is wrong, or belongs to another exchange.
    pub fn finish(&self, message: &[u8]) -> Result<String, SaslError> {
        const MALFORMED: SaslError =
            SaslError::Malformed("the second step of the SCRAM login that the client began");

        let Self {
            mechanism,
            credential,
            ..
        } = self;
        let (signed, proof) = text(message)?.rsplit_once(",p=").ok_or(MALFORMED)?;
        let [binding, nonce] = attributes(signed, ["c=", "r="]).ok_or(MALFORMED)?;

        // librdkafka before 2.6.1 prepends its own nonce a second time.
        let is_fresh =
            nonce == self.nonce || nonce.strip_prefix(&self.client_nonce) == Some(&self.nonce);
        let proof = STANDARD.decode(proof).or(Err(MALFORMED))?;
        if binding != self.binding || !is_fresh || proof.len() != mechanism.key_bytes() {
            return Err(MALFORMED);
        }

        let transcript = format!("{},{signed}", self.transcript);
        if !is_proof(*mechanism, credential, &proof, &transcript) {
            return Err(SaslError::WrongPassword);
        }

        Ok(server_proof(*mechanism, credential, &transcript))
    }
}

/// The client's side of an exchange.
pub struct ScramClient {
    mechanism: ScramMechanism,
    nonce: String,
    /// The first message without its header.
    bare: String,
}

impl ScramClient {
    /// Starts an exchange, and returns the first message.
    #[must_use]
    pub fn begin(mechanism: ScramMechanism, user: &str, nonce: String) -> (Self, String) {
        let bare = format!("n={},r={nonce}", escape(user));
        let first = format!("n,,{bare}");
        (
            Self {
                mechanism,
                nonce,
                bare,
            },
            first,
        )
    }

    /// Returns the client's second message, and the response expected from a broker that knows the user. Runs PBKDF2.
    ///
    /// # Errors
    /// Fails if the challenge is malformed, belongs to another exchange, or has an iteration count out of range.
    pub fn prove(
        &self,
        challenge: &[u8],
        password: &Secret,
    ) -> Result<(String, Secret), SaslError> {
        const MALFORMED: SaslError = SaslError::InvalidChallenge;

        let mechanism = self.mechanism;
        let challenge = text(challenge).or(Err(MALFORMED))?;
        let [nonce, salt, iterations] =
            attributes(challenge, ["r=", "s=", "i="]).ok_or(MALFORMED)?;
        let salt = STANDARD.decode(salt).or(Err(MALFORMED))?;
        let iterations = iterations.parse().or(Err(MALFORMED))?;
        if !nonce.starts_with(&self.nonce) || !SCRAM_ITERATIONS.contains(&iterations) {
            return Err(MALFORMED);
        }

        let salted = salted_password(mechanism, password, &salt, iterations);
        let credential = credential(mechanism, &salted, &salt, iterations);
        let signed = format!("c=biws,r={nonce}");
        let transcript = format!("{},{challenge},{signed}", self.bare);
        let proof = client_proof(mechanism, &salted, &credential, &transcript);

        Ok((
            format!("{signed},p={}", STANDARD.encode(proof)),
            Secret::new(server_proof(mechanism, &credential, &transcript)),
        ))
    }
}

/// Returns the values of the leading attributes, which must have these names and must not be empty. Extensions may
/// follow.
fn attributes<'a, const N: usize>(message: &'a str, names: [&str; N]) -> Option<[&'a str; N]> {
    let values = message
        .split(',')
        .zip(names)
        .map(|(part, name)| part.strip_prefix(name).filter(|value| !value.is_empty()));
    values.collect::<Option<Vec<_>>>()?.try_into().ok()
}

fn client_proof(
    mechanism: ScramMechanism,
    salted: &[u8],
    credential: &ScramCredential,
    message: &str,
) -> Vec<u8> {
    xor(
        &sign(mechanism, salted, CLIENT_KEY),
        &sign(mechanism, &credential.stored_key, message),
    )
}

fn server_proof(
    mechanism: ScramMechanism,
    credential: &ScramCredential,
    transcript: &str,
) -> String {
    format!(
        "v={}",
        STANDARD.encode(sign(mechanism, &credential.server_key, transcript))
    )
}

fn algorithm(mechanism: ScramMechanism) -> hmac::Algorithm {
    match mechanism {
        ScramMechanism::Sha256 => hmac::HMAC_SHA256,
        ScramMechanism::Sha512 => hmac::HMAC_SHA512,
    }
}

fn sign(mechanism: ScramMechanism, key: &[u8], message: &str) -> Vec<u8> {
    hmac::sign(
        &hmac::Key::new(algorithm(mechanism), key),
        message.as_bytes(),
    )
    .as_ref()
    .to_vec()
}

fn hash(mechanism: ScramMechanism, bytes: &[u8]) -> Vec<u8> {
    digest::digest(algorithm(mechanism).digest_algorithm(), bytes)
        .as_ref()
        .to_vec()
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter()
        .zip(right)
        .map(|(left, right)| left ^ right)
        .collect()
}

const CLIENT_KEY: &str = "Client Key";

#[cfg(test)]
mod tests {
    use super::*;
    use ScramMechanism::Sha256;

    fn pencil(_: &str) -> ScramCredential {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        credential(
            Sha256,
            &salted_password(Sha256, &Secret::new("pencil"), &salt, 4096),
            &salt,
            4096,
        )
    }

    #[test]
    fn both_sides_match_the_example_in_rfc_7677() {
        let (client, first) = ScramClient::begin(Sha256, "user", "rOprNGfwEbeRWgbNEkqO".into());
        let (server, challenge) = ScramServer::begin(
            Sha256,
            first.as_bytes(),
            "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0",
            pencil,
        )
        .unwrap();
        let (proof, expected) = client
            .prove(challenge.as_bytes(), &Secret::new("pencil"))
            .unwrap();
        assert!(
            proof.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="),
            "{proof}"
        );
        assert_eq!(
            expected.expose(),
            "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
        );
        assert_eq!(server.finish(proof.as_bytes()).unwrap(), expected.expose());
    }

    #[test]
    fn a_proof_is_valid_only_for_its_password_and_exchange() {
        let (client, first) = ScramClient::begin(Sha256, "a,=b", nonce());
        let begin = || ScramServer::begin(Sha256, first.as_bytes(), &nonce(), pencil).unwrap();
        let (server, challenge) = begin();
        assert_eq!(server.claim().0, "a,=b");

        let prove =
            |challenge: &str, password| client.prove(challenge.as_bytes(), &Secret::new(password));
        assert_eq!(
            server.finish(prove(&challenge, "pen").unwrap().0.as_bytes()),
            Err(SaslError::WrongPassword)
        );
        assert!(
            begin()
                .0
                .finish(prove(&challenge, "pencil").unwrap().0.as_bytes())
                .is_err(),
            "replayed"
        );
        assert!(
            prove(&challenge.replace("i=4096", "i=1"), "pencil").is_err(),
            "too few iterations would make the password cheap to guess"
        );
    }
}

//! Validates bearer tokens as in KIP-768: JWTs (RFC 7519) that are signed with a key from a JWKS (RFC 7517).

use crate::Secret;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Validation};
use raftline_proto::limits::TEXT_BYTES_MAX;
use raftline_proto::time::Timestamp;
use serde_json::Value;
use std::time::Duration;

/// The requirements on a token's claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenRules {
    pub issuer: String,
    /// The accepted audiences, of which the token must name at least one. `*` turns the check off.
    pub audiences: Vec<String>,
    /// The claim that names the audience: `aud`, or `client_id` in the access tokens of Amazon Cognito.
    pub audience_claim: String,
    /// The allowed difference between the issuer's clock and the local one.
    pub clock_skew: Duration,
    /// The claim that names the user, usually `sub`.
    pub user_claim: String,
    /// The claim that lists the user's groups. Dots lead into nested objects. With `None`, no user has groups.
    pub groups_claim: Option<String>,
}

/// The content of a valid token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedToken {
    pub user: String,
    /// The names of the user's groups, as the token has them.
    pub groups: Vec<String>,
    /// The time until the token expires.
    pub lifetime: Duration,
}

/// The reason why a token is rejected. It never quotes the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("the token is not a signed JWT")]
    Malformed,
    #[error(
        "the token is signed by a key that the broker does not know. Get a new token, and check that the \
         broker's oauth-jwks has the issuer's current keys"
    )]
    UnknownKey,
    #[error("the token's signature is wrong")]
    Signature,
    #[error("the token has expired: get a new one")]
    Expired,
    #[error("the token is not valid yet: check the clocks of the broker and the token's issuer")]
    NotYet,
    #[error(
        "the token is from another issuer: its iss claim does not match the broker's oauth-issuer setting"
    )]
    Issuer,
    #[error(
        "the token is for another audience: it names none of the audiences in the broker's oauth-audience \
         setting"
    )]
    Audience,
    #[error("the token lacks the required claim iss (its issuer)")]
    NoIssuer,
    #[error("the token lacks the required claim exp (its expiry time)")]
    NoExpiry,
    #[error(
        "the token has no valid user name: set the broker's oauth-user-claim to the claim that holds the name"
    )]
    NoUser,
    #[error(
        "the token has no audience claim: set the broker's oauth-audience-claim to the claim that the issuer uses"
    )]
    NoAudience,
    #[error("the token names a reserved user (ANONYMOUS or *)")]
    ReservedUser,
    #[error(
        "the token's groups claim is neither a name nor a list of names: check the broker's \
         oauth-groups-claim setting"
    )]
    MalformedGroups,
    #[error(
        "the token's issuer left out the user's groups, because they are too many. Configure the issuer to \
         list only the groups that are assigned to this application"
    )]
    OmittedGroups,
}

/// The reason why a document is not a JWKS.
#[derive(Debug, thiserror::Error)]
pub enum KeySetError {
    #[error("{0}")]
    NotText(String),
    #[error("expected a JWKS, but this is not valid JSON: {0}")]
    NotJson(serde_json::Error),
    #[error("expected a JWKS (JSON Web Key Set), but the JSON has no `keys` array")]
    NoKeys,
}

/// The public keys of an issuer.
#[derive(Default)]
pub struct KeySet(Vec<PublishedKey>);

struct PublishedKey {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if the JWK names one.
    algorithm: Option<Algorithm>,
    key: DecodingKey,
}

impl KeySet {
    /// Parses a JWKS, skipping encryption keys, shared secrets and unknown key types.
    ///
    /// # Errors
    /// Fails if the text is not a JWKS. A JWKS without a usable key gives an empty set, which rejects every token.
    pub fn parse(json: &[u8]) -> Result<Self, KeySetError> {
        let text =
            raftline_text::decode(json).map_err(|error| KeySetError::NotText(error.to_string()))?;
        let set: Value = serde_json::from_str(&text).map_err(KeySetError::NotJson)?;
        let keys = set["keys"].as_array().ok_or(KeySetError::NoKeys)?;
        Ok(Self(keys.iter().filter_map(PublishedKey::of).collect()))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Verifies a token, and returns its user, its groups and its remaining lifetime from `now`.
    ///
    /// # Errors
    /// Returns the first problem found. The claims are checked only after the signature is verified.
    pub fn verify(
        &self,
        token: &Secret,
        rules: &TokenRules,
        now: Timestamp,
    ) -> Result<VerifiedToken, TokenError> {
        let claims = self.claims(token, rules)?;
        check_audience(&claims, rules)?;

        // Converts a time claim, which may be fractional, to seconds from now.
        let from_now = |claim: &Value| Some(claim.as_f64()? - now.0 as f64 / 1000.0);
        let skew = rules.clock_skew.as_secs_f64();
        let left = from_now(&claims["exp"]).ok_or(TokenError::NoExpiry)? + skew;
        if left <= 0.0 {
            return Err(TokenError::Expired);
        }

        if claims
            .get("nbf")
            .is_some_and(|claim| from_now(claim).is_none_or(|wait| wait > skew))
        {
            return Err(TokenError::NotYet);
        }

        let is_name = |user: &&str| {
            (1..=TEXT_BYTES_MAX).contains(&user.len()) && !user.contains(char::is_control)
        };
        let user = claims[&rules.user_claim]
            .as_str()
            .filter(is_name)
            .ok_or(TokenError::NoUser)?;
        if crate::is_reserved(user) {
            return Err(TokenError::ReservedUser);
        }

        let groups = match &rules.groups_claim {
            Some(claim) => groups_of(&claims, claim)?,
            None => Vec::new(),
        };

        Ok(VerifiedToken {
            user: user.to_owned(),
            groups,
            lifetime: Duration::from_secs_f64(left.min(LIFETIME_SECONDS_MAX)),
        })
    }

    /// Returns whether the token names a key that is not in this set, which may be a newer key. Verifies no signature.
    #[must_use]
    pub fn lacks_key_of(&self, token: &Secret) -> bool {
        let named = jsonwebtoken::decode_header(token.expose())
            .ok()
            .and_then(|header| header.kid);
        named.is_some() && self.0.iter().all(|key| key.id != named)
    }

    fn claims(&self, token: &Secret, rules: &TokenRules) -> Result<Value, TokenError> {
        let header = jsonwebtoken::decode_header(token.expose()).or(Err(TokenError::Malformed))?;
        if header.crit.is_some() {
            return Err(TokenError::Malformed);
        }

        let fits = |key: &&PublishedKey| {
            (header.kid.is_none() || key.id == header.kid)
                && key.algorithm.is_none_or(|only| only == header.alg)
                && key.key.family().algorithms().contains(&header.alg)
        };
        let mut validation = Validation::new(header.alg);
        validation.set_required_spec_claims(&["iss"]);
        validation.set_issuer(&[&rules.issuer]);

        // `check_audience` does this, because the claim may have another name.
        validation.validate_aud = false;

        // `verify` checks the expiry against the caller's clock instead.
        validation.validate_exp = false;
        let mut refusal = TokenError::UnknownKey;
        for published in self.0.iter().filter(fits).take(KEYS_TRIED_MAX) {
            refusal = match jsonwebtoken::decode(token.expose(), &published.key, &validation)
                .map_err(|error| error.into_kind())
            {
                Ok(decoded) => return Ok(decoded.claims),
                Err(ErrorKind::InvalidSignature) => TokenError::Signature,
                Err(ErrorKind::InvalidIssuer) => return Err(TokenError::Issuer),
                Err(ErrorKind::MissingRequiredClaim(_)) => return Err(TokenError::NoIssuer),
                Err(_) => return Err(TokenError::Malformed),
            };
        }

        Err(refusal)
    }
}

/// Returns whether a secret starts with the header of a JWT. Verifies nothing.
#[must_use]
pub fn is_jwt(secret: &Secret) -> bool {
    jsonwebtoken::decode_header(secret.expose()).is_ok()
}

fn check_audience(claims: &Value, rules: &TokenRules) -> Result<(), TokenError> {
    if rules.audiences == ["*"] {
        return Ok(());
    }

    let named = match &claims[&rules.audience_claim] {
        Value::Null => return Err(TokenError::NoAudience),
        Value::Array(several) => several.as_slice(),
        one => std::slice::from_ref(one),
    };
    let is_expected = |named: &Value| {
        rules
            .audiences
            .iter()
            .any(|audience| named == audience.as_str())
    };

    named
        .iter()
        .any(is_expected)
        .then_some(())
        .ok_or(TokenError::Audience)
}

/// Reads the groups. Fails unless it finds all of them, because a lost group could have a deny ACL.
fn groups_of(claims: &Value, claim: &str) -> Result<Vec<String>, TokenError> {
    // OpenID Connect lists the claims that must be fetched from elsewhere in `_claim_names`.
    let is_elsewhere = |name: &str| claims["_claim_names"].get(name).is_some();
    if is_elsewhere(claim) {
        return Err(TokenError::OmittedGroups);
    }

    // Microsoft Entra marks an overflow in one of these ways, even if it would have put the groups into `roles`.
    let has_overflowed = is_elsewhere("groups") || claims.get("hasgroups").is_some();
    let names = match nested_claim(claims, claim) {
        None | Some(Value::Null) if has_overflowed => return Err(TokenError::OmittedGroups),
        // Issuers leave out the claim of a user without groups.
        None | Some(Value::Null) => return Ok(Vec::new()),
        Some(Value::Array(several)) => several.as_slice(),
        Some(one) => std::slice::from_ref(one),
    };

    names
        .iter()
        .map(|name| name.as_str().map(str::to_owned))
        .collect::<Option<_>>()
        .ok_or(TokenError::MalformedGroups)
}

/// Finds a claim by its path. A dot can also be part of a name, as in `https://example.com/groups`.
fn nested_claim<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    if let Some(claim) = object.get(path) {
        return Some(claim);
    }

    path.match_indices('.')
        .find_map(|(dot, _)| nested_claim(object.get(&path[..dot])?, &path[dot + 1..]))
}

impl PublishedKey {
    fn of(jwk: &Value) -> Option<Self> {
        let mut key = DecodingKey::from_jwk(&serde_json::from_value(jwk.clone()).ok()?).ok()?;
        // Issuers written in Java may prefix the modulus with a zero sign byte.
        if let DecodingKeyKind::RsaModulusExponent { n, e } = key.kind()
            && let [0, n @ ..] = &n[..]
        {
            key = DecodingKey::from_rsa_raw_components(n, e);
        }

        let algorithm = jwk["alg"].as_str().map(str::parse).transpose().ok()?;
        let signs = key.family() != AlgorithmFamily::Hmac
            && jwk.get("use").is_none_or(|purpose| purpose == "sig");
        signs.then(|| Self {
            id: jwk["kid"].as_str().map(str::to_owned),
            algorithm,
            key,
        })
    }
}

/// The maximum keys that are tried for a token that does not name its key.
const KEYS_TRIED_MAX: usize = 4;
/// The longest token lifetime that is reported to clients: 20 days. A longer one could overflow the 31-bit millisecond
/// timers with which clients track a session's end.
const LIFETIME_SECONDS_MAX: f64 = 20.0 * 86_400.0;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::TokenIssuer;
    use serde_json::json;

    fn verify(issuer: &TokenIssuer, token: &str) -> Result<VerifiedToken, TokenError> {
        verify_audience(issuer, token, ("aud", "a"))
    }

    fn verify_audience(
        issuer: &TokenIssuer,
        token: &str,
        (claim, audience): (&str, &str),
    ) -> Result<VerifiedToken, TokenError> {
        let rules = TokenRules {
            issuer: "i".into(),
            audiences: vec![audience.into()],
            audience_claim: claim.into(),
            clock_skew: Duration::from_secs(30),
            user_claim: "sub".into(),
            groups_claim: None,
        };

        KeySet::parse(issuer.jwks().as_bytes()).unwrap().verify(
            &Secret::new(token),
            &rules,
            Timestamp(1_000_000),
        )
    }

    fn claims() -> Value {
        json!({"iss": "i", "aud": "a", "sub": "ann", "exp": 1060})
    }

    #[test]
    fn every_claim_is_checked() {
        let issuer = TokenIssuer::new("k");
        for (claim, value, expected) in [
            ("aud", json!(["x", "a"]), Ok(90)),
            ("exp", json!(971.5), Ok(1)),
            ("nbf", json!(1030), Ok(90)),
            ("exp", json!(970), Err(TokenError::Expired)),
            ("exp", json!(null), Err(TokenError::NoExpiry)),
            ("nbf", json!(1031), Err(TokenError::NotYet)),
            ("nbf", json!("2000"), Err(TokenError::NotYet)),
            ("iss", json!("j"), Err(TokenError::Issuer)),
            ("iss", json!(null), Err(TokenError::NoIssuer)),
            ("aud", json!(["x"]), Err(TokenError::Audience)),
            ("aud", json!(null), Err(TokenError::NoAudience)),
            ("aud", json!([]), Err(TokenError::Audience)),
            ("aud", json!("*"), Err(TokenError::Audience)),
            ("sub", json!("ANONYMOUS"), Err(TokenError::ReservedUser)),
            ("sub", json!("*"), Err(TokenError::ReservedUser)),
            ("sub", json!(""), Err(TokenError::NoUser)),
        ] {
            let mut claims = claims();
            claims[claim] = value;
            assert_eq!(
                verify(&issuer, &issuer.sign(&claims.to_string()))
                    .map(|token| token.lifetime.as_secs()),
                expected,
                "{claims}"
            );
        }
    }

    #[test]
    fn only_the_issuers_signature_is_accepted() {
        let issuer = TokenIssuer::new("k");
        let claims = claims().to_string();
        assert_eq!(
            verify(&issuer, &TokenIssuer::new("k").sign(&claims)),
            Err(TokenError::Signature)
        );
        assert_eq!(
            verify(&issuer, &TokenIssuer::new("l").sign(&claims)),
            Err(TokenError::UnknownKey)
        );

        let token = issuer.sign(&claims);
        let body = token.split('.').nth(1).unwrap();

        // The headers are {"alg":"none"} and {"alg":"HS256"}.
        assert_eq!(
            verify(&issuer, &format!("eyJhbGciOiJub25lIn0.{body}.")),
            Err(TokenError::Malformed)
        );
        assert_eq!(
            verify(&issuer, &format!("eyJhbGciOiJIUzI1NiJ9.{body}.AAAA")),
            Err(TokenError::UnknownKey)
        );
        assert!(
            KeySet::parse(br#"{"keys": [{"kty": "oct", "k": "AAAA"}]}"#)
                .unwrap()
                .is_empty()
        );
    }

    #[test]
    fn a_token_without_aud_is_accepted_if_configured() {
        let issuer = TokenIssuer::new("k");
        let token = issuer.sign(r#"{"iss": "i", "client_id": "app", "sub": "ann", "exp": 1060}"#);
        let verify = |rule| verify_audience(&issuer, &token, rule).map(drop);
        assert_eq!(
            [verify(("client_id", "app")), verify(("aud", "*"))],
            [Ok(()), Ok(())]
        );
        assert_eq!(verify(("client_id", "other")), Err(TokenError::Audience));
        assert_eq!(verify(("aud", "app")), Err(TokenError::NoAudience));
    }

    #[test]
    fn groups_are_ignored_unless_their_claim_is_configured() {
        let issuer = TokenIssuer::new("k");
        let mut claims = claims();
        claims["groups"] = json!(["eng"]);
        claims["hasgroups"] = json!(true);

        let token = verify(&issuer, &issuer.sign(&claims.to_string())).unwrap();
        assert!(token.groups.is_empty());
    }

    #[test]
    fn groups_are_read_from_a_plain_or_nested_claim() {
        for (claim, claims, expected) in [
            ("groups", json!({"groups": ["a", "b c"]}), "a+b c"),
            ("groups", json!({"groups": "a,b"}), "a,b"),
            ("groups", json!({"groups": null}), ""),
            ("groups", json!({}), ""),
            ("realm.roles", json!({"realm": {"roles": ["a"]}}), "a"),
            ("realm.roles", json!({"realm": {}}), ""),
            ("https://a.b/c", json!({"https://a.b/c": ["a"]}), "a"),
            ("a.b.c.d", json!({"a": {"b.c": {"d": ["a"]}}}), "a"),
            ("roles", json!({"roles": ["a"], "hasgroups": true}), "a"),
        ] {
            let groups = groups_of(&claims, claim).unwrap();
            assert_eq!(groups.join("+"), expected, "{claims}");
        }
    }

    #[test]
    fn a_token_whose_groups_may_be_incomplete_is_rejected() {
        use TokenError::{MalformedGroups, OmittedGroups};

        let link = json!({"groups": "src1"});
        for (claim, claims, expected) in [
            ("groups", json!({"_claim_names": link}), OmittedGroups),
            ("roles", json!({"_claim_names": link}), OmittedGroups),
            (
                "groups",
                json!({"_claim_names": link, "groups": ["a"]}),
                OmittedGroups,
            ),
            ("groups", json!({"hasgroups": true}), OmittedGroups),
            ("groups", json!({"groups": ["a", 7]}), MalformedGroups),
            ("groups", json!({"groups": {"a": true}}), MalformedGroups),
        ] {
            assert_eq!(groups_of(&claims, claim), Err(expected), "{claims}");
        }
    }

    #[test]
    fn a_jwks_may_start_with_a_byte_order_mark() {
        let jwks = format!("\u{feff}{}", TokenIssuer::new("k").jwks());
        assert!(!KeySet::parse(jwks.as_bytes()).unwrap().is_empty());
    }
}

//! Fuzzes tokens, their headers, validly signed claims, and key sets. No token may be accepted unless the issuer signed
//! it.
#![no_main]

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use libfuzzer_sys::fuzz_target;
use raftline_proto::time::Timestamp;
use raftline_security::Secret;
use raftline_security::dev::TokenIssuer;
use raftline_security::tokens::{KeySet, TokenRules};
use std::sync::LazyLock;
use std::time::Duration;

static ISSUER: LazyLock<TokenIssuer> = LazyLock::new(|| TokenIssuer::new("k"));
static KEYS: LazyLock<KeySet> =
    LazyLock::new(|| KeySet::parse(ISSUER.jwks().as_bytes()).expect("a JWKS"));

fuzz_target!(|text: &str| {
    let issuer = "i".into();
    let audiences = vec!["a".into()];
    let user_claim = "sub".into();
    let audience_claim = "aud".into();
    let clock_skew = Duration::from_secs(30);
    let rules = TokenRules {
        issuer,
        audiences,
        audience_claim,
        clock_skew,
        user_claim,
        groups_claim: Some("realm.groups".into()),
    };
    let is_taken = |keys: &KeySet, token: &str| {
        keys.verify(&Secret::new(token), &rules, Timestamp(1000))
            .is_ok()
    };
    let token = ISSUER.sign(&format!(
        r#"{{"iss":"i","aud":"a","sub":"s","exp":{text}}}"#
    ));
    is_taken(&KEYS, &token);
    let claims = token.split('.').nth(1).expect("three parts");
    for header in [text, &format!(r#"{{"alg":"EdDSA",{text}}}"#)] {
        assert!(!is_taken(
            &KEYS,
            &format!("{}.{claims}.AAAA", URL_SAFE_NO_PAD.encode(header))
        ));
    }
    assert!(!is_taken(&KEYS, text));
    if let Ok(keys) = KeySet::parse(
        format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","kid":"k","x":{text}}}]}}"#).as_bytes(),
    ) {
        is_taken(&keys, &token);
    }
});

//! Properties files, TLS and logins.

use super::server::{LATEST, Server};
use crate::{ClientError, Credentials};
use raftline_kafka::api::Api;
use raftline_kafka::kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use raftline_proto::access::ScramMechanism;
use raftline_security::rustls::ServerConfig;
use raftline_security::scram::{self, ScramServer};
use raftline_security::trust::{ClientAuth, TrustStore};
use raftline_security::{Secret, tls};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;

pub(super) fn load(contents: impl AsRef<[u8]>) -> Result<Credentials, ClientError> {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("client"), contents).unwrap();
    Credentials::load(Some(directory.path()), "client")
}

const PLAIN: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
    sasl.jaas.config=a.PlainLoginModule required \\\n  username=\"ann\" \\\n  password=\"hunter; #é\";\n";

#[test]
fn a_file_means_the_same_however_it_is_typed_or_saved() {
    let texts = [
        PLAIN.to_owned(),
        format!("\u{feff}{PLAIN}"),
        format!("# comment \\\n{PLAIN}\n\n! sasl.mechanism=GSSAPI"),
        format!("sasl.mechanism=GSSAPI\n{PLAIN}"),
        PLAIN.replace('\n', "\r\n"),
        PLAIN.replace('\n', "\r"),
        PLAIN.replace('\n', " \n\t"),
        PLAIN.replace('=', " = "),
        PLAIN.replace('=', "\u{a0}=\u{a0}"),
        PLAIN.replacen('=', ": ", 3),
        PLAIN.replacen('=', " ", 3),
        PLAIN.replace("=\"", "\\=\""),
        PLAIN.replace('"', "'"),
        PLAIN.replace("\"ann\"", "ann"),
        PLAIN.replace('é', "\\u00e9"),
        PLAIN.replace(";\n", ""),
        PLAIN.to_lowercase(),
        "security.protocol=sasl_plaintext\nsasl.mechanisms=PLAIN\nsasl.username=ann\nsasl.password=hunter; #é".to_owned(),
    ];
    let utf16 = texts[1].encode_utf16().flat_map(u16::to_le_bytes).collect();

    for bytes in texts.map(String::into_bytes).into_iter().chain([utf16]) {
        let login = load(&bytes).unwrap().login.unwrap();
        let account = login.account().unwrap();
        assert_eq!(
            (account.user.as_str(), account.password.expose()),
            ("ann", "hunter; #é"),
            "{}",
            bytes.escape_ascii()
        );
    }
}

#[test]
fn a_file_in_another_encoding_is_rejected_with_its_line() {
    let latin1: Vec<u8> = PLAIN
        .chars()
        .map(|character| u8::try_from(character).unwrap())
        .collect();
    let unmarked_utf16: Vec<u8> = PLAIN.encode_utf16().flat_map(u16::to_le_bytes).collect();

    for (bytes, cause) in [
        (latin1, "line 5 is not valid UTF-8"),
        (unmarked_utf16, "line 1 contains a NUL"),
    ] {
        let message = load(bytes).unwrap_err().to_string();
        assert!(
            message.contains(cause) && !message.contains("hunter"),
            "{message}"
        );
    }
}

#[test]
fn a_java_store_gets_advice_whatever_its_name() {
    let directory = tempfile::tempdir().unwrap();
    let settings = "security.protocol=SSL\nssl.truststore.location=cacerts";
    fs::write(directory.path().join("client"), settings).unwrap();
    fs::write(directory.path().join("cacerts"), b"\xfe\xed\xfe\xed").unwrap();

    let error = Credentials::load(Some(directory.path()), "client").unwrap_err();
    assert!(error.to_string().contains("keytool"), "{error}");
}

#[test]
fn mistakes_get_advice_without_the_secret() {
    let with_tls = |line: &str| format!("security.protocol=SSL\n{line}");

    for (text, advice) in [
        (PLAIN.replace("=PLAIN", "=GSSAPI"), "do not support GSSAPI"),
        (
            PLAIN.replace("=PLAIN\n", "=PLAIN\\\n"),
            "sasl.mechanism must",
        ),
        (PLAIN.replace('\\', ""), "backslash"),
        (PLAIN.replace('"', "“"), "straight quotes"),
        (
            PLAIN.replace("\";", "\" tokenauth=true;"),
            "delegation tokens",
        ),
        (PLAIN.replace('é', "\\user"), "line 3"),
        (format!("#{PLAIN}"), "security.protocol is missing"),
        (with_tls("ssl.truststore.location=hunter.jks"), "keytool"),
        (
            with_tls("ssl.truststore.location=hunter.pem"),
            "no such file",
        ),
        (with_tls("ssl.keystore.key=hunter"), "also needs"),
        (
            with_tls("ssl.certificate.pem=x\nssl.key.pem=-----BEGIN ENCRYPTED hunter"),
            "openssl pkey",
        ),
        ("basic.auth.user.info=hunter".to_owned(), "USER:PASSWORD"),
    ] {
        let message = load(text).unwrap_err().to_string();
        assert!(
            message.contains(advice) && !message.contains("hunter"),
            "{message}"
        );
    }
}

#[test]
fn a_file_without_a_known_key_is_recognised_but_stays_usable() {
    for (text, has_known_key) in [
        ("", false),
        ("bootstrap.servers=kafka:9092\nsecurity_protocol=SSL", false),
        (r#"{"security.protocol": "SSL"}"#, false),
        ("security.protocol=PLAINTEXT", true),
        ("basic.auth.user.info=a:b", true),
        ("schema.registry.url=http://registry", true),
    ] {
        assert_eq!(load(text).unwrap().has_known_key(), has_known_key, "{text}");
    }
}

#[test]
fn files_must_lie_inside_the_directory_and_edits_are_noticed() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("secrets");
    let outside = parent.path().join("secrets-other");
    let authority = || rcgen::generate_simple_self_signed([]).unwrap().cert.pem();

    fs::create_dir_all(root.join("..1")).unwrap();
    fs::write(
        root.join("..1/client"),
        "security.protocol=SSL\nssl.truststore.location=ca.pem",
    )
    .unwrap();
    fs::write(root.join("ca.pem"), authority()).unwrap();
    fs::write(
        root.join("indirect"),
        "security.protocol=SSL\nssl.truststore.location=escape",
    )
    .unwrap();
    fs::write(&outside, authority()).unwrap();
    symlink("..1", root.join("..data")).unwrap();
    symlink("..data/client", root.join("client")).unwrap();
    symlink(&outside, root.join("escape")).unwrap();

    let load = |name| Credentials::load(Some(&root), name);
    for name in [
        "../secrets-other",
        outside.to_str().unwrap(),
        "escape",
        "indirect",
        "..1",
        "",
    ] {
        assert!(
            load(name)
                .unwrap_err()
                .to_string()
                .contains("no such file inside"),
            "{name}"
        );
    }
    assert!(Credentials::load(None, "client").is_err());

    let before = load("client").unwrap();
    assert_eq!(before, load("client").unwrap());
    fs::write(root.join("ca.pem"), authority()).unwrap();
    assert_ne!(before, load("client").unwrap());
}

#[tokio::test]
async fn mutual_tls_checks_the_chain_even_if_it_skips_the_host_name() {
    let [broker, client] = ["broker", "client"]
        .map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap());
    let clients =
        TrustStore::of_certificates(Path::new("clients"), vec![client.cert.der().clone()]).unwrap();
    let config = ServerConfig::builder_with_provider(tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.into_client_verifier(ClientAuth::Required))
        .with_single_cert(
            vec![broker.cert.der().clone()],
            broker.signing_key.serialize_der().try_into().unwrap(),
        )
        .unwrap();
    let server = Server::start(LATEST, Some(Arc::new(config).into()), |_| Vec::new()).await;

    let inline =
        |key: &str, pem: String| format!("ssl.{key}={}\n", pem.trim().replace('\n', " \\\n  "));
    let trust = inline("truststore.certificates", broker.cert.pem());
    let wrong_trust = inline("truststore.certificates", client.cert.pem());
    let own = inline("keystore.certificate.chain", client.cert.pem())
        + &inline("keystore.key", client.signing_key.serialize_pem());
    let any_name = "ssl.endpoint.identification.algorithm=\n";

    for (settings, is_accepted) in [
        (format!("{trust}{own}{any_name}"), true),
        (format!("{trust}{own}"), false),
        (format!("{trust}{any_name}"), false),
        (format!("{wrong_trust}{own}{any_name}"), false),
        ("security.protocol=PLAINTEXT".to_owned(), false),
    ] {
        let credentials = load(format!("security.protocol=SSL\n{settings}")).unwrap();
        let outcome = server.source(credentials).metadata(None).await;
        assert_eq!(outcome.is_ok(), is_accepted, "{outcome:?}");
    }
}

#[tokio::test]
async fn scram_needs_the_brokers_proof_and_logs_in_again_when_the_session_expires() {
    for (mechanism, is_genuine) in [
        (ScramMechanism::Sha256, true),
        (ScramMechanism::Sha512, true),
        (ScramMechanism::Sha256, false),
    ] {
        let salted = scram::salted_password(mechanism, &Secret::new("hunter; #é"), b"salt", 4096);
        let mut exchange: Option<ScramServer> = None;
        let server = Server::start(LATEST, None, move |call| {
            if call.api == Api::SaslHandshake {
                return call.reply(SaslHandshakeResponse::default());
            }

            let message = call.request::<SaslAuthenticateRequest>().auth_bytes;
            let reply = match exchange.take() {
                Some(begun) if is_genuine => begun.finish(&message).unwrap(),
                Some(_) => "v=AAAA".to_owned(),
                None => {
                    let find = |_: &str| scram::credential(mechanism, &salted, b"salt", 4096);
                    let (begun, challenge) =
                        ScramServer::begin(mechanism, &message, "nonce", find).unwrap();
                    exchange = Some(begun);
                    challenge
                }
            };
            call.reply(
                SaslAuthenticateResponse::default()
                    .with_auth_bytes(reply.into())
                    .with_session_lifetime_ms(1),
            )
        })
        .await;

        let source = server.source(load(format!("{PLAIN}sasl.mechanism={mechanism}")).unwrap());
        if !is_genuine {
            assert!(matches!(
                source.metadata(None).await,
                Err(ClientError::Login { .. })
            ));
            continue;
        }

        while server.count(Api::SaslHandshake) < 2 {
            source.metadata(None).await.unwrap();
            assert!(
                server.count(Api::Metadata) < 10_000,
                "the session was not renewed"
            );
        }
    }
}

#[tokio::test]
async fn a_rejected_login_does_not_repeat_the_brokers_text() {
    let server = Server::start(LATEST, None, |call| {
        if call.api == Api::SaslHandshake {
            return call.reply(SaslHandshakeResponse::default());
        }

        assert_eq!(
            call.request::<SaslAuthenticateRequest>().auth_bytes,
            "\0ann\0hunter; #é"
        );
        call.reply(
            SaslAuthenticateResponse::default()
                .with_error_code(58)
                .with_error_message(Some("hunter is wrong".into())),
        )
    })
    .await;

    let error = server
        .source(load(PLAIN).unwrap())
        .metadata(None)
        .await
        .unwrap_err();
    assert!(
        matches!(&error, ClientError::Login { cause, .. } if !cause.contains("hunter")),
        "{error}"
    );
}

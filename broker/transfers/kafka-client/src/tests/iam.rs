//! Amazon MSK's IAM login. The expected signatures come from aws-msk-iam-sasl-signer-python 1.0.2.

use super::credentials::load;
use super::server::Server;
use crate::ClientError;
use crate::credentials::Login;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;

const FILE: &str = "security.protocol = SASL_PLAINTEXT\nsasl.mechanism = AWS_MSK_IAM\n\
    sasl.jaas.config = software.amazon.msk.auth.iam.IAMLoginModule required;\n\
    sasl.client.callback.handler.class = software.amazon.msk.auth.iam.IAMClientCallbackHandler\n\
    [default]\naws_access_key_id = AKIDEXAMPLE\naws_secret_access_key = hunter/secret+key\n";

const IRELAND: &str = "b-1.shop.abc123.c2.kafka.eu-west-1.amazonaws.com:9098";

/// Signs at 2026-03-04T05:06:07.999Z, without connecting.
fn signed_url(file: &str, address: &str) -> Result<String, ClientError> {
    let Some(Login::Iam(key)) = load(file)?.login else {
        panic!("not an IAM login: {file}");
    };

    let now = Timestamp::from_millisecond(1_772_600_767_999).unwrap();
    Ok(decode(key.token(address, now)?.expose()))
}

fn decode(token: &str) -> String {
    String::from_utf8(URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap()
}

#[test]
fn every_spelling_of_a_key_gives_the_signature_of_the_reference_signer() {
    let expected = "https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect\
        &X-Amz-Algorithm=AWS4-HMAC-SHA256\
        &X-Amz-Credential=AKIDEXAMPLE%2F20260304%2Feu-west-1%2Fkafka-cluster%2Faws4_request\
        &X-Amz-Date=20260304T050607Z&X-Amz-Expires=900&X-Amz-SignedHeaders=host\
        &X-Amz-Signature=f8a77818740db7a3077df23dc8277f83000b9261bb6e676b94a8dbf46ff31cb1\
        &User-Agent=raftline-link";

    for file in [
        FILE.to_owned(),
        FILE.replace("required;", "required awsDebugCreds=true;"),
        FILE.replace("aws_access_key_id", "AWS_ACCESS_KEY_ID"),
        FILE.replace("aws_secret_access_key", "aws.secretKey"),
        FILE.replace("AWS_MSK_IAM", "OAUTHBEARER")
            + "sasl.login.callback.handler.class=a.IAMOAuthBearerLoginCallbackHandler",
        format!("{FILE}aws_session_token="),
    ] {
        assert_eq!(signed_url(&file, IRELAND).unwrap(), expected, "{file}");
    }
}

#[test]
fn the_signature_covers_a_session_token() {
    let file = format!("{FILE}aws_session_token=hunter/session+token==\naws_region=us-east-2");
    let url = signed_url(&file, "127.0.0.1:1").unwrap();

    for parameter in [
        "&X-Amz-Security-Token=hunter%2Fsession%2Btoken%3D%3D&",
        "&X-Amz-Signature=6a8c4b4bbff24408b093b132418f672b25036a95e97302bce72145a2cd501381&",
    ] {
        assert!(url.contains(parameter), "{url}");
    }
}

#[test]
fn the_region_comes_from_the_host_name_or_else_from_the_file() {
    let file = format!("{FILE}region=us-east-2");

    for (address, region) in [
        (IRELAND, "eu-west-1"),
        (
            "boot-a.c1.kafka-serverless.us-west-2.amazonaws.com:9098",
            "us-west-2",
        ),
        (
            "b-1.a.b.c3.kafka.cn-north-1.amazonaws.com.cn:9098",
            "cn-north-1",
        ),
        ("a.eu-west-1.elb.amazonaws.com:9098", "us-east-2"),
        ("kafka.corp.invalid:9098", "us-east-2"),
    ] {
        let url = signed_url(&file, address).unwrap();
        assert!(url.contains(&format!("%2F{region}%2F")), "{url}");
    }

    let error = signed_url(FILE, "127.0.0.1:1").unwrap_err();
    assert!(error.to_string().contains("Set aws_region"), "{error}");
}

#[tokio::test]
async fn the_signed_url_is_sent_through_oauthbearer() {
    let (broker, logins) = Server::with_tokens("").await;
    let source = broker.source(load(format!("{FILE}aws_region=us-east-2")).unwrap());
    source.metadata(None).await.unwrap();

    let message = logins.lock().concat();
    let token = message.strip_prefix("n,,\x01auth=Bearer ").unwrap();
    let url = decode(token.strip_suffix("\x01\x01").unwrap());
    assert!(
        url.contains("%2Fus-east-2%2F") && !url.contains("hunter"),
        "{url}"
    );
}

#[test]
fn mistakes_get_advice_without_the_secret() {
    let with = |line: &str| format!("{FILE}{line}");

    for (text, advice) in [
        (FILE.replace("aws_", "export aws_"), "key is missing"),
        (FILE.replace("AKID", "ASIA"), "aws_session_token is missing"),
        (FILE.replace("= hunter", "= \"hunter"), "without quotes"),
        (FILE.replace(';', " awsRoleArn=\"hunter\";"), "awsRoleArn"),
        (with("aws_sesion_token=hunter"), "sesion_token is not a key"),
        (with("sasl.oauthbearer.client.secret=hunter"), "not a key"),
        (with("AWS_SECRET_ACCESS_KEY=hunter2"), "differ"),
        (with("aws_region=hunter/1"), "code of a region"),
        (with("[other]\naws_access_key_id=A"), "several AWS profiles"),
    ] {
        let message = load(text).unwrap_err().to_string();
        assert!(
            message.contains(advice) && !message.contains("hunter"),
            "{message}"
        );
    }
}

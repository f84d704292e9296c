//! Security tests, and the fixture for them: a broker with authentication and ACLs on all its APIs.

mod admin_apis;
mod audit;
mod authentication;
mod etcd_gateway;
mod http_permissions;
mod permissions;
mod quotas;
mod tables;
mod tls;
mod user_groups;

use crate::common::{RunningBroker, configured};
use crate::kafka::client::{Connection, text};
use bytes::Bytes;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use raftline_broker::clock::Clock;
use raftline_broker::config::Config;
use raftline_proto::access::{
    Acl, CLUSTER_NAME, Operation, Permission, ResourceType, ScramMechanism,
};
use raftline_proto::api;
use raftline_proto::ids::NodeId;
use raftline_security::dev::{Authority, TokenIssuer};
use raftline_security::{Secret, scram};
use raftline_wait::eventually_async;
use serde_json::json;
use std::path::{Path, PathBuf};
use tokio::net::TcpStream;

/// The flag with which a broker reads the groups of [`SecuredBroker::member`].
pub const READS_GROUPS: &str = "--oauth-groups-claim=realm.groups";

/// A broker that enforces ACLs for everyone except `root`. gRPC, HTTP and the Kafka listener `sasl` require a login.
/// The other Kafka listeners are `open`, `tls`, `mtls` and `optional`.
///
/// The broker has the topic `t`, and the user `ann` with the password `pencil`. Any other user can log in with a token.
pub struct SecuredBroker {
    pub broker: RunningBroker,
    pub issuer: TokenIssuer,
    directory: tempfile::TempDir,
}

impl SecuredBroker {
    /// Starts the broker. Each of `flags` replaces the default flag of the same name, and `@` stands for the test's
    /// directory.
    pub async fn start(flags: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let issuer = TokenIssuer::new("k");
        certificates(directory.path(), 365);
        certificates(&directory.path().join("other"), 3);
        std::fs::write(directory.path().join("jwks"), issuer.jwks()).unwrap();

        let broker = RunningBroker::start(config(directory.path(), flags)).await;
        let secured = Self {
            broker,
            issuer,
            directory,
        };
        secured.create("t").await;
        secured.set_password("pencil").await;
        secured
    }

    pub async fn stop(self) {
        self.broker.stop().await.unwrap();
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn kafka(&self, listener: &str) -> String {
        std::fs::read_to_string(self.path(&format!("data/kafka-{listener}.addr")))
            .unwrap()
            .trim()
            .to_owned()
    }

    /// Returns an `Authorization` header value that is valid for an hour.
    pub fn bearer(&self, user: &str) -> String {
        bearer(&self.issuer, user, 3600.0)
    }

    /// Returns an `Authorization` header value for a member of `groups`.
    pub fn member(&self, user: &str, groups: &[&str]) -> String {
        let claims = json!({"iss": "i", "aud": "a", "sub": user, "exp": 99_999_999_999_u64, "realm": {"groups": groups}});
        format!("Bearer {}", self.issuer.sign(&claims.to_string()))
    }

    pub fn request_as<T>(&self, user: &str, message: T) -> tonic::Request<T> {
        with_header(&self.bearer(user), message)
    }

    pub fn grpc(&self) -> crate::common::Client {
        self.broker.client.clone()
    }

    pub async fn connect(&self, user: &str) -> Connection {
        self.connect_with(&self.bearer(user)).await
    }

    pub async fn connect_with(&self, bearer: &str) -> Connection {
        let mut connection = Connection::open(&self.kafka("sasl")).await;
        assert_eq!(connection.log_in_with_token(bearer).await.error_code, 0);
        connection
    }

    /// Sends the request `METHOD PATH`, with an `Authorization` header unless that is empty. Returns the whole
    /// response.
    pub async fn http(&self, authorization: &str, line: &str, body: &str) -> String {
        let header = if authorization.is_empty() {
            String::new()
        } else {
            format!("Authorization: {authorization}\r\n")
        };
        let request = format!(
            "{line} HTTP/1.1\r\n{header}Connection: close\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );

        self.broker
            .http
            .as_ref()
            .unwrap()
            .raw(request.as_bytes())
            .await
    }

    pub async fn metric(&self, name: &str) -> f64 {
        let all = self.http(&self.bearer("root"), "GET /metrics", "").await;
        all.lines()
            .find_map(|line| {
                line.strip_prefix("raftline_")?
                    .strip_prefix(name)?
                    .trim()
                    .parse()
                    .ok()
            })
            .expect(name)
    }

    pub async fn create(&self, topic: &str) {
        let request = api::CreateTopicRequest {
            name: topic.into(),
            partitions: 1,
            ..<_>::default()
        };
        let made = eventually_async("the topic", async || {
            self.grpc()
                .create_topic(self.request_as("root", request.clone()))
                .await
                .ok()
        })
        .await;

        assert_eq!(made.into_inner().error, None);
    }

    pub async fn set_password(&self, password: &str) {
        self.set_user("ann", password).await;
    }

    pub async fn set_user(&self, name: &str, password: &str) {
        let credentials = ScramMechanism::ALL.iter().map(|mechanism| {
            let salted_password =
                scram::salted_password(*mechanism, &Secret::new(password), b"salt", 4096).into();
            (
                mechanism.to_string(),
                api::SaltedPassword {
                    iterations: 4096,
                    salt: "salt".into(),
                    salted_password,
                },
            )
        });

        let request = api::SetUserRequest {
            name: name.into(),
            credentials: credentials.collect(),
        };
        assert_eq!(
            self.grpc()
                .set_user(self.request_as("root", request))
                .await
                .unwrap()
                .into_inner()
                .error,
            None
        );
    }

    /// Creates ACLs for a user's name or for `Group:NAME`. `rights` has the form `read topic:t, alter cluster`.
    pub async fn grant(&self, permission: Permission, user: &str, rights: &str) {
        let principal = if user.starts_with("Group:") {
            user.to_owned()
        } else {
            format!("User:{user}")
        };

        let create = rights.split_terminator(", ").map(|right| {
            let (operation, resource) = right.split_once(' ').unwrap();
            let (resource_type, name) =
                resource.split_once(':').unwrap_or((resource, CLUSTER_NAME));
            let codes = [
                resource_type.parse::<ResourceType>().unwrap().code(),
                3,
                operation.parse::<Operation>().unwrap().code(),
                permission.code(),
            ];

            api::Acl::from(
                &Acl::from_parts(codes.map(i32::from), [name, &principal, "127.0.0.0/31"]).unwrap(),
            )
        });

        let request = api::AlterAclsRequest {
            create: create.collect(),
            delete: Vec::new(),
        };
        assert_eq!(
            self.grpc()
                .alter_acls(self.request_as("root", request))
                .await
                .unwrap()
                .into_inner()
                .error,
            None
        );
    }
}

impl Connection {
    /// Connects from another loopback address.
    pub async fn open_from(ip: &str, address: &str) -> Self {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(format!("{ip}:0").parse().unwrap()).unwrap();
        Self::over(Box::<TcpStream>::new(
            socket.connect(address.parse().unwrap()).await.unwrap(),
        ))
    }

    pub async fn handshake(&mut self, version: i16, mechanism: &str) -> i16 {
        self.ask(
            version,
            &SaslHandshakeRequest::default().with_mechanism(text(mechanism)),
        )
        .await
        .error_code
    }

    pub async fn authenticate(&mut self, version: i16, message: &str) -> SaslAuthenticateResponse {
        self.ask(
            version,
            &SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(message.to_owned())),
        )
        .await
    }

    pub async fn log_in_with_token(&mut self, bearer: &str) -> SaslAuthenticateResponse {
        assert_eq!(self.handshake(1, "OAUTHBEARER").await, 0);
        self.authenticate(2, &format!("n,,\x01auth={bearer}\x01\x01"))
            .await
    }

    pub async fn log_in_with_password(
        &mut self,
        user: &str,
        password: &str,
    ) -> SaslAuthenticateResponse {
        assert_eq!(self.handshake(1, "PLAIN").await, 0);
        self.authenticate(2, &format!("\0{user}\0{password}")).await
    }

    /// Returns true if a Metadata request gets any response.
    pub async fn is_served(&mut self) -> bool {
        self.send(9, &kafka_protocol::messages::MetadataRequest::default())
            .await;
        self.frame().await.is_some()
    }
}

pub fn config(directory: &Path, flags: &str) -> Config {
    let usual = "--dev --data-dir=@/data --grpc=sasl://# --http=sasl://# --acls=enforce --super-users=User:root \
                 --kafka=sasl=sasl://#,open=#,tls=sasl+tls://#,mtls=mtls://#,optional=optional+sasl+tls://# \
                 --tls-ca=@/ca.pem --tls-cert=@/node-1.pem --tls-key=@/node-1.key --peer-tls=required \
                 --oauth-jwks=@/jwks --oauth-issuer=i --oauth-audience=a --oauth-clock-skew-ms=0";
    let kept = usual
        .split(' ')
        .filter(|flag| !flags.contains(flag.split_inclusive('=').next().unwrap()));
    let all = kept.chain(flags.split_whitespace()).map(|flag| {
        flag.replace('#', "127.0.0.1:0")
            .replace('@', directory.to_str().unwrap())
    });

    configured(
        &all.collect::<Vec<_>>()
            .iter()
            .map(String::as_str)
            .collect::<Vec<_>>(),
    )
}

fn certificates(directory: &Path, days: u16) {
    let authority = Authority::create(directory, Clock::start().now().wall, days).unwrap();
    for node in 1..=3 {
        authority
            .issue_node("dev", NodeId(node), &["127.0.0.1".into()])
            .unwrap()
    }
    authority.issue_client("Ann").unwrap();
}

pub fn bearer(issuer: &TokenIssuer, user: &str, seconds: f64) -> String {
    let claims = json!({"iss": "i", "aud": "a", "sub": user, "exp": Clock::start().now().wall.0 as f64 / 1000.0 + seconds});
    format!("Bearer {}", issuer.sign(&claims.to_string()))
}

pub fn with_header<T>(authorization: &str, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request
        .metadata_mut()
        .insert("authorization", authorization.parse().unwrap());
    request
}

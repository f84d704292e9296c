//! Running brokers inside the test's process, where a [`Gate`] can see their requests.

use std::ffi::OsString;
use std::sync::Arc;

use raftline_broker::config::{self, Config, Invocation};
use raftline_broker::gate::Gate;
use raftline_broker::server::{self, ADDRESS_FILE, ServeError};
use raftline_broker::shutdown::Stop;
use raftline_proto::ids::NodeId;
use raftline_wait::eventually_async;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{Cluster, TEST_TIMEOUT};

/// The handle of a broker that runs in this process.
pub struct Server {
    /// The gRPC address.
    pub address: String,
    pub stop: Stop,
    serving: JoinHandle<Result<(), ServeError>>,
}

impl Cluster {
    /// Returns a broker's configuration, with additional arguments.
    #[must_use]
    pub fn config(&self, node: NodeId, more: &[String]) -> Config {
        let arguments = self.arguments(node, &self.name);
        let arguments: Vec<&str> = arguments.iter().chain(more).map(String::as_str).collect();
        configured(&arguments)
    }

    /// Starts a broker in this process, and waits until it listens.
    pub async fn serve(config: Config, gate: Arc<dyn Gate>) -> Server {
        raise_descriptor_limit();

        let address_file = config.data_dir.join(ADDRESS_FILE);
        let stop = Stop::default();
        let mut serving = tokio::spawn(server::serve_behind(gate, config, stop.clone(), |_| {}));

        let listening = eventually_async("the broker to listen", async move || {
            std::fs::read_to_string(&address_file)
        });
        let address = tokio::select! {
            address = listening => address.trim().to_owned(),
            ended = &mut serving => panic!("the broker ended: {ended:?}"),
        };

        Server {
            address,
            stop,
            serving,
        }
    }

    /// Starts a broker in this process that must be rejected, and returns its error.
    pub async fn startup_error(config: Config) -> ServeError {
        let outcome = timeout(TEST_TIMEOUT, server::serve(config, Stop::default())).await;
        outcome
            .expect("the broker ends")
            .expect_err("the broker is rejected")
    }
}

impl Server {
    /// Waits until the broker exits.
    ///
    /// # Errors
    /// The broker failed.
    pub async fn ended(self) -> Result<(), ServeError> {
        let outcome = timeout(TEST_TIMEOUT, self.serving).await;
        outcome
            .expect("the broker ends")
            .expect("the broker does not panic")
    }
}

/// Parses a broker's command line.
#[must_use]
pub fn configured(arguments: &[&str]) -> Config {
    let arguments = ["raftlined"].iter().chain(arguments).map(OsString::from);
    match config::parse(arguments).expect("valid arguments") {
        Invocation::Run(config) | Invocation::Check(config) => *config,
        Invocation::Print { listing, .. } => panic!("printed {listing}"),
    }
}

/// Raises this process's limit on open files, as `raftlined` does. The brokers of all running tests share it.
pub fn raise_descriptor_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("a soft limit can reach the hard one");
}

//! The options that every command accepts, and the client connection that they configure.

use crate::support::failure::{Code, failure};
use crate::support::login::LoginArgs;
use crate::support::output::{OutputFormat, print, print_json};
use clap::Args;
use raftline_client::{AttemptKind, Attempts, Client, ConnectError};
use std::time::Duration;
use tokio::time::Instant;

/// The options that every command accepts.
#[derive(Clone, Debug, Args)]
pub struct GlobalOptions {
    /// gRPC addresses of the bootstrap brokers.
    #[arg(
        long,
        short,
        global = true,
        help_heading = "Global options",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        env = "RAFTLINE_BROKERS",
        default_value = "127.0.0.1:9192"
    )]
    pub brokers: Vec<String>,
    /// Use this saved context (see `raftline context`). Connection settings in the environment are then ignored, except
    /// RAFTLINE_PASSWORD.
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "NAME",
        env = "RAFTLINE_CONTEXT"
    )]
    pub context: Option<String>,
    /// Output format. Diagnostics always go to stderr.
    #[arg(
        short,
        long,
        global = true,
        help_heading = "Global options",
        value_enum,
        default_value_t
    )]
    pub output: OutputFormat,
    /// How long to wait for the cluster: seconds, or a duration such as 2m. `produce` waits this long for each record.
    /// `consume` waits this long for a reachable broker, but indefinitely for new records.
    #[arg(long, global = true, help_heading = "Global options", value_name = "SECONDS", default_value_t = 10.0, value_parser = parse_timeout)]
    pub timeout: f64,
    /// Do not ask for confirmation. On a terminal, a command that would delete data asks first.
    #[arg(long, short, global = true, help_heading = "Global options", env = "RAFTLINE_YES", value_parser = parse_switch)]
    pub yes: bool,
    #[command(flatten)]
    pub login: LoginArgs,
    /// Start time of the command, from which the timeout is measured.
    #[arg(skip = Instant::now())]
    pub began: Instant,
}

impl GlobalOptions {
    /// Returns `--timeout` as a duration.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs_f64(self.timeout)
    }

    /// Returns the time by which the cluster must have responded for the first time.
    pub fn deadline(&self) -> Instant {
        self.began + self.timeout()
    }

    /// Returns the time that remains of `--timeout`, but never less than half of it. Long-running commands use this as
    /// their timeout once they have connected.
    pub fn time_left(&self) -> Duration {
        self.deadline()
            .saturating_duration_since(Instant::now())
            .max(self.timeout() / 2)
    }

    /// Prints `text` or `document`, depending on the output format.
    ///
    /// # Errors
    /// Stdout is closed.
    pub fn print(&self, text: &str, document: &serde_json::Value) -> anyhow::Result<()> {
        Ok(match self.output {
            OutputFormat::Text => print(text),
            OutputFormat::Json => print_json(document),
        }?)
    }

    /// Prints `document`, or `text` with exactly one line ending after it.
    pub(crate) fn print_outcome(
        &self,
        document: &serde_json::Value,
        text: &str,
    ) -> anyhow::Result<()> {
        self.print(&format!("{}\n", text.trim_end()), document)
    }

    /// Connects to the cluster.
    ///
    /// # Errors
    /// No broker responded in time, or authentication failed.
    pub async fn client(&self) -> anyhow::Result<Client> {
        let timeout = self.timeout();
        let usual = self.login.client_config()?;
        let connect_timeout = request_timeout(timeout).min(usual.connect_timeout);
        let config = usual
            .request_timeout(request_timeout(timeout))
            .connect_timeout(connect_timeout);

        Client::connect(self.brokers.clone(), config)
            .await
            .map_err(|error| self.with_advice(error))
    }

    /// Rewords a failure to connect in terms of the CLI's options.
    fn with_advice(&self, error: ConnectError) -> anyhow::Error {
        let message = match &error {
            ConnectError::Unreachable { tried } => self.explain_unreachable(tried),
            ConnectError::NotAuthenticated { tried } => self.login.explain(tried),
            _ => return error.into(),
        };

        let code = Code::of(&error);
        match self.login.certificate_problem() {
            Some(problem) => failure!(code, "{message}\n{problem}"),
            None => failure!(code, "{message}"),
        }
    }

    fn explain_unreachable(&self, tried: &Attempts) -> String {
        if tried.has(AttemptKind::PlaintextListener) {
            // The broker is up in this case, and the message has its own advice.
            return tried.to_string();
        }

        let summary = if self.brokers.iter().any(|address| address.contains("://")) {
            "no broker answered. Give --brokers as HOST:PORT, not as a URL"
        } else if tried.has(AttemptKind::UnresolvedHost) {
            "no broker answered. If the address is wrong, set it with --brokers or RAFTLINE_BROKERS"
        } else {
            "no broker answered: is the cluster up? To try another broker, give its gRPC address with \
             --brokers or RAFTLINE_BROKERS. For a local test broker, run `raftline broker --dev`"
        };

        format!("{summary}.\nTried {tried}")
    }
}

/// Returns true if a command failed because of its credentials or permissions. Such a failure does not mean that the
/// cluster is unhealthy.
pub(crate) fn is_access_error(error: &anyhow::Error) -> bool {
    matches!(
        Code::of(error.as_ref()),
        Code::NotAuthenticated | Code::NotAuthorized
    )
}

fn parse_timeout(text: &str) -> Result<f64, String> {
    let seconds = Some(crate::support::units::seconds(text)?)
        .filter(|seconds| *seconds > 0.0 && *seconds <= 86_400.0);
    seconds.ok_or_else(|| "expected more than 0 and at most 86400 seconds".into())
}

fn parse_switch(text: &str) -> Result<bool, String> {
    match text {
        "1" | "true" => Ok(true),
        "" | "0" | "false" => Ok(false),
        _ => Err("set RAFTLINE_YES to 1 or true, or unset it".into()),
    }
}

/// Returns the timeout of one request, which is slightly shorter than the command's.
fn request_timeout(timeout: Duration) -> Duration {
    timeout - (timeout / 5).min(TIMEOUT_MARGIN_MAX)
}

/// The largest amount by which a request's timeout is shorter than the command's. The request then times out first, so
/// the user sees its specific error and not a general timeout.
const TIMEOUT_MARGIN_MAX: Duration = Duration::from_millis(500);

//! Resolves host names on dedicated threads.
//!
//! `getaddrinfo` blocks and cannot be cancelled. On tokio's blocking pool, every timed-out connection attempt would leave one thread
//! behind, until a hanging DNS server has taken the threads that logins and the schema registry need.

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// Runs at most one look-up per name at a time, and remembers the last addresses of each name.
#[derive(Clone)]
pub struct Resolver {
    look_up: Arc<LookUp>,
    hosts: Arc<Mutex<HashMap<String, Host>>>,
}

/// The cause inside the I/O error of a failed look-up.
#[derive(Debug, thiserror::Error)]
#[error("cannot resolve {host}: {why}")]
pub struct UnresolvedHost {
    host: String,
    why: String,
}

type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// The addresses that a look-up found, or its error message.
type Outcome = Result<Vec<SocketAddr>, String>;

#[derive(Default)]
struct Host {
    /// The result of the last successful look-up.
    last: Option<Vec<SocketAddr>>,
    /// The look-up in progress.
    pending: Option<watch::Receiver<Option<Outcome>>>,
    /// True if a caller has already waited [`REFRESH_WAIT`] for the look-up in progress.
    is_slow: bool,
}

impl Resolver {
    /// Returns the process-wide resolver, which asks the operating system.
    #[must_use]
    pub fn system() -> &'static Self {
        static SYSTEM: LazyLock<Resolver> =
            LazyLock::new(|| Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.collect())));
        &SYSTEM
    }

    /// Creates a resolver around a blocking look-up function. The ports that the function returns are ignored.
    pub fn new(
        look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Self {
        Self {
            look_up: Arc::new(look_up),
            hosts: Arc::default(),
        }
    }

    /// Resolves `HOST:PORT`. Falls back to the last known addresses if the look-up fails or is slow.
    ///
    /// The first look-up of a name has no time limit, so the caller must set one. A look-up outlives a cancelled call, and its
    /// result serves later calls.
    ///
    /// # Errors
    /// The address is malformed, or the look-up failed and the name has never been resolved.
    pub async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }

        let (host, port) = address
            .rsplit_once(':')
            .and_then(|(host, port)| Some((host.trim_matches(['[', ']']), port.parse().ok()?)))
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "expected HOST:PORT"))?;
        let found = self.resolve_host(&host.to_ascii_lowercase()).await;

        let mut found = found.map_err(|why| {
            io::Error::other(UnresolvedHost {
                host: host.to_owned(),
                why,
            })
        })?;
        for address in found.iter_mut() {
            address.set_port(port);
        }
        Ok(found)
    }

    async fn resolve_host(&self, name: &str) -> Outcome {
        let (last, is_slow, pending) = {
            let mut hosts = self.hosts();
            let pending = self.start(&mut hosts, name);
            let host = hosts.get(name);
            (
                host.and_then(|host| host.last.clone()),
                host.is_some_and(|host| host.is_slow),
                pending,
            )
        };

        let outcome = async {
            let mut pending = pending?;
            let outcome = pending
                .wait_for(Option::is_some)
                .await
                .ok()
                .and_then(|outcome| outcome.clone());
            outcome.unwrap_or_else(|| Err("Raftline's DNS look-up thread crashed".to_owned()))
        };
        let Some(last) = last else {
            return outcome.await;
        };

        if is_slow {
            return Ok(last);
        }

        let Ok(outcome) = tokio::time::timeout(REFRESH_WAIT, outcome).await else {
            if let Some(host) = self.hosts().get_mut(name) {
                host.is_slow = host.pending.is_some();
            }
            return Ok(last);
        };
        Ok(outcome.unwrap_or(last))
    }

    /// Joins the look-up in progress for this name, or starts one.
    fn start(
        &self,
        hosts: &mut HashMap<String, Host>,
        name: &str,
    ) -> Result<watch::Receiver<Option<Outcome>>, String> {
        if let Some(pending) = hosts.get(name).and_then(|host| host.pending.clone()) {
            return Ok(pending);
        }

        if hosts.values().filter(|host| host.pending.is_some()).count() >= LOOK_UPS_MAX {
            return Err(format!(
                "the DNS server has left {LOOK_UPS_MAX} other look-ups unanswered, so this one was not started"
            ));
        }

        if hosts.len() >= HOSTS_MAX && !hosts.contains_key(name) {
            hosts.retain(|_, host| host.pending.is_some());
        }

        let (sender, receiver) = watch::channel(None);
        let resolver = self.clone();
        let owned = name.to_owned();
        std::thread::Builder::new()
            .name("dns".into())
            .spawn(move || drop(sender.send_replace(Some(resolver.run(&owned)))))
            .map_err(|_| "this process is out of threads or memory")?;
        hosts.entry(name.to_owned()).or_default().pending = Some(receiver.clone());
        Ok(receiver)
    }

    /// Performs the blocking look-up and records its result.
    fn run(&self, name: &str) -> Outcome {
        let outcome = match (self.look_up)(name) {
            Ok(found) if found.is_empty() => {
                Err("DNS returned no IP address for that name".to_owned())
            }
            // The standard library's prefix would repeat "cannot resolve".
            found => found.map_err(|error| {
                error
                    .to_string()
                    .replace("failed to lookup address information: ", "")
            }),
        };

        if let Some(host) = self.hosts().get_mut(name) {
            *host = Host {
                last: outcome.clone().ok().or(host.last.take()),
                ..Host::default()
            };
        }

        outcome
    }

    fn hosts(&self) -> MutexGuard<'_, HashMap<String, Host>> {
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How long a caller waits for fresh addresses before it uses the last known ones. Well below every connect timeout.
const REFRESH_WAIT: Duration = Duration::from_millis(100);
/// The maximum number of concurrent look-ups, which bounds the threads that a hanging DNS server can block.
const LOOK_UPS_MAX: usize = 256;
/// The maximum number of cached host names. A full cache is emptied.
const HOSTS_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use tokio::time::timeout;

    type Answers = mpsc::Sender<io::Result<Vec<SocketAddr>>>;

    /// Returns a resolver whose look-ups report their host name to the test, and then block until the test answers. The
    /// name `fast` resolves immediately.
    fn scripted() -> (Resolver, mpsc::Receiver<String>, Answers) {
        let (asked, questions) = mpsc::channel();
        let (answers, answered) = mpsc::channel();
        let answered = Mutex::new(answered);
        let resolver = Resolver::new(move |name| {
            if name == "fast" {
                return Ok(at("127.0.0.9:0"));
            }
            drop(asked.send(name.to_owned()));
            answered
                .lock()
                .unwrap()
                .recv()
                .unwrap_or_else(|_| Err(io::Error::other("the test has ended")))
        });

        (resolver, questions, answers)
    }

    fn at(address: &str) -> Vec<SocketAddr> {
        vec![address.parse().unwrap()]
    }

    /// Waits until the look-up in progress has been recorded.
    async fn settle(resolver: &Resolver, name: &str) {
        let pending = resolver.hosts()[name].pending.clone();
        if let Some(mut pending) = pending {
            pending.wait_for(Option::is_some).await.unwrap();
        }
    }

    #[test]
    fn a_hanging_name_takes_one_thread_and_blocks_nothing_else() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(1)
            .build();

        runtime.unwrap().block_on(async {
            let (resolver, questions, answers) = scripted();
            for port in 1..50 {
                let address = format!("Broker-2:{port}");
                assert!(
                    timeout(Duration::ZERO, resolver.resolve(&address))
                        .await
                        .is_err()
                );
            }

            assert_eq!(tokio::task::spawn_blocking(|| 7).await.unwrap(), 7);
            assert_eq!(
                resolver.resolve("fast:80").await.unwrap(),
                at("127.0.0.9:80")
            );
            assert_eq!(resolver.resolve("[::1]:80").await.unwrap(), at("[::1]:80"));

            answers.send(Ok(at("127.0.0.2:0"))).unwrap();
            settle(&resolver, "broker-2").await;
            assert_eq!(questions.try_iter().collect::<Vec<_>>(), ["broker-2"]);

            // Every caller had given up, but the late answer still counts.
            assert_eq!(
                resolver.resolve("broker-2:9").await.unwrap(),
                at("127.0.0.2:9")
            );
        });
    }

    #[tokio::test]
    async fn the_last_address_is_used_until_a_look_up_finds_a_new_one() {
        let (resolver, _questions, answers) = scripted();
        answers.send(Err(io::Error::other("no such name"))).unwrap();
        assert_eq!(
            resolver.resolve("b:1").await.unwrap_err().to_string(),
            "cannot resolve b: no such name"
        );

        for answer in [
            Ok(at("127.0.0.2:0")),
            Err(io::Error::other("server failure")),
            Ok(Vec::new()),
        ] {
            answers.send(answer).unwrap();
            assert_eq!(resolver.resolve("b:1").await.unwrap(), at("127.0.0.2:1"));
            settle(&resolver, "b").await;
        }

        assert_eq!(
            resolver.resolve("b:1").await.unwrap(),
            at("127.0.0.2:1"),
            "the look-up hangs"
        );

        let immediate = timeout(Duration::ZERO, resolver.resolve("b:1")).await;
        assert_eq!(
            immediate.unwrap().unwrap(),
            at("127.0.0.2:1"),
            "only the first caller waits"
        );

        answers.send(Ok(at("127.0.0.3:0"))).unwrap();
        settle(&resolver, "b").await;
        assert_eq!(resolver.resolve("b:1").await.unwrap(), at("127.0.0.3:1"));
    }

    #[tokio::test]
    async fn the_number_of_threads_is_bounded() {
        let (resolver, _questions, _answers) = scripted();
        for number in 0..LOOK_UPS_MAX {
            assert!(
                timeout(
                    Duration::ZERO,
                    resolver.resolve(&format!("host-{number}:1"))
                )
                .await
                .is_err()
            );
        }

        assert!(
            resolver
                .resolve("another:1")
                .await
                .unwrap_err()
                .to_string()
                .contains("other look-ups unanswered")
        );
    }
}

//! Joins an existing cluster. The new broker asks any broker for the cluster's members, and registers before it
//! connects to them, because brokers accept only peers that the metadata lists.

use super::ServeError;
use raftline_collections::CollectOrdered;
use raftline_config::Config;
use raftline_engine::view::NodeView;
use raftline_identity::Identity;
use raftline_peer::forwarding::{Members, RemoteBroker};
use raftline_peer::{PeerState, Peers};
use raftline_proto::ids::NodeId;
use raftline_proto::metadata::BrokerRecord;
use raftline_services::registration::Addresses;
use raftline_shard::controller::snapshots;
use raftline_shard::image::MetadataImage;
use raftline_shard::limits::{FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN};
use raftline_shard::types::ControllerCommand;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tonic::{Code, Status};

/// Determines the cluster's initial brokers: from the data directory if it has already joined, otherwise from the
/// configuration or a running broker. Returns whether this broker must register before it connects to its peers.
///
/// # Errors
/// Fails if the cluster rejects this broker, or `--peer` contradicts the data directory.
pub(super) async fn learn_members(
    config: &Config,
    identity: &Identity,
    peers: &Peers,
) -> Result<bool, ServeError> {
    let is_part = identity.recall_members();
    let known = match config.join.is_empty() {
        false if is_part && peers.states().is_empty() => {
            // Until now the addresses came from --peer. A broker that has lost its votes needs them immediately.
            tokio::time::timeout(PROBE_TIMEOUT, fetch_members(config, identity, peers))
                .await
                .ok()
                .transpose()?;
            return Ok(peers.states().is_empty());
        }
        _ if is_part => None,
        true => find_former_cluster(config, identity, peers).await?,
        false => Some(fetch_members(config, identity, peers).await?),
    };

    match known {
        Some(known) => {
            identity.join(known.founders, known.joined)?;
            Ok(true)
        }
        None if config.join.is_empty() => {
            identity.configure_members(config.peers.keys().copied().collect_set())?;
            Ok(false)
        }
        // An existing member must not wait for other brokers, because the cluster may need its vote to make progress.
        None => Ok(false),
    }
}

/// Checks whether the cluster in `--peer` already exists, and whether an operator has told it to accept a new disk for
/// this broker in place of a lost one. A peer that does not answer promptly is treated as not started. If that peer is
/// in fact running, it rejects this broker later.
async fn find_former_cluster(
    config: &Config,
    identity: &Identity,
    peers: &Peers,
) -> Result<Option<Members>, ServeError> {
    let mut asking = JoinSet::new();
    for (_, address) in config
        .peers
        .iter()
        .filter(|(node, _)| **node != config.node)
    {
        let address = address.clone();
        let peers = peers.clone();
        let node = config.node;
        let members = async move {
            peers
                .connect(&address)
                .await
                .ok()?
                .describe_members(node)
                .await
                .ok()
        };

        asking.spawn(tokio::time::timeout(PROBE_TIMEOUT, members));
    }

    while let Some(asked) = asking.join_next().await {
        if let Ok(Ok(Some(members))) = asked {
            check_node_id_is_free(identity, &members.brokers)?;
            if members.joined.is_some() {
                tracing::info!(
                    "joining the cluster again: this broker was started with a new data directory, which \
                     takes the place of its previous one. No action is needed"
                );
                return Ok(Some(members));
            }
        }
    }

    Ok(None)
}

/// The state that a broker needs to register its address by contacting other brokers itself, instead of waiting for
/// them to connect.
#[derive(Clone, Copy)]
pub(super) struct Registrant<'a> {
    pub(super) config: &'a Config,
    pub(super) identity: &'a Identity,
    pub(super) peers: &'a Peers,
    pub(super) addresses: &'a Addresses,
    pub(super) view: &'a NodeView,
}

impl Registrant<'_> {
    /// Registers this broker and fetches the metadata for its clients. Retries until both succeed.
    ///
    /// # Errors
    /// Fails if the cluster rejects this broker.
    pub(super) async fn register(self) -> Result<(), ServeError> {
        if self.peers.states().is_empty() {
            // The directory belongs to the cluster, but has no addresses of the other brokers.
            fetch_members(self.config, self.identity, self.peers).await?;
        }

        loop {
            match read_metadata(self.announce(|_| true).await?, self.view).await {
                Ok(()) => return Ok(()),
                Err(error) => tracing::debug!(
                    cause = describe(&error),
                    "failed to fetch the cluster's metadata while joining; retrying"
                ),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Registers this broker's address if the cluster's metadata has a different one. Until then, other brokers dial
    /// the old address, so this broker cannot learn of any leader.
    ///
    /// # Errors
    /// Fails if the cluster rejects this broker.
    pub(super) async fn update_address(self) -> Result<(), ServeError> {
        if self.identity.formatted() && self.config.join.is_empty() {
            // An initial broker of a new cluster is at the address that the others have in --peer.
            return Ok(());
        }

        let is_here = |known: &BrokerRecord| known.grpc_address == self.addresses.grpc;
        // Without --join, ask only peers that have accepted this broker. Otherwise it could register with the wrong
        // cluster. So could a copy, whose saved addresses may be those of the original cluster.
        let may_ask_any = !self.config.join.is_empty() && !self.identity.is_marked_as_copy();
        let may_ask = |peer: &PeerState| peer.connected || may_ask_any;
        tokio::select! {
            biased;
            () = until_registered(self.identity.node(), self.view, is_here) => Ok(()),
            announced = self.announce(may_ask) => announced.map(drop),
        }
    }

    /// Sends the registration to each broker in turn until the controller accepts it. Returns the connection to the
    /// controller.
    async fn announce(
        self,
        may_ask: impl Fn(&PeerState) -> bool,
    ) -> Result<RemoteBroker, ServeError> {
        let Self {
            config,
            identity,
            peers,
            addresses,
            ..
        } = self;
        let record = addresses.record(identity);

        let mut leader = None;
        loop {
            let known = peers.states();
            // Try the broker that was named as the controller first.
            let first = leader.take().and_then(|leader| known.get(&leader));
            let others = first.into_iter().chain(known.values());
            let others = others
                .filter(|(_, state)| may_ask(state))
                .map(|(address, _)| address);

            // Also try the --join addresses, since the known brokers may have moved.
            for address in others.chain(&config.join) {
                let Ok(broker) = peers.connect(address).await else {
                    continue;
                };

                match broker
                    .clone()
                    .send_command(ControllerCommand::RegisterBroker(record.clone()))
                    .await
                {
                    Ok(Ok(_)) => return Ok(broker),
                    Ok(Err(refused)) if refused.is_retriable() => {
                        leader = refused.leader;

                        // The controller may be unknown here, or may have a new address.
                        if leader.is_some()
                            && let Ok(members) = broker.describe_members(identity.node()).await
                        {
                            for broker in members.brokers.iter() {
                                peers.add_peer(broker.node, &broker.grpc_address)
                            }
                        }

                        if leader.is_some() {
                            break;
                        }
                    }
                    Ok(Err(refused)) => {
                        return Err(ServeError::of_registration(refused.text, identity.node()));
                    }
                    Err(error) => {
                        let error = describe(&error);
                        tracing::debug!(
                            address,
                            error,
                            "failed to register this broker with the controller: retrying"
                        )
                    }
                }
            }

            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Waits until the local metadata lists this broker.
pub(super) async fn until_known(node: NodeId, view: &NodeView) {
    until_registered(node, view, |_| true).await;
}

async fn until_registered(node: NodeId, view: &NodeView, is_so: impl Fn(&BrokerRecord) -> bool) {
    let mut changes = view.changes();
    while !view.image().brokers.get(&node).is_some_and(&is_so) && changes.changed().await.is_ok() {}
}

/// Fetches the metadata from another broker and serves it to clients, so that they see the whole cluster before this
/// broker's own metadata replica has caught up.
async fn read_metadata(broker: RemoteBroker, view: &NodeView) -> Result<(), Status> {
    let (applied, parts) = broker.read_metadata().await?;
    let told = snapshots::restored(&view.image(), &parts)
        .map_err(|error| Status::unknown(error.to_string()))?;
    view.set_image(Arc::new(MetadataImage { applied, ..told }));
    Ok(())
}

/// Asks the `--join` brokers for the cluster's members until one answers.
async fn fetch_members(
    config: &Config,
    identity: &Identity,
    peers: &Peers,
) -> Result<Members, ServeError> {
    let mut told = HashMap::new();
    loop {
        for address in &config.join {
            let connected = peers.connect(address).await;
            let is_connected = connected.is_ok();
            let asked = match connected {
                Ok(broker) => broker.describe_members(config.node).await,
                Err(error) => Err(Status::unavailable(raftline_peer::error_chain(&error))),
            };

            // A broker that answered gives its own advice.
            let advice = match &asked {
                Err(status) if !is_connected || std::error::Error::source(status).is_some() => {
                    ". If this persists, check that the broker is running, and that --join names its gRPC \
                     address"
                }
                _ => "",
            };

            let why = match asked {
                Ok(members) => {
                    check_node_id_is_free(identity, &members.brokers)?;
                    if members.feature_level > FEATURE_LEVEL_MAX {
                        let text = format!(
                            "the cluster uses newer features than this broker supports (the cluster is at \
                             feature level {}, and this broker supports up to {FEATURE_LEVEL_MAX}): run a \
                             newer raftlined",
                            members.feature_level
                        );
                        return Err(ServeError::Rejected(text));
                    }

                    if members.feature_level < FEATURE_LEVEL_MIN {
                        let text = format!(
                            "the cluster is at feature level {}, and this broker needs {FEATURE_LEVEL_MIN}. \
                             Upgrade the cluster first: see \"Older data\" in docs/upgrades.md",
                            members.feature_level
                        );
                        return Err(ServeError::Rejected(text));
                    }

                    tracing::info!(
                        address,
                        brokers = members.brokers.len(),
                        "joining the cluster"
                    );

                    for broker in members.brokers.iter() {
                        peers.add_peer(broker.node, &broker.grpc_address);
                    }
                    return Ok(members);
                }
                Err(status) if status.code() == Code::FailedPrecondition => {
                    return Err(ServeError::Rejected(status.message().to_owned()));
                }
                Err(status) => describe(&status),
            };

            // Log each reason only once.
            if told.insert(address, why.clone()).as_ref() != Some(&why) {
                tracing::warn!(
                    address,
                    why,
                    "cannot join through the broker at {address} yet: retrying{advice}"
                );
            }
        }

        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns a failed request's message and its root cause. The status's own `Display` would print debug output.
fn describe(status: &tonic::Status) -> String {
    let causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    match causes
        .last()
        .map(ToString::to_string)
        .filter(|cause| !status.message().contains(cause))
    {
        Some(cause) => format!("{}: {cause}", status.message()),
        None => status.message().to_owned(),
    }
}

/// Fails if this node id is already registered in the cluster with a different data directory.
fn check_node_id_is_free(identity: &Identity, brokers: &[BrokerRecord]) -> Result<(), ServeError> {
    let node = identity.node();
    let disk = identity.incarnation();
    match brokers
        .iter()
        .find(|broker| broker.node == node && broker.incarnation != disk)
    {
        None => Ok(()),
        Some(other) => Err(ServeError::Rejected(format!(
            "the cluster already has a broker {node} (at {}, with data directory id {}). To add a new \
             broker, choose another --node-id. To replace broker {node} after its data directory was lost, \
             run `raftline cluster replace {node}` against a running broker, then start this broker with \
             --join and without --peer",
            other.grpc_address, other.incarnation
        ))),
    }
}

const RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// The timeout for probing a peer at startup. A running broker answers within a few milliseconds.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

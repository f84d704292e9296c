//! A broker that joins a cluster which began without it. It asks any of its brokers who the others are, and has itself registered
//! before it speaks to them: they let in whom the metadata name.

use super::ServeError;
use crate::config::Config;
use crate::engine::view::NodeView;
use crate::identity::Identity;
use crate::peer::forwarding::{Members, OtherBroker};
use crate::peer::{PeerState, Peers};
use crate::services::registration::Addresses;
use raftline_proto::ids::NodeId;
use raftline_proto::metadata::BrokerRecord;
use raftline_shard::coordinator::snapshots;
use raftline_shard::image::MetadataImage;
use raftline_shard::limits::FEATURE_LEVEL_MAX;
use raftline_shard::types::CoordinatorCommand;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tonic::{Code, Status};

/// Learns which brokers the cluster began with: from the data directory, if it is part of the cluster, else as configured, or from any
/// broker that is. Says whether this one has yet to be registered before it speaks to them.
///
/// # Errors
/// This one does not belong there.
pub(super) async fn learn_members(
    config: &Config,
    identity: &Identity,
    peers: &Peers,
) -> Result<bool, ServeError> {
    let is_part = identity.recall_members();
    let known = match config.join.is_empty() {
        false if is_part && peers.states().is_empty() => {
            // It has had them from --peer so far. Should it have lost its votes, it needs them now.
            tokio::time::timeout(FORMER_WAIT, ask(config, identity, peers)).await.ok().transpose()?;
            return Ok(peers.states().is_empty());
        }
        _ if is_part => None,
        true => find_former_cluster(config, identity, peers).await?,
        false => Some(ask(config, identity, peers).await?),
    };
    match known {
        Some(known) => {
            identity.join(known.founders, known.joined)?;
            Ok(true)
        }
        None if config.join.is_empty() => {
            identity.configure_members(config.peers.keys().copied().collect())?;
            Ok(false)
        }
        // It is part of the cluster, which may need its vote to decide anything: it waits for nobody.
        None => Ok(false),
    }
}

/// Whether the cluster that this broker is configured to begin with others knows it already, by a disk that is lost. Whoever does not answer
/// within a moment has not begun either, as far as this goes: it refuses this one later.
async fn find_former_cluster(
    config: &Config,
    identity: &Identity,
    peers: &Peers,
) -> Result<Option<Members>, ServeError> {
    let mut asking = JoinSet::new();
    for (_, address) in config.peers.iter().filter(|(node, _)| **node != config.node) {
        let (address, peers, node) = (address.clone(), peers.clone(), config.node);
        let members = async move { peers.connect(&address).await.ok()?.describe_members(node).await.ok() };
        asking.spawn(tokio::time::timeout(FORMER_WAIT, members));
    }
    while let Some(asked) = asking.join_next().await {
        if let Ok(Ok(Some(members))) = asked {
            check_own(identity, &members.brokers)?;
            if members.joined.is_some() {
                tracing::info!("the cluster has replaced this node's previous disk: joining it again");
                return Ok(Some(members));
            }
        }
    }
    Ok(None)
}

/// This broker, as it tells the others where it is without waiting to be dialled.
#[derive(Clone, Copy)]
pub(super) struct Newcomer<'a> {
    pub(super) config: &'a Config,
    pub(super) identity: &'a Identity,
    pub(super) peers: &'a Peers,
    pub(super) addresses: &'a Addresses,
    pub(super) view: &'a NodeView,
}

impl Newcomer<'_> {
    /// Has the cluster know this broker, and learns what its clients may ask for. Does not return before that.
    ///
    /// # Errors
    /// The cluster does not want it.
    pub(super) async fn register(self) -> Result<(), ServeError> {
        if self.peers.states().is_empty() {
            // The directory is part of the cluster, but has lost where the others are.
            ask(self.config, self.identity, self.peers).await?;
        }
        loop {
            match read_metadata(self.announce(|_| true).await?, self.view).await {
                Ok(()) => return Ok(()),
                Err(error) => tracing::debug!(%error, "what there is was not told"),
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Tells the cluster where this broker is, while its metadata have it elsewhere: nobody dials it then, so it does not hear who leads.
    ///
    /// # Errors
    /// The cluster does not want it.
    pub(super) async fn tell_address(self) -> Result<(), ServeError> {
        if self.identity.formatted() && self.config.join.is_empty() {
            // It begins the cluster, where the others were told to find it.
            return Ok(());
        }
        let is_here = |known: &BrokerRecord| known.grpc_address == self.addresses.grpc;
        // Without --join nobody is asked who has not let this one in: it might be taken into a cluster that it was not meant for.
        let may_ask = |peer: &PeerState| peer.connected || !self.config.join.is_empty();
        tokio::select! {
            biased;
            () = until_registered(self.identity.node(), self.view, is_here) => Ok(()),
            announced = self.announce(may_ask) => announced.map(drop),
        }
    }

    /// Asks one broker after the other to register this one, until one has: the coordinator's leader.
    async fn announce(self, may_ask: impl Fn(&PeerState) -> bool) -> Result<OtherBroker, ServeError> {
        let Self { config, identity, peers, addresses, .. } = self;
        let record = addresses.record(identity);
        let mut leader = None;
        loop {
            let known = peers.states();
            // Whoever is said to lead comes first.
            let first = leader.take().and_then(|leader| known.get(&leader));
            let others = first.into_iter().chain(known.values());
            let others = others.filter(|(_, state)| may_ask(state)).map(|(address, _)| address);
            // They may be elsewhere, too.
            for address in others.chain(&config.join) {
                let Ok(broker) = peers.connect(address).await else {
                    continue;
                };
                match broker.clone().coordinate(CoordinatorCommand::RegisterBroker(record.clone())).await {
                    Ok(Ok(_)) => return Ok(broker),
                    Ok(Err(refused)) if refused.may_pass() => {
                        leader = refused.leader;
                        // The leader may be unknown here, or elsewhere by now.
                        if leader.is_some()
                            && let Ok(members) = broker.describe_members(identity.node()).await
                        {
                            members
                                .brokers
                                .iter()
                                .for_each(|broker| peers.meet(broker.node, &broker.grpc_address));
                        }
                        if leader.is_some() {
                            break;
                        }
                    }
                    Ok(Err(refused)) => return Err(ServeError::Unwanted(refused.text)),
                    Err(error) => tracing::debug!(address, %error, "not registered yet"),
                }
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}

/// Waits until the metadata here name this broker.
pub(super) async fn until_known(node: NodeId, view: &NodeView) {
    until_registered(node, view, |_| true).await;
}

async fn until_registered(node: NodeId, view: &NodeView, is_so: impl Fn(&BrokerRecord) -> bool) {
    let mut changes = view.changes();
    while !view.image().brokers.get(&node).is_some_and(&is_so) && changes.changed().await.is_ok() {}
}

/// Whoever comes as soon as this broker is known is told what there is, though its own log has yet to arrive.
async fn read_metadata(broker: OtherBroker, view: &NodeView) -> Result<(), Status> {
    let (applied, parts) = broker.read_metadata().await?;
    let told = snapshots::restored(&view.image(), &parts).map_err(Status::unknown)?;
    view.set_image(Arc::new(MetadataImage { applied, ..told }));
    Ok(())
}

/// Asks the brokers that are configured, until one answers, where all are.
async fn ask(config: &Config, identity: &Identity, peers: &Peers) -> Result<Members, ServeError> {
    let mut told = BTreeMap::new();
    loop {
        for address in &config.join {
            let asked = match peers.connect(address).await {
                Ok(broker) => broker.describe_members(config.node).await,
                Err(error) => Err(Status::unavailable(crate::peer::chain(&error))),
            };
            let why = match asked {
                Ok(members) => {
                    check_own(identity, &members.brokers)?;
                    if members.feature_level > FEATURE_LEVEL_MAX {
                        let text = format!(
                            "the cluster is at feature level {}, and this version knows none above {FEATURE_LEVEL_MAX}: run a newer \
                             raftlined",
                            members.feature_level
                        );
                        return Err(ServeError::Unwanted(text));
                    }
                    tracing::info!(address, brokers = members.brokers.len(), "joining the cluster");
                    members.brokers.iter().for_each(|broker| peers.meet(broker.node, &broker.grpc_address));
                    return Ok(members);
                }
                Err(status) if status.code() == Code::Unimplemented => {
                    let text = format!(
                        "the broker at {address} is too old to support joining: upgrade the cluster first"
                    );
                    return Err(ServeError::Unwanted(text));
                }
                Err(status) if status.code() == Code::FailedPrecondition => {
                    return Err(ServeError::Unwanted(status.message().to_owned()));
                }
                Err(status) => status.message().to_owned(),
            };
            // Once for each reason.
            if told.insert(address, why.clone()).as_ref() != Some(&why) {
                tracing::warn!(address, why, "cannot join through this broker yet: retrying");
            }
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// Nobody else may have this broker's number.
fn check_own(identity: &Identity, brokers: &[BrokerRecord]) -> Result<(), ServeError> {
    let (node, disk) = (identity.node(), identity.incarnation());
    match brokers.iter().find(|broker| broker.node == node && broker.incarnation != disk) {
        None => Ok(()),
        Some(other) => Err(ServeError::Unwanted(format!(
            "the cluster has a node {node} already, at {} with the disk {}: give this one another --node-id. If that disk is lost, run \
             `raftline cluster replace {node}` against another broker, and start this one again",
            other.grpc_address, other.incarnation
        ))),
    }
}

const AGAIN: Duration = Duration::from_millis(300);

/// Brokers that are there answer within a few milliseconds.
const FORMER_WAIT: Duration = Duration::from_secs(1);

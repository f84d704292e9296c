//! The handshake that opens every connection between brokers (docs/decisions/0013).
//!
//! The caller's hello identifies the caller and the node that it expects. The reply is either a welcome, which
//! identifies the receiver, or a refusal, which names both sides and the remedy. A node's disk id (the random id of its
//! data directory) is trusted on first use, and must be the same in every later handshake.

use super::known::KnownPeers;
use raftline_common::untrusted::excerpt;
use raftline_identity::{Identity, PeerDiskStatus, Rollback, StartStamp};
use raftline_proto::ids::{BootId, ClusterId, Incarnation, NodeId};
use raftline_proto::peer::{Hello, Refusal, RefusalReason, Welcome};
use raftline_proto::released_texts;
use raftline_shard::limits::FEATURE_LEVEL_MAX;
use std::sync::Arc;

/// The version of the protocol in `peer.proto`. A hello names a range, so that a later release can offer a second one.
pub(crate) const PROTOCOL_VERSION: u32 = 8;

/// This node's side of a handshake.
#[derive(Clone, Debug)]
pub(crate) struct Local {
    pub(crate) identity: Arc<Identity>,
    pub(crate) boot: BootId,
    /// The peers that may connect.
    pub(crate) members: Arc<KnownPeers>,
}

/// The identity of the other side of an accepted connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Remote {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) boot: BootId,
}

impl Local {
    /// Builds the first frame of a connection to `to`.
    pub(crate) fn hello(&self, to: NodeId) -> Hello {
        let start = self.identity.start(self.boot);
        Hello {
            protocol_version: PROTOCOL_VERSION,
            protocol_version_max: PROTOCOL_VERSION,
            feature_level_max: FEATURE_LEVEL_MAX,
            cluster_name: self.identity.cluster_name(),
            cluster_id: cluster_bytes(self.identity.cluster_id()),
            from_node: self.identity.node().0,
            from_incarnation: self.identity.incarnation().0,
            from_boot: self.boot.0,
            to_node: to.0,
            to_incarnation: self.identity.peer(to).map_or(0, |known| known.0),
            from_starts: start.number,
            from_recorded: start.recorded,
        }
    }

    /// Builds the reply to an accepted caller.
    pub(crate) fn welcome(&self) -> Welcome {
        let start = self.identity.start(self.boot);
        Welcome {
            node: self.identity.node().0,
            incarnation: self.identity.incarnation().0,
            boot: self.boot.0,
            cluster_id: cluster_bytes(self.identity.cluster_id()),
            starts: start.number,
            recorded: start.recorded,
            protocol_version: PROTOCOL_VERSION,
            feature_level_max: FEATURE_LEVEL_MAX,
        }
    }

    /// Checks a caller's handshake request. If the caller is new or has restarted, blocks until its data directory id
    /// and startup counters are saved durably.
    pub(crate) fn check_hello(&self, hello: &Hello) -> Result<Remote, Refusal> {
        if !(hello.protocol_version..=hello.protocol_version_max).contains(&PROTOCOL_VERSION) {
            let text = format!(
                "broker {} speaks protocol versions {} to {}, but broker {} speaks {PROTOCOL_VERSION}. Run the \
                 same version of Raftline on both",
                hello.from_node,
                hello.protocol_version,
                hello.protocol_version_max.max(hello.protocol_version),
                self.identity.node(),
            );
            return Err(self.refusal(RefusalReason::ProtocolVersion, hello, text));
        }

        self.check_cluster(hello)?;
        if let Some(text) =
            self.feature_level_error(NodeId(hello.from_node), hello.feature_level_max)
        {
            return Err(self.refusal(RefusalReason::ProtocolVersion, hello, text));
        }

        self.check_receiver(hello)?;
        self.check_sender(hello)
    }

    /// Returns an error message if the node does not support the cluster's feature level.
    fn feature_level_error(&self, node: NodeId, known: u32) -> Option<String> {
        let level = self.identity.feature_level();
        (known < level).then(|| {
            format!(
                "broker {node} is too old for the features that this cluster uses (it supports feature \
                 levels up to {known}, but this cluster is at {level}): run a newer raftlined on broker \
                 {node}"
            )
        })
    }

    fn check_cluster(&self, hello: &Hello) -> Result<(), Refusal> {
        let ours = self.identity.cluster_name();
        if hello.cluster_name != ours {
            let text = format!(
                "broker {} belongs to cluster `{}`, but broker {} belongs to cluster `{ours}`. Correct \
                 --cluster or --peer on the misconfigured broker",
                hello.from_node,
                excerpt(&hello.cluster_name),
                self.identity.node()
            );
            return Err(self.refusal(RefusalReason::OtherCluster, hello, text));
        }

        let theirs = match cluster_id(&hello.cluster_id) {
            Ok(theirs) => theirs,
            Err(length) => {
                let text = format!(
                    "the connecting broker sent a cluster id of {length} bytes instead of 16. Run the same \
                     version of Raftline on both"
                );
                return Err(self.refusal(RefusalReason::Malformed, hello, text));
            }
        };

        match (self.identity.cluster_id(), theirs) {
            (Some(ours), Some(theirs)) if ours != theirs => {
                let text = format!(
                    "the two brokers belong to different clusters that are both named `{}` (cluster ids \
                     {ours} and {theirs}). Correct --peer or --data-dir on the misconfigured broker",
                    hello.cluster_name
                );
                Err(self.refusal(RefusalReason::OtherCluster, hello, text))
            }
            _ => Ok(()),
        }
    }

    fn check_receiver(&self, hello: &Hello) -> Result<(), Refusal> {
        let node = self.identity.node();
        if hello.to_node != node.0 {
            let text = format!(
                "broker {0} tried to reach broker {1}, but reached broker {node} at that address. On \
                 broker {0}, correct the address of broker {1} in --peer",
                hello.from_node, hello.to_node
            );
            return Err(self.refusal(RefusalReason::NotTheReceiver, hello, text));
        }

        let ours = self.identity.incarnation();
        if hello.to_incarnation != 0 && hello.to_incarnation != ours.0 {
            let text = format!(
                "the data directory of broker {node} was emptied or swapped since broker {} last connected. \
                 Restore the original directory on broker {node}. If that directory is lost, run `raftline \
                 cluster replace {node}`. Detail: the directory's id is {ours} instead of {}",
                hello.from_node,
                Incarnation(hello.to_incarnation)
            );
            return Err(self.refusal(RefusalReason::NotTheReceiver, hello, text));
        }

        Ok(())
    }

    fn check_sender(&self, hello: &Hello) -> Result<Remote, Refusal> {
        let from = NodeId(hello.from_node);
        let found = Incarnation(hello.from_incarnation);
        if from == self.identity.node() {
            let text = format!(
                "that process is also configured as broker {from}. Give each broker a unique --node-id, \
                 and use those ids in --peer"
            );
            return Err(self.refusal(RefusalReason::UnknownNode, hello, text));
        }

        if self.members.was_removed(from, found) {
            let text = removed_disk(from, found);
            return Err(Refusal {
                is_removal: true,
                ..self.refusal(RefusalReason::OldCopy, hello, text)
            });
        }

        if self.members.get(from).is_none() {
            let members: Vec<String> = self
                .members
                .members()
                .iter()
                .map(NodeId::to_string)
                .collect();
            let text = format!(
                "broker {from} is not among this cluster's brokers ({}). This is normal if it has only just \
                 joined. Otherwise check the --node-id of broker {from}, or start broker {from} with \
                 --join and an empty data directory",
                members.join(", ")
            );

            return Err(self.refusal(RefusalReason::UnknownNode, hello, text));
        }

        let boot = BootId(hello.from_boot);
        let start = StartStamp {
            number: hello.from_starts,
            boot,
            recorded: hello.from_recorded,
        };

        match self.identity.check_peer(from, found, start) {
            Ok(PeerDiskStatus::Known) => {}
            Ok(PeerDiskStatus::First) => {
                tracing::info!(peer = %from, incarnation = %found, "first contact with broker {from}: \
                    saved the id of its data directory")
            }
            Ok(PeerDiskStatus::Other { known }) => {
                let text = other_disk(from, known, found);
                return Err(self.refusal(RefusalReason::SenderIncarnation, hello, text));
            }
            Ok(PeerDiskStatus::RolledBack(outdated)) => {
                let text = old_copy(from, outdated);
                return Err(self.refusal(RefusalReason::OldCopy, hello, text));
            }
            Err(error) => {
                let text = self.write_failure(&error);
                return Err(self.refusal(RefusalReason::Unspecified, hello, text));
            }
        }

        Ok(Remote {
            node: from,
            incarnation: found,
            boot,
        })
    }

    /// Refuses a copy of a broker that is still running. The reason makes the copy return to its configured address for
    /// this broker, and retry: the other process may also be one whose host has just crashed.
    pub(crate) fn duplicate_refusal(&self, hello: &Hello) -> Refusal {
        let text = format!(
            "another process is still connected as broker {}. If this one runs on a copy of its data \
             directory, stop the original, or block the copy's access to this cluster",
            hello.from_node
        );

        self.refusal(RefusalReason::NotTheReceiver, hello, text)
    }

    /// Explains a handshake that failed because this broker could not update its identity file.
    fn write_failure(&self, error: &raftline_identity::IdentityError) -> String {
        let own = self.identity.node();
        match error {
            raftline_identity::IdentityError::Released => {
                format!("broker {own} is stopping. No action is needed")
            }
            _ => format!("broker {own} must save the other broker's identity first, but {error}"),
        }
    }

    fn refusal(&self, reason: RefusalReason, hello: &Hello, why: String) -> Refusal {
        let own = self.identity.node();
        let from = NodeId(hello.from_node);
        let caller = if from == own {
            "another process".to_owned()
        } else {
            format!("broker {from}")
        };
        let message = released_texts::handshake_refusal(own, &caller, &why);

        Refusal {
            reason: reason.into(),
            message,
            is_removal: false,
        }
    }

    /// Checks the handshake reply of the broker that was dialled, and saves that broker's data directory id and startup
    /// counters.
    pub(crate) fn check_welcome(
        &self,
        dialled: NodeId,
        welcome: &Welcome,
    ) -> Result<Remote, String> {
        let node = NodeId(welcome.node);
        let found = Incarnation(welcome.incarnation);
        if node != dialled {
            return Err(format!(
                "this broker tried to reach broker {dialled}, but broker {node} answers at that address. \
                 Correct the addresses in --peer"
            ));
        }

        let theirs = cluster_id(&welcome.cluster_id).map_err(|length| {
            format!(
                "broker {node} sent a cluster id of {length} bytes instead of 16. Run the same version of \
                 Raftline on both brokers"
            )
        })?;

        match (self.identity.cluster_id(), theirs) {
            (Some(ours), Some(theirs)) if ours != theirs => {
                return Err(format!(
                    "broker {node} belongs to cluster {theirs}, but this broker belongs to cluster {ours}. \
                     Correct --peer or --data-dir on the misconfigured broker"
                ));
            }
            _ => {}
        }

        if let Some(text) = self.feature_level_error(node, welcome.feature_level_max) {
            return Err(text);
        }

        if welcome.protocol_version != PROTOCOL_VERSION {
            return Err(format!(
                "broker {node} chose protocol version {}, but this broker supports {PROTOCOL_VERSION}. Run the \
                 same version of Raftline on both brokers",
                welcome.protocol_version
            ));
        }

        let boot = BootId(welcome.boot);
        let start = StartStamp {
            number: welcome.starts,
            boot,
            recorded: welcome.recorded,
        };

        match self.identity.check_peer(node, found, start) {
            Ok(PeerDiskStatus::Known) => {}
            Ok(PeerDiskStatus::First) => {
                tracing::info!(peer = %node, incarnation = %found, "first contact with broker {node}: \
                    saved the id of its data directory")
            }
            Ok(PeerDiskStatus::Other { known }) => return Err(other_disk(node, known, found)),
            Ok(PeerDiskStatus::RolledBack(outdated)) => return Err(old_copy(node, outdated)),
            Err(error) => return Err(self.write_failure(&error)),
        }

        self.identity
            .mark_accepted()
            .map_err(|error| self.write_failure(&error))?;
        Ok(Remote {
            node,
            incarnation: found,
            boot,
        })
    }
}

/// Returns the refusal message for a broker that was removed from the cluster and returns with the same data directory.
pub(crate) fn removed_disk(node: NodeId, disk: Incarnation) -> String {
    let removal = released_texts::removal_clause(node);
    format!(
        "{removal}, together with its data directory (id {disk}). To add it again, start it with an \
         empty data directory and --join. Keep the old directory if it has the last copy of any \
         records: `raftline cluster restore` can read them"
    )
}

fn other_disk(node: NodeId, known: Incarnation, found: Incarnation) -> String {
    format!(
        "the data directory of broker {node} was emptied or swapped. Restore the original directory. If \
         that directory is lost, run `raftline cluster replace {node}` and restart broker {node}. Detail: \
         the directory's id is {found} instead of {known}"
    )
}

fn old_copy(node: NodeId, outdated: Rollback) -> String {
    match outdated {
        Rollback::Started { known, found } => format!(
            "broker {node} runs on an old copy of its data directory, which may lack acknowledged writes. \
             Restore the original directory. If it is lost, run `raftline cluster replace {node}`. Detail: \
             the directory's start counter went back from {known} to {found}"
        ),
        Rollback::Recorded { known, found } => format!(
            "broker {node} runs on an old copy or disk snapshot of its data directory, which lacks \
             acknowledged writes. Restore the original directory. If it is lost, run `raftline cluster \
             replace {node}`. Detail: the directory's write counter went back from {known} to {found}"
        ),
    }
}

fn cluster_bytes(id: Option<ClusterId>) -> bytes::Bytes {
    id.map_or_else(bytes::Bytes::new, |id| {
        bytes::Bytes::copy_from_slice(&id.0.to_be_bytes())
    })
}

/// Decodes a cluster id; `None` if it is empty. The error is the invalid length.
fn cluster_id(bytes: &[u8]) -> Result<Option<ClusterId>, usize> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let bytes: [u8; 16] = bytes.try_into().map_err(|_| bytes.len())?;
    Ok(Some(ClusterId(u128::from_be_bytes(bytes))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use raftline_proto::released_texts::reports_removal;

    fn local(node: u32, cluster: &str, incarnation: u64) -> (tempfile::TempDir, Local) {
        let directory = tempfile::tempdir().unwrap();
        let identity = Identity::claim(
            directory.path(),
            NodeId(node),
            cluster,
            Incarnation(incarnation),
        )
        .unwrap();

        let members = KnownPeers::new(
            NodeId(node),
            &[1, 2, 3].map(|node| (NodeId(node), String::new())).into(),
        );

        (
            directory,
            Local {
                identity: Arc::new(identity),
                boot: BootId(u64::from(node)),
                members,
            },
        )
    }

    /// Returns the refusal with which node 1 answers a handshake request from node 2 after `change` has modified it.
    /// The cluster is `c`, and the nodes' data directory ids are 0xa1 and 0xa2.
    fn refusal(change: impl FnOnce(&mut Hello)) -> (RefusalReason, String) {
        let (_one, one) = local(1, "c", 0xa1);
        let (_two, two) = local(2, "c", 0xa2);
        let mut hello = two.hello(NodeId(1));
        change(&mut hello);
        let refusal = one.check_hello(&hello).unwrap_err();
        (refusal.reason(), refusal.message)
    }

    #[test]
    fn first_handshake_records_both_disks() {
        let (_one, one) = local(1, "c", 0xa1);
        let (_two, two) = local(2, "c", 0xa2);
        let hello = two.hello(NodeId(1));
        assert_eq!(hello.to_incarnation, 0);

        let met = one.check_hello(&hello).unwrap();
        assert_eq!(
            met,
            Remote {
                node: NodeId(2),
                incarnation: Incarnation(0xa2),
                boot: BootId(2),
            }
        );

        let met = two.check_welcome(NodeId(1), &one.welcome()).unwrap();
        assert_eq!(met.incarnation, Incarnation(0xa1));
        assert_eq!(two.hello(NodeId(1)).to_incarnation, 0xa1);
        assert_eq!(one.identity.peer(NodeId(2)), Some(Incarnation(0xa2)));
    }

    #[test]
    fn refusals_name_both_sides_and_the_remedy() {
        let (reason, text) = refusal(|hello| {
            hello.protocol_version = 6;
            hello.protocol_version_max = 7;
        });
        assert_eq!(reason, RefusalReason::ProtocolVersion);
        assert!(
            text.contains("versions 6 to 7, but broker 1 speaks 8"),
            "{text}"
        );

        let (reason, text) = refusal(|hello| hello.cluster_name = "other".to_owned());
        assert_eq!(reason, RefusalReason::OtherCluster);
        assert!(
            text.contains("`other`") && text.contains("`c`") && text.contains("--cluster"),
            "{text}"
        );

        let (reason, text) = refusal(|hello| hello.to_node = 3);
        assert_eq!(reason, RefusalReason::NotTheReceiver);
        assert!(
            text.contains("reach broker 3") && text.contains("but reached broker 1"),
            "{text}"
        );

        let (reason, text) = refusal(|hello| hello.to_incarnation = 0xb1);
        assert_eq!(reason, RefusalReason::NotTheReceiver);
        assert!(
            text.contains("00000000000000b1") && text.contains("00000000000000a1"),
            "{text}"
        );

        let (reason, text) = refusal(|hello| hello.from_node = 9);
        assert_eq!(reason, RefusalReason::UnknownNode);
        assert!(
            text.contains("broker 9") && text.contains("1, 2, 3"),
            "{text}"
        );

        let (reason, text) = refusal(|hello| hello.from_node = 1);
        assert_eq!(reason, RefusalReason::UnknownNode);
        assert!(
            text.contains("that process is also configured as broker 1"),
            "{text}"
        );

        let (reason, _) = refusal(|hello| hello.cluster_id = Bytes::from_static(b"short"));
        assert_eq!(reason, RefusalReason::Malformed);
    }

    #[test]
    fn a_peer_may_offer_other_protocol_versions_but_not_choose_one() {
        let (_one, one) = local(1, "c", 0xa1);
        let (_two, two) = local(2, "c", 0xa2);

        let hello = Hello {
            protocol_version: PROTOCOL_VERSION - 2,
            protocol_version_max: PROTOCOL_VERSION + 1,
            ..two.hello(NodeId(1))
        };
        one.check_hello(&hello).unwrap();

        let welcome = Welcome {
            protocol_version: PROTOCOL_VERSION + 1,
            ..one.welcome()
        };
        assert!(
            two.check_welcome(NodeId(1), &welcome)
                .unwrap_err()
                .contains("chose protocol version")
        );
    }

    #[test]
    fn a_peer_below_the_floor_or_the_clusters_feature_level_is_rejected() {
        let (_one, one) = local(1, "c", 0xa1);
        let (_two, two) = local(2, "c", 0xa2);
        let hello = |feature_level_max| Hello {
            feature_level_max,
            ..two.hello(NodeId(1))
        };
        one.check_hello(&hello(16)).unwrap_err();
        one.check_hello(&hello(17)).unwrap();
        one.identity.save_cluster(ClusterId(1), 18).unwrap();

        let refusal = one.check_hello(&hello(17)).unwrap_err();
        assert_eq!(refusal.reason(), RefusalReason::ProtocolVersion);

        let told = "broker 2 is too old for the features that this cluster uses (it supports feature levels \
                    up to 17, but this cluster is at 18)";
        assert!(refusal.message.contains(told), "{}", refusal.message);

        let welcome = Welcome {
            feature_level_max: 17,
            ..two.welcome()
        };
        assert!(
            one.check_welcome(NodeId(2), &welcome)
                .unwrap_err()
                .contains(told)
        );

        one.check_hello(&hello(18)).unwrap();
    }

    #[test]
    fn a_removal_is_distinguished_from_other_rejections() {
        let node = NodeId(4);
        let incarnation = Incarnation(1);
        let of_controller =
            raftline_shard::types::ControllerError::DiskRemoved { node, incarnation };
        assert!(reports_removal(&removed_disk(node, incarnation), node));
        assert!(reports_removal(&of_controller.to_string(), node));
        assert!(!reports_removal(
            &removed_disk(NodeId(14), incarnation),
            node
        ));
        assert!(!reports_removal(
            &old_copy(node, Rollback::Started { known: 2, found: 1 }),
            node
        ));
    }

    #[test]
    fn an_emptied_disk_cannot_reuse_its_node_id() {
        let (_one, one) = local(1, "c", 0xa1);
        let (_two, two) = local(2, "c", 0xa2);
        one.check_hello(&two.hello(NodeId(1))).unwrap();

        let (_empty, emptied) = local(2, "c", 0xff);
        let refusal = one.check_hello(&emptied.hello(NodeId(1))).unwrap_err();
        assert_eq!(refusal.reason(), RefusalReason::SenderIncarnation);

        let text = refusal.message;
        assert!(
            text.contains("00000000000000a2") && text.contains("00000000000000ff"),
            "{text}"
        );

        let text = one
            .check_welcome(NodeId(2), &emptied.welcome())
            .unwrap_err();
        assert!(text.contains("emptied or swapped"), "{text}");
    }

    #[test]
    fn an_old_copy_of_a_directory_is_rejected() {
        let (_one, one) = local(1, "c", 0xa1);
        let (directory, two) = local(2, "c", 0xa2);
        one.check_hello(&two.hello(NodeId(1))).unwrap();

        let old = two.hello(NodeId(1));
        drop(two);
        let next = Identity::claim(directory.path(), NodeId(2), "c", Incarnation(1)).unwrap();
        let next = Local {
            identity: Arc::new(next),
            boot: BootId(0x22),
            members: Arc::clone(&one.members),
        };
        one.check_hello(&next.hello(NodeId(1))).unwrap();

        // The directory's state before that start is rejected, whichever process runs on it.
        for boot in [2, 0x33] {
            let refusal = one
                .check_hello(&Hello {
                    from_boot: boot,
                    ..old.clone()
                })
                .unwrap_err();
            assert_eq!(refusal.reason(), RefusalReason::OldCopy);

            let text = refusal.message;
            assert!(
                text.contains("start counter went back from 2 to 1"),
                "{text}"
            );
        }

        let twin = Hello {
            from_boot: 0x44,
            ..next.hello(NodeId(1))
        };
        assert_eq!(
            one.check_hello(&twin).unwrap_err().reason(),
            RefusalReason::OldCopy
        );

        let welcome = Welcome {
            starts: 1,
            ..next.welcome()
        };
        assert!(
            one.check_welcome(NodeId(2), &welcome)
                .unwrap_err()
                .contains("an old copy")
        );

        one.check_hello(&next.hello(NodeId(1))).unwrap();
    }

    #[test]
    fn a_disk_rolled_back_within_one_start_is_rejected() {
        let (_one, one) = local(1, "c", 0xa1);
        let (directory, two) = local(2, "c", 0xa2);
        two.identity.recorded().raise(377);
        one.check_hello(&two.hello(NodeId(1))).unwrap();

        // Start 1 reports a higher count. Its disk is then rolled back to the time of the handshake, and restarted.
        one.identity.heard(NodeId(2), Incarnation(0xa2), 812);
        drop(two);

        let claim = || Identity::claim(directory.path(), NodeId(2), "c", Incarnation(1)).unwrap();
        // No peer is reachable at first, and the node writes more records.
        claim().save_shard_generations(vec![2], 377).unwrap();

        let back = claim();
        back.recorded().raise(900);
        back.save_shard_generations(vec![3], 900).unwrap();

        let back = Local {
            identity: Arc::new(back),
            boot: BootId(0x22),
            members: Arc::clone(&one.members),
        };
        let refusal = one.check_hello(&back.hello(NodeId(1))).unwrap_err();
        assert_eq!(refusal.reason(), RefusalReason::OldCopy);

        let text = refusal.message;
        assert!(
            text.contains("went back from 812")
                && text.contains("to 377")
                && text.contains("Restore the original"),
            "{text}"
        );
        assert!(
            one.check_welcome(NodeId(2), &back.welcome())
                .unwrap_err()
                .contains("went back from 812")
        );

        back.identity.mark_accepted().unwrap();
        one.check_hello(&back.hello(NodeId(1))).unwrap();
    }

    #[test]
    fn clusters_with_the_same_name_are_distinguished_by_id() {
        let (_one, one) = local(1, "c", 0xa1);
        let (_two, two) = local(2, "c", 0xa2);
        one.identity.save_cluster(ClusterId(0x11), 18).unwrap();
        one.check_hello(&two.hello(NodeId(1))).unwrap();
        two.identity.save_cluster(ClusterId(0x22), 18).unwrap();

        let refusal = one.check_hello(&two.hello(NodeId(1))).unwrap_err();
        assert_eq!(refusal.reason(), RefusalReason::OtherCluster);
        assert!(refusal.message.contains("00000022") && refusal.message.contains("00000011"));

        let text = two.check_welcome(NodeId(1), &one.welcome()).unwrap_err();
        assert!(
            text.contains("00000022") && text.contains("00000011"),
            "{text}"
        );

        let text = two.check_welcome(NodeId(3), &one.welcome()).unwrap_err();
        assert!(
            text.contains("reach broker 3, but broker 1 answers"),
            "{text}"
        );
    }
}

//! UnregisterBroker: removes a broker from the cluster.

use super::call::Call;
use super::errors::{self, OK};
use super::listener::{ListenerState, text};
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use raftline_proto::ids::NodeId;
use raftline_shard::types::{ControllerCommand, Removal};

/// Handles UnregisterBroker. Unlike Kafka, it refuses to remove a broker that still has replicas, because those would
/// be lost permanently.
pub(crate) async fn unregister(
    listener: &ListenerState,
    _: &Call,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let node = u32::try_from(request.broker_id.0).map(NodeId);
    let image = listener.broker.view.image();
    let Some(broker) = node.ok().and_then(|node| image.brokers.get(&node)) else {
        let why = format!("there is no broker {}", request.broker_id.0);
        return answer(ErrorCode::BrokerIdNotRegistered.code(), Some(why));
    };

    let node = broker.node;
    let incarnation = broker.incarnation;
    let command = ControllerCommand::RemoveBroker {
        node,
        incarnation,
        removal: Removal::Drained,
    };

    match listener.broker.cluster.execute(command, None).await {
        Ok(_) => answer(OK, None),
        Err(refused) => {
            let (error, why) = errors::controller_error(refused);
            answer(error.code(), Some(why))
        }
    }
}

fn answer(error: i16, why: Option<String>) -> UnregisterBrokerResponse {
    UnregisterBrokerResponse::default()
        .with_error_code(error)
        .with_error_message(why.map(text))
}

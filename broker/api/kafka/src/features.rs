//! Kafka's feature levels, and UpdateFeatures. The levels follow Raftline's own feature level, so an update succeeds
//! only if it asks for what is already in force.

use super::call::Call;
use super::errors::{KafkaError, outcome};
use super::listener::ListenerState;
use raftline_kafka::api_versions::Features;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use raftline_kafka::kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use raftline_kafka::kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use raftline_shard::limits::{SHARES_LEVEL, TRANSACTIONS_LEVEL};

/// Returns the features that the cluster's feature level enables.
pub(crate) fn enabled(listener: &ListenerState) -> Features {
    let level = listener.broker.view.image().feature_level;
    Features {
        has_transactions: level >= TRANSACTIONS_LEVEL,
        has_shares: level >= SHARES_LEVEL,
    }
}

/// Handles UpdateFeatures. As in Kafka, one rejected update fails the whole request.
pub(crate) async fn update(
    listener: &ListenerState,
    call: &Call,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let features = enabled(listener);
    let updates = request.feature_updates;
    let checked = updates
        .iter()
        .try_for_each(|update| check(features, update));

    let mut results = Vec::new();
    if checked.is_ok() && call.version() <= RESULTS_THROUGH {
        for update in updates {
            let result = UpdatableFeatureResult::default()
                .with_feature(update.feature)
                .with_error_message(None);
            call.push(&mut results, result).await;
        }
    }

    let (error, why) = outcome(checked);
    UpdateFeaturesResponse::default()
        .with_error_code(error)
        .with_error_message(why)
        .with_results(results)
}

fn check(features: Features, update: &FeatureUpdateKey) -> Result<(), KafkaError> {
    let name = &*update.feature;
    let wanted = update.max_version_level;
    let finalized = features.finalized().iter().find(|it| it.0 == name);
    let current = finalized.map_or(0, |it| it.1);

    if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&update.upgrade_type) {
        let why = format!(
            "{name:.255} was not changed, because the upgrade type {} is unknown",
            update.upgrade_type
        );
        return Err((ErrorCode::InvalidUpdateVersion, why));
    }

    // A level includes all lower ones.
    let is_upgrade = update.upgrade_type == UPGRADE && !update.allow_downgrade;
    if wanted == current || (is_upgrade && (1..current).contains(&wanted)) {
        return Ok(());
    }

    let advice = if wanted < current {
        "Raftline cannot downgrade or disable a feature. Omit this change"
    } else {
        "Kafka's features follow Raftline's feature level. Omit this change, or run \
        `raftline cluster upgrade finalize` to enable all that the installed version supports"
    };
    let why =
        format!("{name:.255} stays at level {current}, and was not set to {wanted}: {advice}");
    Err((ErrorCode::InvalidUpdateVersion, why))
}

/// The last version whose response has a result for each feature.
const RESULTS_THROUGH: i16 = 1;

/// The update type that allows no downgrade.
const UPGRADE: i8 = 1;

/// The highest update type.
const UNSAFE_DOWNGRADE: i8 = 3;

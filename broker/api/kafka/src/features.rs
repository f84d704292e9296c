//! Kafka's feature levels, and UpdateFeatures. The levels are fixed, so an update succeeds
//! only if it asks for what is already in force.

use super::call::Call;
use super::errors::{KafkaError, outcome};
use super::listener::ListenerState;
use raftline_kafka::api_versions::FEATURES;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use raftline_kafka::kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use raftline_kafka::kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

/// Handles UpdateFeatures. As in Kafka, one rejected update fails the whole request.
pub(crate) async fn update(
    _: &ListenerState,
    call: &Call,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let updates = request.feature_updates;
    let checked = updates.iter().try_for_each(check);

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

fn check(update: &FeatureUpdateKey) -> Result<(), KafkaError> {
    let name = &*update.feature;
    let wanted = update.max_version_level;
    let finalized = FEATURES.iter().find(|it| it.0 == name);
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
        "Raftline does not support that level. Omit this change"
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

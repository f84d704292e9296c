//! DescribeClientQuotas and AlterClientQuotas (KIP-546).

use super::call::Call;
use super::errors::{self, KafkaError, invalid, outcome};
use super::listener::{ListenerState, text};
use super::request_lists::reject_repeated;
use raftline_collections::{CollectOrdered, Order};
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use raftline_kafka::kafka_protocol::messages::describe_client_quotas_response::{
    EntityData, EntryData, ValueData,
};
use raftline_kafka::kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, alter_client_quotas_request, alter_client_quotas_response,
};
use raftline_kafka::unauthorized::quota_result;
use raftline_proto::access::{AccessRecord, QuotaEntity, QuotaKind, QuotaRate};
use raftline_shard::controller::access::check;

/// Handles DescribeClientQuotas. Returns the quota entities that match every component (user, client id or IP address)
/// of the filter. A strict filter excludes entities that have components which the filter does not name.
pub(crate) async fn describe(
    listener: &ListenerState,
    call: &Call,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let mut answer = DescribeClientQuotasResponse::default();
    let found = entries(listener, call, &request)
        .await
        .map(|entries| answer.entries = Some(entries));
    let (error, why) = outcome(found);
    answer.with_error_code(error).with_error_message(why)
}

async fn entries(
    listener: &ListenerState,
    call: &Call,
    request: &DescribeClientQuotasRequest,
) -> Result<Vec<EntryData>, KafkaError> {
    let parts = &request.components;
    if !parts.iter().all(|part| {
        matches!(
            (part.match_type, &part._match),
            (EXACT, Some(_)) | (DEFAULT | ANY, None)
        )
    }) {
        return Err(invalid(
            "the quota filter has an invalid match. Use match type 0 (exact) with a name, or 1 (the default \
             entity) or 2 (any name) without a name",
        ));
    }

    // An empty type is invalid, whereas another could belong to a later release of Kafka.
    let is_unknown = |name: &str| !name.is_empty() && !QuotaEntity::TYPES.contains(&name);
    if parts.iter().any(|part| is_unknown(&part.entity_type)) {
        let why = "a quota's entity type must be user, client-id or ip";
        return Err((ErrorCode::UnsupportedVersion, why.into()));
    }

    let named = parts.iter().map(|part| {
        (
            &*part.entity_type,
            part._match.as_deref().filter(|_| part.match_type == EXACT),
        )
    });
    let wanted = QuotaEntity::from_parts(named).map_err(invalid)?;
    let access = listener
        .broker
        .cluster
        .confirmed_access(&call.context)
        .await
        .map_err(errors::controller_error)?;

    // The quotas are ordered by entity.
    let mut found: Vec<(&QuotaEntity, Vec<ValueData>)> = Vec::new();
    for ((entity, kind), rate) in &access.quotas {
        let has = |part: &ComponentData| {
            entity.parts().any(|own| {
                own.0 == &*part.entity_type
                    && (part.match_type == ANY || wanted.parts().any(|it| it == own))
            })
        };

        if parts.iter().all(has) && (!request.strict || entity.parts().count() == parts.len()) {
            let value = ValueData::default()
                .with_key(text(kind.name()))
                .with_value(rate.get());
            match found.last_mut() {
                Some((last, values)) if *last == entity => values.push(value),
                _ => found.push((entity, vec![value])),
            }
        }
    }

    let entries = found.into_iter().map(|(entity, values)| {
        let parts = entity.parts().map(|(of, name)| {
            EntityData::default()
                .with_entity_type(text(of))
                .with_entity_name(name.name().map(text))
        });
        EntryData::default()
            .with_entity(parts.collect())
            .with_values(values)
    });

    Ok(entries.collect())
}

/// Handles AlterClientQuotas, with one result per entity. An entity's changes are applied atomically.
pub(crate) async fn alter(
    listener: &ListenerState,
    call: &Call,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let slots = &listener.broker.lists;
    let key = |entry: &alter_client_quotas_request::EntryData| {
        let parts = entry
            .entity
            .iter()
            .map(|part| (part.entity_type.clone(), part.entity_name.clone()));
        parts.collect_set()
    };
    let items = reject_repeated(request.entries, key).map(|(entry, checked)| {
        let subject = entity_of(&entry).ok().map(|entity| entity.to_string());
        slots.item(
            subject,
            alter_entity(listener, call, entry, checked, request.validate_only),
        )
    });

    AlterClientQuotasResponse::default().with_entries(call.push_all(slots, items).await)
}

async fn alter_entity(
    listener: &ListenerState,
    call: &Call,
    entry: alter_client_quotas_request::EntryData,
    checked: Result<(), KafkaError>,
    validate_only: bool,
) -> alter_client_quotas_response::EntryData {
    let (error, why) = outcome(
        match checked.and_then(|()| changes(&entry).map_err(invalid)) {
            Err(error) => Err(error),
            Ok(_) if validate_only => Ok(()),
            Ok(changes) => {
                warn_of_mutation_rate(listener, &entry);
                listener
                    .broker
                    .cluster
                    .change_access(&call.context, &changes)
                    .await
                    .map_err(errors::controller_error)
            }
        },
    );

    quota_result(entry)
        .with_error_code(error)
        .with_error_message(why)
}

fn entity_of(entry: &alter_client_quotas_request::EntryData) -> Result<QuotaEntity, &'static str> {
    let parts = entry.entity.iter();
    QuotaEntity::from_parts(parts.map(|part| (&*part.entity_type, part.entity_name.as_deref())))
}

fn changes(entry: &alter_client_quotas_request::EntryData) -> Result<Vec<AccessRecord>, String> {
    let entity = entity_of(entry)?;

    // The quotas of an empty name can still be removed.
    let has_empty_name = entry
        .entity
        .iter()
        .any(|part| part.entity_name.as_deref() == Some(""));
    if has_empty_name && entry.ops.iter().any(|op| !op.remove) {
        return Err(
            "the entity's name is empty: give a name, or null for the default entity".into(),
        );
    }

    let mut changes: Vec<(QuotaKind, AccessRecord)> = Vec::new();
    for asked in &entry.ops {
        if &*asked.key == MUTATION_RATE && entity.ip.is_none() {
            (!asked.remove)
                .then(|| QuotaRate::new(asked.value))
                .transpose()?;
            continue;
        }

        let kind = asked
            .key
            .parse()
            .map_err(|expected| format!("there is no quota `{:.64}`: {expected}", &*asked.key))?;
        let counts_bytes = !matches!(kind, QuotaKind::RequestTime | QuotaKind::Connections);
        if counts_bytes && !asked.remove && asked.value.fract() != 0.0 {
            return Err(format!("the quota {kind} must be a whole number"));
        }

        let change = AccessRecord::Quota {
            entity: entity.clone(),
            kind,
            rate: (!asked.remove)
                .then(|| QuotaRate::new(asked.value))
                .transpose()?,
        };

        check(&change).map_err(|error| error.to_string())?;
        if changes.iter().any(|(earlier, _)| *earlier == kind) {
            return Err(format!(
                "the quota {kind} appears in the request more than once"
            ));
        }

        changes.push((kind, change));
    }

    changes.order_by_key(|(kind, _)| *kind);
    Ok(changes.into_iter().map(|(_, change)| change).collect())
}

fn warn_of_mutation_rate(listener: &ListenerState, entry: &alter_client_quotas_request::EntryData) {
    let is_set = entry
        .ops
        .iter()
        .any(|op| &*op.key == MUTATION_RATE && !op.remove);

    if is_set
        && listener
            .log_limit
            .admit(listener.broker.clock.monotonic())
            .is_some()
    {
        tracing::warn!(
            "ignored the quota {MUTATION_RATE}: Raftline does not limit the rate of topic changes. Use ACLs to \
             restrict who can change topics"
        );
    }
}

/// The name of Kafka's quota on creating and deleting partitions (KIP-599). Raftline validates it and then ignores it.
/// Rejecting it would also reject the supported quotas that tools send in the same change.
const MUTATION_RATE: &str = "controller_mutation_rate";

// The match types of a filter component.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

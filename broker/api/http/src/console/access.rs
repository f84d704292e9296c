//! Lists quotas.

use super::{ViewQuery, ViewResult, Viewer, listing};
use raftline_collections::CollectOrdered;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct QuotaRow {
    /// The entity's names by type. A null name is the default for that type.
    entity: BTreeMap<&'static str, Option<String>>,
    key: &'static str,
    rate: f64,
}

pub(super) async fn quotas(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let image = viewer.broker.view.image();
    let all = image
        .access
        .quotas
        .iter()
        .filter(|((entity, _), _)| entity.to_string().contains(&query.filter));
    let (total, shown) = query.window(all);
    let rows = shown.into_iter().map(|((entity, kind), rate)| {
        let entity: BTreeMap<_, _> = entity
            .parts()
            .map(|(kind, name)| (kind, name.name().map(str::to_owned)))
            .collect_map();
        QuotaRow {
            entity,
            key: kind.name(),
            rate: rate.get(),
        }
    });

    Ok(listing(rows, total))
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<QuotaRow>();
}

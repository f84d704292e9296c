//! Checks whether a new array schema accepts every array that the old one accepted.

use super::difference::{Bound, BoundCodes, JsonComparison, JsonDifference, NodeRef, bound};
use super::graph::{Additional, ArrayRules};
use super::objects::{additional, covered, unevaluated};
use crate::comparison::ComparisonResult;

/// An array schema's node and its constraints.
type Arrays<'a> = (NodeRef, &'a ArrayRules);

pub(super) fn compare(
    difference: &JsonDifference<'_>,
    before: Arrays<'_>,
    now: Arrays<'_>,
    comparison: &mut JsonComparison<'_, '_>,
) -> ComparisonResult {
    let (was, old) = before;
    let (is, new) = now;
    comparison.work(old.first.len() + new.first.len())?;

    let mut found = match (old.items, new.items) {
        (Some(old), Some(new)) => comparison.below("items", |comparison| {
            comparison.check((was.to(old), is.to(new)))
        })?,
        (None, Some(_)) => {
            vec![comparison.incompatibility_at(
                "items",
                "SCHEMA_ADDED",
                "the reader has an `items` schema for this array, but the writer allows any items",
            )]
        }
        (_, None) => Vec::new(),
    };

    for nth in 0..old.first.len().max(new.first.len()) {
        let judge = |comparison: &mut JsonComparison<'_, '_>| {
            item(difference, nth, before, now, comparison)
        };
        found.extend(comparison.below(format!("items/{nth}"), judge)?);
    }

    let codes = ["ADDITIONAL_ITEMS_REMOVED", "ADDITIONAL_ITEMS_NARROWED"];
    found.extend(additional(
        "additionalItems",
        (was, old.additional),
        (is, new.additional),
        codes,
        comparison,
    )?);

    found.extend(unevaluated(
        difference,
        "unevaluatedItems",
        (
            old.unevaluated.map(|node| was.to(node)),
            new.unevaluated.map(|node| is.to(node)),
        ),
        ["UNEVALUATED_ITEMS_REMOVED", "UNEVALUATED_ITEMS_NARROWED"],
        comparison,
    )?);

    found.extend(bound(
        &MAX,
        Bound::Upper,
        (old.count_max, new.count_max),
        comparison,
    ));
    found.extend(bound(
        &MIN,
        Bound::Lower,
        (old.count_min, new.count_min),
        comparison,
    ));

    found.extend(bound(
        &CONTAINED_MAX,
        Bound::Upper,
        (old.contained_max, new.contained_max),
        comparison,
    ));
    found.extend(bound(
        &CONTAINED_MIN,
        Bound::Lower,
        (old.contained_min, new.contained_min),
        comparison,
    ));

    if new.is_unique && !old.is_unique {
        found.push(comparison.incompatibility_at(
            "uniqueItems",
            "UNIQUE_ITEMS_ADDED",
            "the reader requires unique items, but the writer does not",
        ));
    }

    Ok(found)
}

const MAX: BoundCodes = BoundCodes {
    keyword: "maxItems",
    added: "MAX_ITEMS_ADDED",
    tightened: "MAX_ITEMS_DECREASED",
};
const MIN: BoundCodes = BoundCodes {
    keyword: "minItems",
    added: "MIN_ITEMS_ADDED",
    tightened: "MIN_ITEMS_INCREASED",
};
const CONTAINED_MAX: BoundCodes = BoundCodes {
    keyword: "maxContains",
    added: "MAX_CONTAINS_ADDED",
    tightened: "MAX_CONTAINS_DECREASED",
};
const CONTAINED_MIN: BoundCodes = BoundCodes {
    keyword: "minContains",
    added: "MIN_CONTAINS_ADDED",
    tightened: "MIN_CONTAINS_INCREASED",
};

/// Compares the tuple item at position `nth`, which has its own schema in at least one version.
fn item(
    difference: &JsonDifference<'_>,
    nth: usize,
    before: Arrays<'_>,
    now: Arrays<'_>,
    comparison: &mut JsonComparison<'_, '_>,
) -> ComparisonResult {
    let old = before.1.first.get(nth).map(|node| before.0.to(*node));
    let new = now.1.first.get(nth).map(|node| now.0.to(*node));
    let name = nth.to_string();
    match (old, new) {
        (Some(old), Some(new)) => comparison.check((old, new)),
        (Some(old), None) => match covering(difference, now) {
            Covering::All => Ok(Vec::new()),
            Covering::Some(covering) => {
                let code = "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
                covered((old, covering), code, &name, comparison)
            }
            Covering::None if difference.is_nothing(old) => Ok(Vec::new()),
            Covering::None => {
                Ok(vec![comparison.incompatibility(
                    "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                    name,
                )])
            }
        },
        (None, Some(new)) => match covering(difference, before) {
            Covering::All if difference.is_anything(new) => Ok(Vec::new()),
            Covering::All => Ok(vec![
                comparison.incompatibility("ITEM_ADDED_TO_OPEN_CONTENT_MODEL", name),
            ]),
            Covering::Some(covering) => {
                let code = "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
                covered((covering, new), code, &name, comparison)
            }
            Covering::None => Ok(Vec::new()),
        },
        (None, None) => Ok(Vec::new()),
    }
}

/// The constraint on items that have no schema of their own.
enum Covering {
    /// Any item is allowed.
    All,
    /// Items must match this schema.
    Some(NodeRef),
    None,
}

fn covering(difference: &JsonDifference<'_>, (place, rules): Arrays<'_>) -> Covering {
    match (
        rules.additional,
        rules.unevaluated.map(|node| place.to(node)),
    ) {
        (Additional::Closed, _) => Covering::None,
        (Additional::Of(node), _) => Covering::Some(place.to(node)),
        (Additional::Open, None) => Covering::All,
        (Additional::Open, Some(place)) if difference.is_anything(place) => Covering::All,
        (Additional::Open, Some(place)) if difference.is_nothing(place) => Covering::None,
        (Additional::Open, Some(place)) => Covering::Some(place),
    }
}

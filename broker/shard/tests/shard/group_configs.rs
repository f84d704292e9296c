//! Checks that `docs/share-groups.md` matches the table of group configs.

use raftline_shard::controller::group_configs::GROUP_CONFIG_KEYS;
use std::collections::BTreeMap;

#[test]
fn the_page_lists_every_group_config() {
    let rows = GROUP_CONFIG_KEYS.map(|key| {
        let default =
            Some(key.default_for(&BTreeMap::new(), 1)).filter(|default| !default.is_empty());
        let default = default.unwrap_or("–".to_owned());
        format!(
            "| `{}` | {default} | {} | {} |\n",
            key.name,
            key.values.text(),
            key.documentation
        )
    });
    let table = rows.concat();

    assert!(
        include_str!("../../../../docs/share-groups.md").contains(&table),
        "update the page to:\n{table}"
    );
}

//! Plans changes to the cluster-wide defaults of topic configs.

mod inheritance;

use super::situation::{Plan, Situation, check_value_length};
use crate::image::TopicImage;
use crate::limits::{TOPIC_DEFAULT_BYTES_MAX, TOPIC_DEFAULTS_LEVEL};
use crate::topic_configs::defaults::{SYNONYMS, topic_key};
use crate::topic_configs::{capped, check_config_combination, invalid, tiers};
use crate::types::{ConfigFault, ControllerReply};
use crate::upgrade_hint::upgrade_hint;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use raftline_proto::metadata::MetadataRecord;
use raftline_proto::ordering::CollectOrdered;

/// Plans a change of the defaults. As in Kafka, deleting a config that is not set succeeds.
pub(super) fn alter(situation: Situation<'_>, changes: &BTreeMap<String, Option<String>>) -> Plan {
    let image = situation.image;
    let mut configs = BTreeMap::clone(&image.topic_defaults);

    for (name, value) in changes {
        let Some(value) = value else {
            configs.remove(name);
            continue;
        };

        check_value_length(name, value, TOPIC_DEFAULT_BYTES_MAX)?;
        check(name, value, image.feature_level).map_err(|fault| invalid(name, value, fault))?;
        configs.insert(name.clone(), value.clone());
    }

    let of_new_topic: BTreeMap<String, String> = configs
        .iter()
        .filter_map(|(name, value)| Some((topic_key(name)?.name.into(), value.clone())))
        .collect_map();
    check_config_combination(&of_new_topic, situation.defaults.replication as usize)?;

    for topic in image.topics.iter() {
        if tiers::is_tiered(&topic.configs) {
            tiers::check_altered(topic, &TopicImage::clone(topic).with_defaults(&configs))?;
        }
    }

    let record =
        (configs != *image.topic_defaults).then_some(MetadataRecord::TopicDefaults { configs });
    Ok((record.into_iter().collect(), ControllerReply::Done))
}

fn check(name: &str, value: &str, feature_level: u32) -> Result<(), ConfigFault> {
    let Some(key) = topic_key(name) else {
        let names = SYNONYMS.map(|(synonym, _)| synonym).join(", ");
        let why = format!("only the defaults of topic configs can be set cluster-wide: {names}");
        return Err(ConfigFault::NotSettable(why));
    };

    if feature_level < TOPIC_DEFAULTS_LEVEL {
        let why = upgrade_hint(TOPIC_DEFAULTS_LEVEL, feature_level);
        return Err(ConfigFault::Value(why));
    }

    key.check(value).map_err(ConfigFault::Value)?;
    capped::check_level(key.name, value, feature_level).map_err(ConfigFault::Value)
}

//! Plans changes to the cluster-wide defaults of topic configs, and to the brokers' options that are stored with them.

mod inheritance;

use super::situation::{Plan, Situation, check_value_length};
use crate::image::TopicImage;
use crate::limits::{TOPIC_DEFAULT_BYTES_MAX, TOPIC_OPTIONS_LEVEL};
use crate::topic_configs::defaults::{SYNONYMS, topic_key};
use crate::topic_configs::options::TopicOptions;
use crate::topic_configs::{check_config_combination, invalid, tiers};
use crate::types::{ConfigFault, ControllerReply};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use raftline_collections::CollectOrdered;
use raftline_proto::metadata::MetadataRecord;

/// Plans a change of the defaults. As in Kafka, deleting a config that is not set succeeds.
pub(super) fn alter(situation: Situation<'_>, changes: &BTreeMap<String, Option<String>>) -> Plan {
    let image = situation.image;
    let mut configs = BTreeMap::clone(&image.topic_defaults);

    for (name, value) in changes {
        let Some(value) = value else {
            if topic_key(name).is_some() {
                configs.remove(name);
            }
            continue;
        };

        check_value_length(name, value, TOPIC_DEFAULT_BYTES_MAX)?;
        check(name, value).map_err(|fault| invalid(name, value, fault))?;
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

/// Returns the record that stores the brokers' options, if they have changed. While the options of one broker are
/// unknown, no value is lowered.
pub(super) fn follow_options(
    situation: Situation<'_>,
    own: TopicOptions,
) -> Option<MetadataRecord> {
    let image = situation.image;
    if image.feature_level < TOPIC_OPTIONS_LEVEL {
        return None;
    }

    let stored = TopicOptions::stored_in(&image.topic_defaults);
    let mut options = own;
    for node in image.brokers.keys() {
        let reported = situation.conditions.get(node);
        options = options.merged(reported.map_or(stored, |it| it.topic_options));
    }
    if options == stored {
        return None;
    }

    let mut configs = BTreeMap::clone(&image.topic_defaults);
    options.store_in(&mut configs);
    Some(MetadataRecord::TopicDefaults { configs })
}

fn check(name: &str, value: &str) -> Result<(), ConfigFault> {
    let Some(key) = topic_key(name) else {
        let names = SYNONYMS.map(|(synonym, _)| synonym).join(", ");
        let why = format!("only the defaults of topic configs can be set cluster-wide: {names}");
        return Err(ConfigFault::NotSettable(why));
    };

    key.check(value).map_err(ConfigFault::Value)
}

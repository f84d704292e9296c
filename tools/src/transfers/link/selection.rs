//! The arguments that name a link and its topics.

use clap::Args;

/// A link, or some of its topics.
#[derive(Debug, Args)]
pub struct Selection {
    /// Link name.
    pub(super) name: String,
    /// Only this topic. May be repeated [default: all topics of the link].
    #[arg(long = "topic", value_name = "NAME", value_delimiter = ',')]
    pub(super) topic_names: Vec<String>,
}

//! What a broker does for clients, whatever they speak.
//!
//! In reading order: [`broker`] (what all doors work with), [`gate`] (what every request passes), [`access`] (logins, rights, quotas), [`audit`], [`cluster`] (has the coordinator
//! group decide, over [`forward`], with [`producer_ids`] in stock), [`registration`] (tells it where this broker is),
//! [`partitions`] (written, read, asked and cut; [`fetches`]: many read at once; [`batches`]: what a topic takes),
//! [`outlook`] and [`replicas`] (who leads and is counted on, as clients are told), [`leadership`] (handed over), [`losses`] (whether a disk may be struck off),
//! [`groups`] (consumer groups, one of the [`machines`] that ride on internal topics), [`schemas`], [`health`], [`metrics`],
//! [`second_hand`] (the metadata, where this broker's copy is closed), [`connection_slots`], [`host`].

pub(crate) mod access;
pub(crate) mod audit;
pub mod batches;
pub mod broker;
pub mod cluster;
pub(crate) mod configs;
pub mod connection_slots;
pub(crate) mod copy_checks;
pub(crate) mod fair_budget;
pub(crate) mod fetches;
pub mod forward;
pub mod gate;
pub mod groups;
pub(crate) mod health;
pub(crate) mod host;
pub(crate) mod inspection;
pub(crate) mod leadership;
mod losses;
pub(crate) mod machines;
pub mod metrics;
pub(crate) mod outlook;
pub mod partitions;
mod producer_ids;
pub(crate) mod receive_memory;
mod recovery_checks;
pub mod registration;
pub(crate) mod replicas;
pub(crate) mod reporting;
pub(crate) mod schemas;
pub(crate) mod second_hand;

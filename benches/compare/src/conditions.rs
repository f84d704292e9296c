//! The conditions under which every system of a run is measured, and which systems and cases cannot meet them.

use crate::cases::Case;
use crate::systems::System;
use clap::{Args, ValueEnum};
use serde::Serialize;

/// The conditions of a run. By default there is no delay, no TLS and no consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Conditions {
    /// The delay that is added to a round trip between two brokers.
    pub round_trip_ms: Option<f64>,
    /// The delay that is added to each call that makes data durable.
    pub fsync_ms: Option<f64>,
    /// Whether a broker's delays follow one another. Otherwise those of different threads overlap.
    pub is_fsync_serial: bool,
    pub has_tls: bool,
    /// Whether every producer must be idempotent. Otherwise each keeps its default.
    pub is_idempotent: bool,
    pub compression: Option<Codec>,
    /// The number of consumers that each read all records while they are produced.
    pub consumers: u32,
}

/// A compression codec that all Kafka clients of the kit have.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Codec {
    Lz4,
    Zstd,
}

/// The command-line options that select the [`Conditions`].
#[derive(Debug, Args)]
#[command(next_help_heading = "Conditions")]
pub struct ConditionOptions {
    /// Default to --round-trip-ms 1 --fsync-ms 2 --tls --idempotent.
    #[arg(long)]
    production: bool,
    /// Add this to each round trip between brokers.
    #[arg(long, value_name = "MS", value_parser = parse_delay_ms)]
    round_trip_ms: Option<f64>,
    /// Add this to each fsync, and to every other call that makes data durable.
    #[arg(long, value_name = "MS", value_parser = parse_delay_ms)]
    fsync_ms: Option<f64>,
    /// Let each broker's disk serve one delayed fsync at a time.
    #[arg(long)]
    serial_fsync: bool,
    /// Use TLS for clients, and mutual TLS between brokers.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    tls: Option<bool>,
    /// Make all producers idempotent.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    idempotent: Option<bool>,
    /// Compress in the producers, and send 200 bytes of log lines instead of 1 KiB of random bytes.
    #[arg(long, value_name = "CODEC")]
    compression: Option<Codec>,
    /// Run this many consumers beside the producer; each reads all records.
    #[arg(long, value_name = "N", default_value = "0")]
    consumers: u32,
}

impl ConditionOptions {
    pub fn conditions(&self) -> Conditions {
        let delay = |given_ms: Option<f64>, production_ms: f64| match given_ms {
            Some(0.0) => None,
            None if self.production => Some(production_ms),
            _ => given_ms,
        };

        Conditions {
            round_trip_ms: delay(self.round_trip_ms, 1.0),
            fsync_ms: delay(self.fsync_ms, 2.0),
            is_fsync_serial: self.serial_fsync,
            has_tls: self.tls.unwrap_or(self.production),
            is_idempotent: self.idempotent.unwrap_or(self.production),
            compression: self.compression,
            consumers: self.consumers,
        }
    }
}

impl Conditions {
    /// Returns the added round trip plus the added fsync time, or `None` without delays.
    pub fn minimum_latency_ms(self) -> Option<f64> {
        let delays = [self.round_trip_ms, self.fsync_ms].into_iter().flatten();
        delays.reduce(|sum, delay| sum + delay)
    }

    /// Returns the reason why `system` cannot run under these conditions, if there is one.
    pub fn conflict_with_system(self, system: System) -> Option<&'static str> {
        let has_round_trip = self.round_trip_ms.is_some();
        match system {
            System::RaftlineNative if has_round_trip => Some(
                "its client shares the brokers' gRPC addresses, so --round-trip-ms would delay the client too",
            ),
            System::RaftlineJava | System::KafkaJava if self.consumers > 0 => {
                Some("the kit's Java client does not support --consumers")
            }
            System::Nats | System::NatsSync if self.compression.is_some() => {
                Some("its client does not support --compression")
            }
            System::Rabbitmq if self != Self::default() => {
                Some("the kit runs it only without delays, TLS and the other conditions")
            }
            _ => None,
        }
    }

    /// Returns the reason why `case` cannot run under these conditions, if there is one.
    pub fn conflict_with_case(self, case: Case) -> Option<&'static str> {
        match case {
            Case::Requests if self.is_idempotent => Some(
                "an idempotent producer has at most five requests in flight; add --idempotent=false",
            ),
            Case::Fixed { .. } if self.is_idempotent || self.compression.is_some() => {
                Some("its producer supports neither --idempotent nor --compression")
            }
            Case::Fixed { .. } | Case::Consume { .. } | Case::ConsumerCost { .. }
                if self.consumers > 0 =>
            {
                Some("it does not support --consumers")
            }
            _ => None,
        }
    }

    /// Describes the conditions for the report.
    pub fn describe(self) -> String {
        let mut parts = Vec::new();
        if let Some(ms) = self.round_trip_ms {
            parts.push(format!("{ms} ms added to a round trip between brokers"));
        }
        if let Some(ms) = self.fsync_ms {
            let order = match self.is_fsync_serial {
                true => "one at a time",
                false => "in parallel",
            };
            parts.push(format!("{ms} ms added to each fsync, {order}"));
        }
        if parts.is_empty() {
            parts.push("no added delays".into());
        }

        parts.push(match self.has_tls {
            true => "TLS for clients and between brokers".into(),
            false => "no TLS".into(),
        });
        if self.is_idempotent {
            parts.push("idempotent producers".into());
        }
        parts.push(match self.compression {
            Some(codec) => format!("log lines, compressed with {}", codec.name()),
            None => "random bytes, not compressed".into(),
        });
        if self.consumers > 0 {
            parts.push(format!("consumers of all records: {}", self.consumers));
        }

        let mut text = format!("Conditions: {}.", parts.join("; "));
        if let Some(ms) = self.minimum_latency_ms() {
            text += &format!(" The minimum latency, one round trip plus one fsync, is {ms} ms.");
        }
        text
    }
}

impl Codec {
    /// Returns the value of Kafka's `compression.type`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

fn parse_delay_ms(text: &str) -> Result<f64, &'static str> {
    match text.parse() {
        Ok(ms @ 0.0..=1000.0) => Ok(ms),
        _ => Err("expected milliseconds from 0 to 1000"),
    }
}

//! Tests of Kafka's wire format.

mod answers;
mod fetch;
mod legacy;
mod produce;
mod shapes;
mod support;

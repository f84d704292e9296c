//! The registration of a broker that runs applications' state machines. The parent module lists its layout.

use super::{PayloadError, at_most, get_flag, get_texts, put_count, put_listeners, put_text};
use crate::cursor::{Reader, Writer};
use crate::ids::{Incarnation, NodeId};
use crate::limits::{
    BROKER_MACHINES_MAX, KAFKA_LISTENERS_MAX, MACHINE_NAME_BYTES_MAX, TEXT_BYTES_MAX,
};
use crate::metadata::BrokerRecord;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

pub(super) fn put_broker(writer: &mut Writer, broker: &BrokerRecord) -> Result<(), PayloadError> {
    writer.u32(broker.node.0);
    writer.u64(broker.incarnation.0);
    put_text(
        writer,
        "broker address",
        &broker.grpc_address,
        TEXT_BYTES_MAX,
    )?;

    writer.u8(u8::from(broker.rack.is_some()));
    if let Some(rack) = &broker.rack {
        put_text(writer, "rack", rack, TEXT_BYTES_MAX)?;
    }
    put_listeners(writer, &broker.kafka)?;

    at_most("state machines", broker.machines.len(), BROKER_MACHINES_MAX)?;
    put_count(writer, broker.machines.len());
    for name in &broker.machines {
        put_text(writer, "state machine name", name, MACHINE_NAME_BYTES_MAX)?;
    }

    Ok(())
}

pub(super) fn get_broker(reader: &mut Reader<'_>) -> Result<BrokerRecord, PayloadError> {
    Ok(BrokerRecord {
        node: NodeId(reader.u32()?),
        incarnation: Incarnation(reader.u64()?),
        grpc_address: reader.text(TEXT_BYTES_MAX)?,
        rack: get_flag(reader)?
            .then(|| reader.text(TEXT_BYTES_MAX))
            .transpose()?,
        kafka: get_texts(reader, KAFKA_LISTENERS_MAX, "listener names")?,
        machines: get_names(reader)?,
    })
}

fn get_names(reader: &mut Reader<'_>) -> Result<BTreeSet<String>, PayloadError> {
    let count = reader.count(BROKER_MACHINES_MAX, TEXT_BYTES_MIN)?;
    let mut names = Vec::with_capacity(count);
    for _ in 0..count {
        names.push(reader.text(MACHINE_NAME_BYTES_MAX)?);
    }

    // A broker without machines has another tag.
    if names.is_empty() || names.windows(2).any(|pair| pair[0] >= pair[1]) {
        return Err(PayloadError::Order {
            what: "state machine names",
        });
    }

    Ok(names.into_iter().collect())
}

/// The size of an empty text.
const TEXT_BYTES_MIN: usize = 2;

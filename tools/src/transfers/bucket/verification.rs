//! `raftline bucket verify`.

use crate::support::failure::verdict;
use crate::support::global_options::GlobalOptions;
use crate::support::output::{bytes, counted, printable};
use crate::support::progress::Progress;
use anyhow::Context as _;
use raftline_client::BackupCalls;
use raftline_proto::backup_api::{DamagedObject, VerifyBucketRequest, VerifyBucketResponse};
use serde_json::{Value, json};
use std::process::ExitCode;

pub(super) async fn run(
    common: &GlobalOptions,
    calls: &BackupCalls,
    request: VerifyBucketRequest,
) -> anyhow::Result<ExitCode> {
    let mut total = VerifyBucketResponse::default();
    let outcome = verify(calls, request, &mut total).await;
    let is_intact = total.done && total.damaged.iter().all(|object| object.repaired);

    // A later failure must not hide the damage that was already found.
    if total.done || !total.damaged.is_empty() {
        let document = json!({
            "complete": total.done,
            "intact": is_intact,
            "objects": total.objects,
            "bytes": total.bytes,
            "compared_bytes": total.compared_bytes,
            "damaged": total.damaged.iter().map(damage_document).collect::<Value>(),
            "damaged_backups": total.damaged_backups,
        });
        common.print(&report(&total), &document)?;
    }

    outcome.map(|()| verdict(is_intact))
}

/// Adds the responses to `total`, in as many calls as the broker needs.
async fn verify(
    calls: &BackupCalls,
    mut request: VerifyBucketRequest,
    total: &mut VerifyBucketResponse,
) -> anyhow::Result<()> {
    let progress = Progress::start("Verifying the bucket");

    while !total.done {
        let part = calls
            .verify_bucket(&request)
            .await
            .context("cannot verify the bucket")?;
        request.cursor = part.cursor;

        total.done = part.done;
        total.objects += part.objects;
        total.bytes += part.bytes;
        total.compared_bytes += part.compared_bytes;
        total.damaged_backups.extend(part.damaged_backups);

        // The last backup and its partition both name an object that they share.
        for object in part.damaged {
            total.damaged.retain(|known| known.key != object.key);
            total.damaged.push(object);
        }

        progress.show(&format!(
            "Verified {} of {}: {}, {}",
            part.partitions_done,
            counted(part.partitions_total, "partition"),
            bytes(total.bytes),
            counted(total.damaged.len(), "damaged object")
        ));
    }

    Ok(())
}

fn report(total: &VerifyBucketResponse) -> String {
    let mut text = format!(
        "Checked {} with {} of records, and compared {} with the replicas: {}.\n",
        counted(total.objects, "object"),
        bytes(total.bytes),
        bytes(total.compared_bytes),
        match total.damaged.len() {
            0 => "no damage".to_owned(),
            count => counted(count, "damaged object"),
        }
    );

    for object in &total.damaged {
        text += &damage_text(object);
    }

    if let (Some(first), Some(last)) = (total.damaged_backups.first(), total.damaged_backups.last())
    {
        text += &format!(
            "\nFound damage in {}, from {first} to {last}. `raftline backup describe ID` shows what one lacks.\n",
            counted(total.damaged_backups.len(), "earlier backup")
        );
    }

    if total.damaged.iter().any(|object| object.repaired) {
        text += "\nEarlier backups still refer to the damaged objects, so run `raftline backup create`.\n";
    } else if total
        .damaged
        .iter()
        .any(|object| object.repair_error.is_empty())
    {
        text += "\nTo upload the records that a replica still has, run `raftline bucket verify --repair`.\n";
    }

    text
}

fn damage_text(object: &DamagedObject) -> String {
    let place = if object.topic.is_empty() {
        "The last backup".to_owned()
    } else {
        format!(
            "{}/{}, offsets {} to {}",
            object.topic,
            object.partition,
            object.start_offset,
            object.end_offset.saturating_sub(1)
        )
    };

    let repair = match object.repair_error.as_str() {
        _ if object.repaired => ", repaired".to_owned(),
        "" => String::new(),
        error => format!(", not repaired: {}", printable(error)),
    };

    format!(
        "\n{place}: {}{repair}\n  {}\n",
        object.damage(),
        printable(&object.key)
    )
}

fn damage_document(object: &DamagedObject) -> Value {
    let has_records = !object.topic.is_empty();

    json!({
        "key": object.key,
        "damage": object.damage().to_string(),
        "topic": has_records.then_some(&object.topic),
        "partition": has_records.then_some(object.partition),
        "start_offset": has_records.then_some(object.start_offset),
        "end_offset": has_records.then_some(object.end_offset),
        "repaired": object.repaired,
        "repair_error": (!object.repair_error.is_empty()).then_some(&object.repair_error),
    })
}

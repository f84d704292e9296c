//! `raftline lock --list`: finds the locks in a table by their keys, which have the form `NAME/LEASE_ID`.

use super::DEFAULT_TABLE;
use crate::support::global_options::GlobalOptions;
use crate::support::output;
use raftline_client::{Client, KeyRange, ScanOptions, TableError};
use serde_json::json;
use std::collections::{BTreeMap, HashMap};

/// The lease ids and values of a lock's holder and waiters, by their fencing tokens. The lowest holds the lock.
type Contenders = HashMap<u64, (String, String)>;

pub(super) async fn list(
    common: &GlobalOptions,
    client: &Client,
    table: &str,
) -> anyhow::Result<()> {
    let locks = match find(client, table).await {
        Err(TableError::NotFound { .. }) if table == DEFAULT_TABLE => BTreeMap::new(),
        result => result?,
    };

    let mut rows = Vec::new();
    let mut documents = Vec::new();
    for (name, contenders) in locks {
        let waiting = contenders.len().saturating_sub(1);
        if let Some((token, (lease, holder))) = contenders.into_iter().min_by_key(|it| it.0) {
            documents
                .push(json!({ "name": name, "lease": lease, "token": token, "waiting": waiting, "holder": holder }));
            rows.push(vec![
                name,
                lease,
                token.to_string(),
                waiting.to_string(),
                holder,
            ]);
        }
    }

    common.print(
        &output::table(&["LOCK", "LEASE", ">TOKEN", ">WAITING", "HOLDER"], &rows),
        &documents.into(),
    )
}

async fn find(client: &Client, table: &str) -> Result<BTreeMap<String, Contenders>, TableError> {
    let mut scan = client
        .table(table)
        .scan(KeyRange::all(), ScanOptions::default())
        .await?;
    let mut locks: BTreeMap<String, Contenders> = BTreeMap::new();

    while let Some(entry) = scan.next().await? {
        let key = String::from_utf8_lossy(&entry.key);
        if let Some((name, suffix)) = key.rsplit_once('/')
            && entry.lease.is_some_and(|lease| lease.to_string() == suffix)
        {
            let holder = String::from_utf8_lossy(&entry.value).into_owned();
            locks
                .entry(name.to_owned())
                .or_default()
                .insert(entry.create_revision.0, (suffix.to_owned(), holder));
        }
    }

    Ok(locks)
}

//! The API table in `docs/kafka.md` matches the broker's ApiVersions response.

use crate::kafka::client::SingleBroker;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest};

const PAGE: &str = include_str!("../../../../../docs/kafka.md");

/// Returns the table rows under one heading of the page, without the header row.
fn rows(heading: &str) -> Vec<Vec<&'static str>> {
    let part = PAGE
        .split("\n## ")
        .find(|part| part.starts_with(heading))
        .unwrap();
    let lines = part
        .lines()
        .filter(|line| line.starts_with('|') && !line.starts_with("| ---"));

    lines
        .skip(1)
        .map(|line| line.trim_matches('|').split(" | ").map(str::trim).collect())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn documented_apis_match_the_advertised_ones() {
    let lone = SingleBroker::start().await;
    let answer = lone
        .connect()
        .await
        .ask(0, &ApiVersionsRequest::default())
        .await;
    let advertised = answer.api_keys.iter().map(|line| {
        let name = format!("{:?}", ApiKey::try_from(line.api_key).unwrap());
        match (line.min_version, line.max_version) {
            (only, same) if only == same => (name, only.to_string()),
            (min, max) => (name, format!("{min}–{max}")),
        }
    });

    let said = rows("APIs").into_iter().map(|cells| {
        assert_eq!(cells.len(), 3, "{cells:?}");
        assert!(
            !cells[2].is_empty(),
            "{}: list the differences from Kafka, or –",
            cells[0]
        );
        (cells[0].to_owned(), cells[1].to_owned())
    });
    assert_eq!(said.collect::<Vec<_>>(), advertised.collect::<Vec<_>>());

    lone.stop().await;
}

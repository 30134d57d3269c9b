//! The choice, order and paging of the present documents.

use serde_json::json;

use super::{Fixture, START};
use crate::{ReadMode, StoreReader, Tail};

/// Returns a reader for the last `wanted` lines that contain a text.
fn tail_reader(fixture: &Fixture, options: &str, mode: ReadMode, wanted: u64, text: &'static str) -> StoreReader {
    let mut reader = fixture.reader(options, mode);
    let count = move |lines| {
        String::from_utf8(lines)
            .unwrap()
            .lines()
            .filter(|line| line.contains(text))
            .count() as u64
    };
    reader.set_tail(Tail::new(wanted, 0, count));
    reader
}

#[tokio::test]
async fn excluded_documents_show_the_fields_of_a_filter() {
    let mut fixture = Fixture::new(START..START + 100);
    fixture
        .state()
        .members
        .extend((0..100).map(|id| (id, json!({"status": 200}))));
    fixture.state().members.insert(3, json!({"status": 200, "route": "/a"}));
    fixture.add_filter("status:5xx route:/a*");
    fixture.read("").await.unwrap();
    assert_eq!(fixture.take_ids(), Vec::from_iter([3].into_iter().chain(80..100)));
    assert_eq!(fixture.omissions(), "");
}

#[tokio::test]
async fn servers_matches_are_read_before_the_limit_cuts_the_others() {
    for filter in ["trace_id:4bf92f35", "4bf92f35"] {
        let mut fixture = Fixture::new(START..START + 300);
        fixture
            .state()
            .members
            .extend([7, 250].map(|id| (id, json!({"trace_id": "4bf92f35"}))));
        fixture.add_filter(filter);
        fixture.read("limit=100").await.unwrap();
        assert_eq!(fixture.take_ids(), Vec::from_iter([7].into_iter().chain(201..300)));
        let expected = "only the newest 98 of 298 documents that the server could not match or rule out were read";
        assert!(fixture.omissions().starts_with(expected), "{}", fixture.omissions());
    }
}

#[tokio::test]
async fn tail_stops_when_it_has_its_matches() {
    let fixture = Fixture::new(START..START + 4000);
    tail_reader(&fixture, "limit=3000", ReadMode::Once, 1, "")
        .write_history()
        .await
        .unwrap();
    assert_eq!((fixture.take_ids().pop(), fixture.state().sent), (Some(3999), 50));

    fixture.state().members.insert(3900, json!({"message": "rare"}));
    tail_reader(&fixture, "limit=3000", ReadMode::Once, 1, "rare")
        .write_history()
        .await
        .unwrap();
    let ids = fixture.take_ids();
    assert!(ids.contains(&3900) && ids.len() < 2100, "{}", ids.len());
    assert_eq!(fixture.omissions(), "");

    tail_reader(&fixture, "limit=3000", ReadMode::Once, 2, "rare")
        .write_history()
        .await
        .unwrap();
    assert!(fixture.omissions().starts_with("only the newest 3000 of 4000"));
}

#[tokio::test]
async fn following_after_a_tail_has_late_documents_and_no_old_ones() {
    let fixture = Fixture::new((0..3000).map(|n| START + n * 500));
    let mut reader = tail_reader(&fixture, "", ReadMode::Follow, 1, "");
    reader.write_history().await.unwrap();
    assert!(fixture.take_ids().len() < 1100);
    fixture.state().times.push(START + 2900 * 500);
    reader.poll().await.unwrap();
    assert_eq!(fixture.take_ids(), [3000]);
}

#[tokio::test]
async fn pages_shrink_and_grow_with_their_documents() {
    // With one time for all documents, each new search has to skip those that were read.
    for step in [1, 0] {
        for large in [0..600, 200..300] {
            let mut fixture = Fixture::new((0..600).map(|n| START + n * step));
            fixture.max_response_bytes = Some(200_000);
            fixture
                .state()
                .members
                .extend(large.map(|id| (id, json!({"message": "x".repeat(5000)}))));
            fixture.read("").await.unwrap();
            assert_eq!(fixture.take_ids(), Vec::from_iter(0..600));
            assert_eq!(fixture.omissions(), "");
        }
    }
}

#[tokio::test]
async fn document_beyond_the_size_of_a_response_is_reported() {
    let mut fixture = Fixture::new(START..START + 3);
    fixture.max_response_bytes = Some(2000);
    fixture.state().members.insert(0, json!({"message": "x".repeat(5000)}));
    fixture.read("").await.unwrap();
    assert_eq!(fixture.take_ids(), [1, 2]);
    assert!(
        fixture.omissions().contains("the response is larger than"),
        "{}",
        fixture.omissions()
    );
}

#[tokio::test]
async fn index_whose_time_is_not_a_date_is_named_and_the_rest_are_read() {
    let fixture = Fixture::new([START]);
    let types = json!({"date": {"indices": ["logs"]}, "keyword": {"indices": ["odd"]}});
    fixture.state().field_types = Some(json!({"@timestamp": types, "timestamp": {"date": {}}}));
    let failures = json!([{"index": "odd", "reason": {"reason": "cannot sort"}}]);
    let shards = json!({"total": 3, "successful": 1, "failed": 2, "failures": failures});
    fixture.state().overrides.push(("_shards", shards));
    fixture.read("").await.unwrap();
    assert_eq!(fixture.take_ids(), [0]);
    assert_eq!(
        fixture.omissions(),
        "`@timestamp` is not a date in odd, whose documents are not read: name other indices, or set `time-field`"
    );

    fixture.state().field_types = Some(json!({"@timestamp": {"keyword": {}}, "timestamp": {"date": {}}}));
    let error = fixture.read("").await.unwrap_err().to_string();
    assert_eq!(
        error,
        "`@timestamp` is not a date in logs: name a date field with `time-field=NAME`"
    );
}

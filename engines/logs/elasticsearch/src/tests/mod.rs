//! Tests against a mock of the search API. `tests/real/logs/logs_services.py` checks the queries against OpenSearch.

use std::{
    collections::{HashMap, VecDeque},
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    sync::{Arc, Mutex},
};

use qd_core::{
    Filter, Schema, TimeContext, Timestamp,
    follow::{FollowState, FollowStatus, follow},
};
use serde_json::{Value, json};

use crate::{
    Client, Error, Location, Notice, ReadMode, Selection, StoreReader,
    mapping::{Exclusions, Mappings},
};

mod download;

/// 2020-01-01T00:00:00Z.
const START: i64 = 1_577_836_800_000;

#[derive(Default)]
struct MockState {
    /// The time of each document. Its ID is its position.
    times: Vec<i64>,
    /// The further members of some documents, by their IDs.
    members: HashMap<i64, Value>,
    /// The types of the time fields, if `@timestamp` is not simply a date.
    field_types: Option<Value>,
    /// The page size of each scroll, and the hits that it has not returned. Its ID is its position.
    scrolls: Vec<(usize, VecDeque<Value>)>,
    /// The number of hits in all responses.
    sent: usize,
    /// Members that replace those of each search response.
    overrides: Vec<(&'static str, Value)>,
    /// The status of the requests that start with a text.
    failure: Option<(&'static str, u16)>,
    /// The head of each request.
    requests: Vec<String>,
}

/// Evaluates the kinds of queries that the tests cause.
fn matches(query: &Value, source: &Value) -> bool {
    let (kind, arguments) = query.as_object().unwrap().iter().next().unwrap();
    let results = |clause: &str| {
        let queries = arguments[clause].as_array().into_iter().flatten();
        Vec::from_iter(queries.map(|query| matches(query, source)))
    };
    match kind.as_str() {
        "bool" => {
            let has_alternative = arguments["should"].is_null() || results("should").contains(&true);
            has_alternative && !results("filter").contains(&false) && !results("must_not").contains(&true)
        }
        "range" => arguments.as_object().unwrap().iter().all(|(field, bounds)| {
            let (value, bound) = (source[field].as_i64(), |name| bounds.get(name).and_then(Value::as_i64));
            value.is_some()
                && value >= bound("gte")
                && value < bound("lt").or(Some(i64::MAX))
                && value <= bound("lte").or(value)
        }),
        "exists" => source.get(arguments["field"].as_str().unwrap()).is_some(),
        "multi_match" => source
            .as_object()
            .unwrap()
            .values()
            .any(|value| *value == arguments["query"]),
        "terms" => arguments["_index"].as_array().unwrap().contains(&json!("logs")),
        "term" => false,
        other => panic!("unexpected query {other}"),
    }
}

impl MockState {
    /// Starts a scroll, and returns its ID.
    fn search(&mut self, body: &Value) -> usize {
        let mut found = Vec::from_iter(self.times.iter().copied().zip(0_i64..));
        found.sort_unstable();
        if body["sort"][1]["_doc"] == "desc" {
            found.reverse();
        }
        let hit = |(time, id): (i64, i64)| {
            let mut source = self.members.get(&id).cloned().unwrap_or_default();
            source["@timestamp"] = time.into();
            source["n"] = id.into();
            matches(&body["query"], &source)
                .then(|| json!({"_index": "logs", "_id": id.to_string(), "_source": source, "sort": [time, id]}))
        };
        let hits = found.into_iter().filter_map(hit).collect();
        self.scrolls.push((body["size"].as_u64().unwrap() as usize, hits));
        self.scrolls.len() - 1
    }

    fn respond(&mut self, head: String, body: &Value) -> (u16, Value) {
        self.requests.push(head.clone());
        if let Some((_, status)) = self.failure.filter(|(start, _)| head.starts_with(start)) {
            return (status, json!({"error": {"root_cause": [{"reason": "staged"}]}}));
        }
        let id = match head.split(['?', '\r']).next().unwrap().trim_end_matches(" HTTP/1.1") {
            "GET /logs/_field_caps" => {
                let fields = self
                    .field_types
                    .clone()
                    .unwrap_or_else(|| json!({"@timestamp": {"date": {}}}));
                return (200, json!({"indices": ["logs"], "fields": fields}));
            }
            "GET /logs/_mapping" => {
                return (
                    200,
                    json!({"logs": {"mappings": {"properties": {"status": {"type": "long"}}}}}),
                );
            }
            "DELETE /_search/scroll" => return (200, json!({})),
            "POST /logs/_search" => self.search(body),
            "POST /_search/scroll" => body["scroll_id"].as_str().unwrap().parse().unwrap(),
            other => panic!("unexpected request {other}"),
        };
        let (size, rest) = &mut self.scrolls[id];
        let total = rest.len();
        let hits = Vec::from_iter(rest.drain(..total.min(*size)));
        self.sent += hits.len();
        let mut response = json!({
            "_scroll_id": head.contains("scroll").then(|| id.to_string()),
            "timed_out": false,
            "_shards": {"total": 3, "successful": 3, "failed": 0},
            "hits": {"total": {"value": total}, "hits": hits},
        });
        for (name, value) in &self.overrides {
            response[name] = value.clone();
        }
        (200, response)
    }
}

fn serve(stream: &TcpStream, state: &Mutex<MockState>) -> io::Result<()> {
    let (mut input, mut output) = (BufReader::new(stream), stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if input.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        input.read_exact(&mut body)?;
        let body = serde_json::from_slice(&body).unwrap_or_default();
        let (status, response) = state.lock().unwrap().respond(head, &body);
        let text = response.to_string();
        let head = format!(
            "HTTP/1.1 {status} X\r\nlocation: /moved\r\ncontent-length: {}",
            text.len()
        );
        output.write_all(format!("{head}\r\n\r\n{text}").as_bytes())?;
    }
}

#[derive(Clone, Default)]
struct SharedOutput(Arc<Mutex<Vec<u8>>>);

impl Write for SharedOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A mock server, and what a reader has received from it.
struct Fixture {
    state: Arc<Mutex<MockState>>,
    port: u16,
    output: SharedOutput,
    omissions: Arc<Mutex<Vec<String>>>,
    selection: Selection,
    max_response_bytes: Option<usize>,
}

impl Fixture {
    fn new(times: impl IntoIterator<Item = i64>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let fixture = Fixture {
            state: Arc::default(),
            port: listener.local_addr().unwrap().port(),
            output: SharedOutput::default(),
            omissions: Arc::default(),
            selection: Selection::everything(),
            max_response_bytes: None,
        };
        fixture.state().times.extend(times);
        let state = Arc::clone(&fixture.state);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let _closed = serve(&stream, &state);
            }
        });
        fixture
    }

    fn state(&self) -> std::sync::MutexGuard<'_, MockState> {
        self.state.lock().unwrap()
    }

    fn reader(&self, options: &str, mode: ReadMode) -> StoreReader {
        let location = format!("opensearch://127.0.0.1:{}/logs?{options}", self.port);
        let mut client = Client::new(location.parse().unwrap()).unwrap();
        client.max_response_bytes = self.max_response_bytes.unwrap_or(client.max_response_bytes);
        let omissions = Arc::clone(&self.omissions);
        StoreReader::new(
            client,
            self.selection.clone(),
            mode,
            self.output.clone(),
            move |notice| {
                if let Notice::Omission(text) = notice {
                    omissions.lock().unwrap().push(text);
                }
            },
        )
    }

    fn add_filter(&mut self, text: &str) {
        let schema = Schema::records().open();
        let filter = Filter::checked(text, &schema, &TimeContext::utc(Timestamp(0))).unwrap();
        self.selection.add_terms(&filter, &schema);
    }

    async fn read(&self, options: &str) -> Result<(), Error> {
        follow(&mut self.reader(options, ReadMode::Once), &FollowStatus::default()).await
    }

    /// Returns the documents that were written since the last call.
    fn take_lines(&self) -> Vec<Value> {
        let text = std::mem::take(&mut *self.output.0.lock().unwrap());
        text.lines()
            .map(|line| serde_json::from_str(&line.unwrap()).unwrap())
            .collect()
    }

    fn take_ids(&self) -> Vec<i64> {
        self.take_lines()
            .iter()
            .map(|line| line["n"].as_i64().unwrap())
            .collect()
    }

    fn omissions(&self) -> String {
        self.omissions.lock().unwrap().join("\n")
    }
}

#[tokio::test]
async fn pages_with_equal_times_are_written_once_and_oldest_first() {
    let fixture = Fixture::new((0..2500).map(|n| START + n / 1500));
    fixture.read("").await.unwrap();
    assert_eq!(fixture.take_ids(), Vec::from_iter(0..2500));
    assert_eq!(fixture.omissions(), "");
    assert!(
        fixture
            .state()
            .requests
            .iter()
            .any(|head| head.starts_with("DELETE /_search/scroll"))
    );
}

#[tokio::test]
async fn line_has_the_time_that_the_server_sorted_by() {
    let fixture = Fixture::new([START + 5]);
    fixture.read("").await.unwrap();
    let expected = json!({"@timestamp": "2020-01-01T00:00:00.005Z", "n": 0, "_index": "logs", "_id": "0"});
    assert_eq!(fixture.take_lines(), [expected]);
}

#[tokio::test]
async fn limit_keeps_the_newest_and_is_reported_only_if_it_cuts() {
    let fixture = Fixture::new(START..START + 1500);
    fixture.read("limit=1500").await.unwrap();
    assert_eq!((fixture.take_ids().len(), fixture.omissions().as_str()), (1500, ""));
    fixture.read("limit=1200").await.unwrap();
    assert_eq!(fixture.take_ids(), Vec::from_iter(300..1500));
    assert!(
        fixture
            .omissions()
            .starts_with("only the newest 1200 of 1500 documents")
    );
}

#[tokio::test]
async fn partial_responses_are_reported() {
    let failed = json!({"total": 3, "successful": 2, "failed": 1, "failures": [{"reason": {"reason": "full"}}]});
    for (name, value, expected) in [
        ("timed_out", json!(true), "timed out"),
        ("_shards", failed, "1 of 3 shards failed (full)"),
        (
            "_shards",
            json!({"total": 3, "successful": 1, "failed": 0}),
            "2 of 3 shards",
        ),
        (
            "_clusters",
            json!({"total": 2, "skipped": 1}),
            "1 of the remote clusters",
        ),
    ] {
        let fixture = Fixture::new([START]);
        fixture.state().overrides.push((name, value));
        fixture.read("").await.unwrap();
        assert_eq!(fixture.take_ids(), [0]);
        assert!(fixture.omissions().contains(expected), "{}", fixture.omissions());
    }
}

#[tokio::test]
async fn failed_page_is_reported_with_what_was_read() {
    let fixture = Fixture::new(START..START + 1500);
    fixture.state().failure = Some(("POST /_search/scroll", 404));
    fixture.read("").await.unwrap();
    // The first page has 50, and the scroll's first page repeats the last of them.
    assert_eq!(fixture.take_ids(), Vec::from_iter(451..1500));
    assert!(fixture.omissions().ends_with("the server returned 404: staged"));
}

#[tokio::test]
async fn following_writes_each_document_once_unless_it_is_too_late() {
    let fixture = Fixture::new([START, START + 100_000]);
    let mut reader = fixture.reader("", ReadMode::Follow);
    reader.write_history().await.unwrap();
    reader.poll().await.unwrap();
    assert_eq!(fixture.take_ids(), [0, 1]);
    // The same time again, 59 and 61 seconds late, and a clock that is a century ahead.
    let times = [START + 100_000, START + 41_000, START + 39_000, START * 3];
    fixture.state().times.extend(times);
    reader.poll().await.unwrap();
    assert_eq!(fixture.take_ids(), [3, 2, 5]);
    fixture.state().failure = Some(("POST", 503));
    fixture
        .state()
        .times
        .extend((0..2500).map(|n| START + 100_000 + n * 1000));
    assert!(reader.poll().await.is_err());
    fixture.state().failure = None;
    reader.poll().await.unwrap();
    assert_eq!(reader.poll().await.unwrap(), FollowState::Following);
    assert_eq!(fixture.take_ids(), Vec::from_iter(6..2506));
}

#[tokio::test]
async fn following_waits_for_the_documents_of_a_failed_shard() {
    let fixture = Fixture::new([START]);
    let mut reader = fixture.reader("", ReadMode::Follow);
    reader.write_history().await.unwrap();
    let shards = json!({"total": 2, "successful": 1, "failed": 1});
    fixture.state().overrides.push(("_shards", shards));
    fixture.state().times.push(START + 300_000);
    assert!(matches!(reader.poll().await.unwrap(), FollowState::Waiting(_)));
    fixture.state().overrides.clear();
    fixture.state().times.push(START + 1000);
    reader.poll().await.unwrap();
    assert_eq!(fixture.take_ids(), [0, 1, 2]);
}

#[tokio::test]
async fn login_is_sent_with_every_request_and_only_over_tls_by_default() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"secret\n").unwrap();
    let path = file.path().display();
    for (options, header) in [
        (format!("user=ops&password-file={path}"), "Basic b3BzOnNlY3JldA=="),
        (format!("api-key-file={path}"), "ApiKey secret"),
    ] {
        let location: Location = format!("elasticsearch://host/logs?{options}").parse().unwrap();
        assert!(location.uses_tls());
        let fixture = Fixture::new([START]);
        fixture.read(&format!("{options}&tls=off")).await.unwrap();
        let expected = format!("authorization: {header}\r\n");
        assert!(fixture.state().requests.iter().all(|head| head.contains(&expected)));
    }
}

#[tokio::test]
async fn refused_login_and_redirect_end_after_one_request() {
    for (status, expected) in [(401, "login failed"), (307, "redirects are not followed")] {
        let fixture = Fixture::new([START]);
        fixture.state().failure = Some(("", status));
        let result = follow(&mut fixture.reader("", ReadMode::Follow), &FollowStatus::default()).await;
        assert!(result.unwrap_err().to_string().contains(expected));
        assert_eq!(fixture.state().requests.len(), 1);
    }
}

#[test]
fn password_in_a_location_is_refused_and_not_repeated() {
    for rest in [
        "ops:hunter2@host/logs",
        "ops%3Ahunter2@host/logs",
        "ops:1/hunter2@host/logs",
        "ops:hunter2?x@host/logs",
        "ops:hunter2/logs",
        "host/logs?password=hunter2",
        "host/logs?pwd=hunter2",
        "host/logs?hunter2",
        "host/logs?user=ops:hunter2",
    ] {
        let error = format!("opensearch://{rest}").parse::<Location>().unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
    }
}

#[test]
fn location_names_only_indices() {
    let parse = |rest: &str| format!("opensearch://{rest}").parse::<Location>();
    for rest in [
        "host",
        "host/",
        "host/logs/_doc",
        "host/logs/%5Fdoc",
        "host/../logs",
        "host:x/logs",
    ] {
        assert!(parse(rest).is_err(), "{rest}");
    }
    let location = parse("ops@[::1]/es/logs-*,audit?password-env=PASSWORD").unwrap();
    assert_eq!((location.host.as_str(), location.port), ("::1", 9200));
    assert_eq!(location.name(), "opensearch://[::1]/es/logs-*,audit");
    assert_eq!(
        Location::with_absolute_paths("opensearch://host/logs?ca=ca.pem&key=/key&limit=5", Path::new("/a&b")),
        "opensearch://host/logs?ca=/a%26b/ca.pem&key=/key&limit=5"
    );
}

#[test]
fn only_terms_that_cannot_lose_a_match_are_sent() {
    let mapping = json!({"logs": {"mappings": {"properties": {
        "app": {"type": "text", "fields": {"keyword": {"type": "keyword", "ignore_above": 256}}},
        "host": {"properties": {"name": {"type": "keyword", "copy_to": ["any"]}}},
        "any": {"type": "keyword"},
        "code": {"type": "keyword"},
        "folded": {"type": "keyword", "normalizer": "lowercase"},
        "level": {"type": "keyword"},
        "note": {"type": "text"},
        "spans": {"type": "nested", "properties": {"name": {"type": "keyword"}}},
        "status": {"type": "short"},
    }}}});
    let mappings: Mappings = serde_json::from_str(&mapping.to_string()).unwrap();
    let sent = |text: &str| {
        let (mut selection, schema) = (Selection::default(), Schema::records().open());
        let filter = Filter::checked(text, &schema, &TimeContext::utc(Timestamp(0))).unwrap();
        selection.add_terms(&filter, &schema);
        Exclusions::new(&selection.conditions, &mappings).terms.join(" ")
    };
    assert_eq!(sent("app:shop timeout host.name:web-1"), "app:shop host.name:web-1");
    assert_eq!(sent("status:5xx"), "status:500..599");
    assert_eq!(sent("status:<404.5"), "status:..405");
    assert_eq!(sent("app:shop OR status:>500"), "(app:shop OR status:500..)");
    let by_form = [
        "timeout",
        "-app:shop",
        "app:sh*",
        "app:shop OR timeout",
        "level:error",
        "status:>99999",
    ];
    let by_value = ["code:500", "code:1.5s", "code:yes", "code:10.0.0.0/8", "code:\u{e9}"];
    let by_mapping = [
        "note:shop",
        "any:shop",
        "folded:shop",
        "spans.name:shop",
        "unmapped:shop",
    ];
    for text in [&by_form[..], &by_value, &by_mapping].concat() {
        assert_eq!(sent(text), "", "{text}");
    }
}

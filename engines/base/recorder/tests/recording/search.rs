//! Searches return exactly the records that their filter matches, whatever they skip.

use proptest::prelude::*;
use proptest::sample::select;
use qd_core::filter::FieldType;
use qd_core::{Bytes, Value};
use qd_recorder::{Search, SearchOrder};

use super::*;

/// Parts of texts and words: escapes, letters with unusual case forms, other scripts' digits, and formatted values.
const FRAGMENTS: &[&str] = &[
    "a",
    "b",
    "ab",
    "A",
    "k",
    "K",
    "\u{212a}",
    "s",
    "S",
    "\u{17f}",
    "é",
    "É",
    "ß",
    "İ",
    "i",
    "σ",
    "ς",
    "日",
    "\u{661}",
    "\u{fffd}",
    "0",
    "1",
    "12",
    "503",
    "123456789",
    "-",
    "-0",
    ".",
    "1.5",
    " ",
    "\n",
    "\0",
    "\"",
    "\\",
    "/",
    "*",
    "true",
    "NaN",
    "inf",
    "web",
    "error",
    "5ms",
];
const REGEX_ATOMS: &[&str] = &[
    "a",
    "b",
    "ab",
    "A",
    "k",
    "s",
    "\u{212a}",
    "\u{17f}",
    "é",
    "ß",
    "1",
    "503",
    "-",
    "true",
    "NaN",
    " ",
    r"\.",
    r"\\",
    r"\n",
    r"\x00",
    r"\/",
    r"\d",
    r"\D",
    r"\w",
    r"\W",
    r"\s",
    r"\pL",
    ".",
    "(?s:.)",
    "[^a]",
    "[^K]",
    "[a-k]",
    r"(?-u:\w)",
    "[a&&b]",
    "^",
    "$",
    "(?m:^)",
    "(?m:$)",
    r"\b",
    r"\B",
    "(?i:k)",
    "(?-i:S)",
    "()",
];
const FIELDS: &[&str] = &[
    "n", "n", "user", "user", "status", "took", "size", "ok", "seen", "time", "source", "level", "severity", "body",
    "message",
];
const OPERANDS: &[&str] = &[
    "0",
    "1",
    "12",
    "503",
    "-1",
    "1.5",
    "1k",
    "5ms",
    "1s",
    "true",
    "info",
    "error",
    "web",
    "a",
    "*",
    "2023-11-14T23:13:21",
    "23:13:22",
    "2s",
];

fn schema() -> Schema {
    Schema::records()
        .with("user", FieldType::Keyword, "")
        .with("status", FieldType::Number, "")
        .with("took", FieldType::Duration, "")
        .with("size", FieldType::Bytes, "")
        .with("ok", FieldType::Bool, "")
}

fn text(max_fragments: usize) -> impl Strategy<Value = String> {
    let ascii: Vec<_> = FRAGMENTS.iter().copied().filter(|part| part.is_ascii()).collect();
    let join =
        |parts: Vec<&'static str>| prop::collection::vec(select(parts), 0..=max_fragments).prop_map(|all| all.concat());
    prop_oneof![2 => join(ascii), 1 => join(FRAGMENTS.to_vec())]
}

fn value() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::Bool),
        select(&[0, 1, -1, 12, -503, i64::MIN, i64::MAX][..]).prop_map(Value::Int),
        prop_oneof![select(&[0, 503, 123_456_789, u64::MAX][..]), 0..2000_u64].prop_map(Value::Uint),
        select(&[0.0, -0.0, 1.5, 503.0, 1e21, f64::NAN, f64::NEG_INFINITY][..]).prop_map(Value::Float),
        text(4).prop_map(Value::from),
        select(OPERANDS).prop_map(Value::from),
        select(vec![Duration::ZERO, Duration::from_millis(5), Duration::MAX]).prop_map(Value::Duration),
        select(&[0, 1024, u64::MAX][..]).prop_map(|size| Value::Bytes(Bytes(size))),
        (0..4_i64).prop_map(|second| Value::Time(Timestamp(T0 + second * SECOND))),
        (text(2), any::<u8>(), text(2)).prop_map(|(a, byte, b)| [a.as_bytes(), &[byte], b.as_bytes()].concat().into()),
    ]
}

/// The records of one pack. Their fields may be missing, repeated, or hide a built-in one.
fn pack() -> impl Strategy<Value = Vec<Record>> {
    let fields = prop::collection::vec((select(FIELDS), value()), 0..4);
    let origin = (select(&["web", "Web", "a", "\u{212a}"][..]), select(&Severity::ALL[..]));
    let record = (0..4_i64, any::<u64>(), origin, fields, text(8)).prop_map(|(second, mono, origin, fields, body)| {
        let at = qd_core::Instant {
            wall: Timestamp(T0 + second * SECOND),
            mono: Mono(mono >> (mono % 64)),
        };
        let start = Record::build(&SourceId::new(origin.0), at, origin.1).body(body);
        fields
            .into_iter()
            .fold(start, |record, (name, value)| record.field(name, value))
            .finish()
    });
    let record = record.boxed();
    prop_oneof![
        prop::collection::vec(record.clone(), 1..4),
        prop::collection::vec(record, 1..150)
    ]
}

fn regex() -> impl Strategy<Value = String> {
    let repeat = || select(&["?", "*", "+", "+?", "{2}", "{3}", "{9}", "{2,}", "{1,3}", "{0}"][..]);
    let pattern = select(REGEX_ATOMS)
        .prop_map(str::to_owned)
        .prop_recursive(3, 8, 3, move |inner| {
            prop_oneof![
                2 => prop::collection::vec(inner.clone(), 2..4).prop_map(|parts| parts.concat()),
                1 => prop::collection::vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join("|"))),
                2 => (inner, repeat()).prop_map(|(part, times)| format!("(?:{part}){times}")),
            ]
        });
    (pattern, select(&["", "i"][..])).prop_map(|(pattern, flag)| format!("/{pattern}/{flag}"))
}

fn filter_text() -> impl Strategy<Value = String> {
    let escape = |text: String| {
        let needs_escape = |c: char| c.is_ascii_punctuation() || c.is_whitespace();
        String::from_iter(
            text.chars()
                .flat_map(|c| needs_escape(c).then_some('\\').into_iter().chain([c])),
        )
    };
    let word = move || text(2).prop_map(escape);
    let pattern = move || {
        prop_oneof![
            2 => word(),
            1 => (word(), word()).prop_map(|(a, b)| format!("{a}*{b}")),
            1 => word().prop_map(|word| format!("~{word}")),
            4 => regex(),
        ]
    };
    let test = prop_oneof![
        pattern(),
        (select(&["", "", "=", "!=", "<", ">="][..]), select(OPERANDS))
            .prop_map(|(op, operand)| format!("{op}{operand}")),
        (select(OPERANDS), select(OPERANDS)).prop_map(|(low, high)| format!("{low}..{high}")),
    ];
    let name = prop_oneof![9 => select(FIELDS), 1 => Just("missing")];
    let term = prop_oneof![
        pattern(),
        (name, test).prop_map(|(name, test)| format!("{name}:{test}"))
    ];
    let expr = term.prop_recursive(2, 4, 2, |inner| {
        prop_oneof![
            inner.clone().prop_map(|inner| format!("-({inner})")),
            (inner.clone(), select(&[" ", " OR "][..]), inner).prop_map(|(a, op, b)| format!("({a}{op}{b})")),
        ]
    });
    (expr, select(&["", "", "", " since:2s", " until:2s"][..])).prop_map(|(expr, bound)| expr + bound)
}

/// Writes each list of records as a pack with an index.
fn write_packs(path: &Path, packs: &[Vec<Record>]) {
    for records in packs {
        let recorder = open(path, ages());
        records.iter().for_each(|record| recorder.record(record.clone()));
    }
}

fn search(reader: &Reader, query: &Query, order: SearchOrder) -> Vec<Record> {
    let (mut search, mut pages) = (Search::new(query.clone(), order), Vec::new());
    while !search.is_done() {
        pages.push(search.next_page(reader).unwrap());
    }
    if order == SearchOrder::NewestFirst {
        pages.reverse();
    }
    pages.concat()
}

fn unlimited() -> Query {
    Query {
        schema: schema(),
        limit: usize::MAX,
        within: Duration::MAX,
        ..Query::default()
    }
}

/// Encodes records for comparison, since NaN differs from itself.
fn encode<'a>(records: impl IntoIterator<Item = &'a Record>) -> Vec<Vec<u8>> {
    records
        .into_iter()
        .map(|record| postcard::to_vec(record).unwrap())
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: (ProptestConfig::default().cases / 32).max(1),
        max_shrink_iters: 0,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn results_equal_the_filter_applied_to_every_record(
        packs in prop::collection::vec(pack(), 5),
        small_pack in pack(),
        filters in prop::collection::vec(filter_text(), 150),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("r.db");
        write_packs(&path, &packs);
        // The first release wrote no checksums.
        rusqlite::Connection::open(&path).unwrap().execute("DELETE FROM checksum WHERE pack % 4 = 0", []).unwrap();
        let recorder = open(&path, ages());
        small_pack.iter().for_each(|record| recorder.record(record.clone()));
        recorder.flush().unwrap();
        let reader = Reader::open(&path).unwrap();
        // Redaction may have changed some records.
        let all = search(&reader, &unlimited(), SearchOrder::OldestFirst);
        assert_eq!(all.len(), packs.concat().len() + small_pack.len());
        let (now, mut selective) = (TimeContext::utc(Timestamp(T0 + 4 * SECOND)), 0);
        for (text, turn) in filters.iter().zip((0..3).cycle()) {
            let Ok(filter) = Filter::new(text, &schema(), &now) else { continue };
            let expected = encode(all.iter().filter(|record| filter.matches(*record)));
            let (query, mut found) = (Query { filter, ..unlimited() }, Vec::new());
            match turn {
                0 => found = search(&reader, &query, SearchOrder::NewestFirst),
                1 => found = search(&reader, &query, SearchOrder::OldestFirst),
                _ => reader.scan(&query, |record| { found.push(record); true }).unwrap(),
            }
            let found = encode(&found);
            let differing = all.iter().zip(encode(&all)).find(|(_, bytes)| found.contains(bytes) != expected.contains(bytes));
            assert!(found == expected, "{text:?}: {:?}", differing.map(|(record, _)| record));
            selective += usize::from(!found.is_empty() && found.len() < all.len());
        }
        assert!(selective > 0);
        assert_eq!(reader.damage(), None);
    }
}

#[test]
fn a_search_without_matches_reports_damaged_packs() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    write_packs(&path, &vec![vec![record(1, Severity::Info, "order")]; 6]);
    // Each merged pack replaces a small one, so the IDs are even.
    let damage = "UPDATE pack SET data = substr(data, 1, 9) WHERE id IN (2, 4); DELETE FROM checksum WHERE pack=4";
    rusqlite::Connection::open(&path)
        .unwrap()
        .execute_batch(damage)
        .unwrap();
    let reader = Reader::open(&path).unwrap();
    assert!(find(&reader, "-order").is_empty());
    let report = reader.damage().unwrap();
    let causes = Vec::from_iter(report.split("; ").filter_map(|part| part.rsplit(": ").next()));
    assert_eq!(causes, ["checksum mismatch", "cannot be decoded"], "{report}");
    assert_eq!(find(&reader, "order").len(), 4);
}

#[test]
fn a_search_reports_progress_and_ends_at_its_limit() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let packs: Vec<_> = (0..10)
        .map(|n| vec![record(n, Severity::Info, &n.to_string())])
        .collect();
    write_packs(&path, &packs);
    let (reader, all) = (Reader::open(&path).unwrap(), packs.concat());
    let one_pack_per_page = Query {
        within: Duration::ZERO,
        ..unlimited()
    };
    let mut paged = Search::new(one_pack_per_page.clone(), SearchOrder::NewestFirst);
    for (pack, percent) in packs.iter().rev().zip((10..).step_by(10)) {
        assert!(!paged.is_done());
        assert_eq!(&paged.next_page(&reader).unwrap(), pack);
        assert_eq!(paged.progress().percent(), percent);
    }
    assert!(paged.is_done());
    // Packs that were read ahead are neither returned nor skipped.
    for query in [one_pack_per_page, unlimited()] {
        let query = Query { limit: 4, ..query };
        assert_eq!(search(&reader, &query, SearchOrder::NewestFirst), all[6..]);
        assert_eq!(search(&reader, &query, SearchOrder::OldestFirst), all[..4]);
    }
    let query = Query {
        limit: 4,
        ..unlimited()
    };
    let before = reader.records(&query).unwrap().next;
    assert_eq!(reader.records(&Query { before, ..query }).unwrap().records, all[2..6]);
}

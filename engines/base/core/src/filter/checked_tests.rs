//! Tests of [`Filter::checked`].

use super::*;
use crate::clock::Instant;
use crate::record::{Record, Severity, SourceId};
use proptest::prelude::*;

fn now() -> TimeContext {
    TimeContext::utc(Timestamp(1_795_438_800_000_000_000))
}

fn table() -> Schema {
    Schema::empty()
        .with("name", FieldType::Keyword, "")
        .with("health", FieldType::Keyword, "")
        .with("status", FieldType::Text, "")
        .with("restarts", FieldType::Number, "")
        .with("exit", FieldType::Number, "")
        .with("level", FieldType::Severity, "")
        .with_values("health", ["ok", "warning", "failing"])
        .with_values("status", ["running", "exited"])
        .with_prefix("label.")
}

fn row() -> Record {
    Record::build(&SourceId::new("s"), Instant::default(), Severity::Warn)
        .field("name", "web 0")
        .field("health", "failing")
        .field("status", "exited 137")
        .field("restarts", 3u16)
        .field("label.example.com/tier", "front")
        .body("login user=bob time=0.3 msg=\"no entry\" a|b")
        .finish()
}

/// Also checks that the printed form, which panes receive from commands, means the same.
fn matches(text: &str, schema: &Schema) -> bool {
    let compile = |text: &str| Filter::checked(text, schema, &now()).unwrap_or_else(|e| panic!("{text}: {e:?}"));
    let filter = compile(text);
    assert_eq!(
        compile(&filter.to_string()).matches(&row()),
        filter.matches(&row()),
        "{text} as {filter}"
    );
    filter.matches(&row())
}

fn error(text: &str, schema: &Schema) -> String {
    Filter::checked(text, schema, &now()).expect_err(text)[0].to_string()
}

fn warnings(text: &str, schema: &Schema) -> usize {
    Filter::checked(text, schema, &now()).unwrap().warnings().len()
}

#[test]
fn other_tools_operators_compare_fields() {
    for text in [
        "health=failing",
        "health==failing",
        "health='failing'",
        "health!=ok",
        "-health=ok",
        "(health=ok OR health=fail*)",
        "name=\"web 0\"",
        "status=exited",
        "status:\"exited 137\"",
        "restarts>0",
        "restarts>=3 restarts<4",
        "restarts=1..5",
        "severity=warning",
        "label.example.com/tier=front",
        "label.example.com/tier:front",
        "\"user=bob\"",
        "\"a|b\"",
    ] {
        assert!(matches(text, &table()), "{text}");
    }
    for text in [
        "health=ok",
        "health!=failing",
        "restarts>3",
        "exit!=0",
        "\"health=failing\"",
        "\"or\" name:*",
    ] {
        assert!(!matches(text, &table()), "{text}");
    }
}

#[test]
fn filters_that_cannot_match_fail_with_the_choices() {
    for (text, expected) in [
        (
            "health:failed",
            "invalid health `failed`: expected failing, ok, warning",
        ),
        ("health=Failing", "expected failing"),
        ("health!=okay", "expected ok"),
        ("health:!=okay", "expected ok"),
        ("-health:bad*", "expected ok, warning, failing"),
        ("health:ok,failed", "invalid health `failed`"),
        ("health in (ok, failed)", "invalid health `failed`"),
        ("restarts:1,000", "number"),
        ("restarts > many", "number"),
        ("helth = ok", "did you mean health"),
        ("status:stopped", "expected running, exited"),
        (
            "helth:ok",
            "unknown field `helth` (did you mean health?); the fields are name, health",
        ),
        ("colour=red", "the fields are"),
        ("sort:age", "label.NAME"),
        ("limit=5", "did you mean limit"),
        ("restarts>many", "number"),
        ("health=", "needs a value"),
        ("health =", "without spaces"),
        ("name=~web", "name:/regex/"),
        ("name=a,health=ok", "not commas"),
        ("health:ok or health:failing", "write OR"),
        ("web|db", "write OR"),
        ("!health:ok", "write -"),
        ("health=ok health=failing", "cannot be both"),
    ] {
        let message = error(text, &table());
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn logs_match_a_comparison_as_text_and_as_field() {
    let logs = Schema::records().open();
    for text in [
        "user=bob",
        "user=bo",
        "user=",
        "time=0.3",
        "msg=\"no entry\"",
        "msg=\"no",
        "health=failing",
        "health!=ok",
        "restarts>2",
        "level=warn",
        "a|b",
    ] {
        assert!(matches(text, &logs), "{text}");
        assert_eq!(warnings(text, &logs), 0, "{text}");
    }
    for text in ["user=ann", "-user=bob", "level=error", "health!=failing"] {
        assert!(!matches(text, &logs), "{text}");
    }
    for text in [
        "level=eror",
        "levl=warn",
        "levl!=warn",
        "levl:warn",
        "level:warn or level:error",
    ] {
        assert_eq!(warnings(text, &logs), 1, "{text}");
    }
    let filter = Filter::checked("a:1 b!=2 c:* (x OR d:1)", &logs, &now()).unwrap();
    let fields = Vec::from_iter(
        filter
            .compared_fields()
            .iter()
            .map(|field| (field.name, field.is_also_text)),
    );
    assert_eq!(fields, [("a", false), ("b", true), ("d", false)]);
}

#[test]
fn table_with_text_searches_for_unknown_names() {
    let schema = table().with_text_search(TextSearch::UnknownNames);
    assert!(matches("user=bob", &schema));
    assert_eq!(warnings("user=bob", &schema), 1);
    assert!(error("helth=ok", &schema).contains("did you mean health"));
    assert!(error("health=bad", &schema.with_text_search(TextSearch::Always)).contains("\"health=bad\""));
}

#[test]
fn comparisons_may_have_spaces_and_lists() {
    for schema in [table(), table().open(), Schema::records().open()] {
        for (text, expected) in [
            ("restarts >= 3", true),
            ("restarts >3", false),
            ("restarts< 4 health = failing", true),
            ("restarts != 3", false),
            ("restarts <> 4", true),
            ("exit != 0", false),
            ("NOT restarts > 3", true),
            ("(restarts > 5 OR name = 'web 0')", true),
            ("name == \"web 0\"", true),
            ("level >= warn", true),
            ("level > warn", false),
            ("restarts:1,3", true),
            ("restarts:1, 3 level:warn", true),
            ("restarts=1,2", false),
            ("restarts:!=1,3", false),
            ("restarts != 1,2", true),
            ("-restarts:1,3", false),
            ("level:error,warn", true),
            ("restarts in (1, 3)", true),
            ("restarts IN(1,2)", false),
            ("restarts not in [1, 2]", true),
            ("exit NOT IN (1, 2)", false),
            ("name in ('web 0', \"db\")", true),
            ("name in (db, web*)", true),
            ("name:web,db", false),
            ("\"restarts >= 3\"", false),
            ("name \"in\" (web*)", false),
        ] {
            assert_eq!(matches(text, &schema), expected, "{text}");
            assert_eq!(warnings(text, &schema), 0, "{text}");
        }
    }
}

#[test]
fn spaced_comparison_in_a_log_still_matches_its_text() {
    let matches = |text: &str, status: Option<u16>, body: &str| {
        let mut record = Record::build(&SourceId::new("s"), Instant::default(), Severity::Info).body(body);
        if let Some(status) = status {
            record = record.field("status", status).field("ports", "80,443");
        }
        let filter = Filter::checked(text, &Schema::records().open(), &now()).unwrap();
        filter.matches(&record.finish())
    };
    assert!(matches("logged in (admin)", None, "user logged in (admin)"));
    assert!(matches("logged in (admin)", None, "admin logged in"));
    assert!(matches("status >= 500", Some(200), "rule status >= 500 fired"));
    assert!(matches("status:4xx,5xx", Some(502), ""));
    assert!(matches("ports:80,443", Some(200), ""));
    assert!(!matches("status:\"200,502\"", Some(200), ""));
    assert!(!matches(
        "status in (500, 502)",
        Some(200),
        "info status 200, sent 1500, took 502"
    ));
    assert!(!matches("message >none", None, "zebra"));
    assert!(matches("error in (level:info)", None, "error in a request"));
}

#[test]
fn strict_syntax_has_no_lists_or_spaces() {
    let schema = table().with_strict_syntax();
    assert!(error("health:ok,failing", &schema).contains("invalid health"));
    assert!(error("health = failing", &schema).contains("without spaces"));
    assert!(!matches("health in (ok, failing)", &schema));
}

proptest! {
    #[test]
    fn diagnostics_of_any_text_are_inside_it(
        text in r#"((health|severity|label\.|é|or|ok|1| in |not)?[=!<>~:"'(),/\\* -]{0,2}){0,8}"#,
    ) {
        for schema in [table(), table().with_text_search(TextSearch::Always), table().open()] {
            let found = Filter::checked(&text, &schema, &now()).map_or_else(|all| all, |f| f.warnings().to_vec());
            prop_assert!(found.iter().all(|found| text.get(found.span.range()).is_some()), "{:?}", found);
        }
    }
}

//! The stored form of facts, and the verdict.

use qd_core::TimeContext;
use qd_diagnosis::{Coverage, Detail, Verdict, Visibility, Window, diagnose, text};
use serde_json::json;

use crate::facts::{at, condition, fact, headlines, window};

#[test]
fn facts_of_a_later_version_are_rendered_or_kept() {
    let later = json!({"waited": {"for": "a lock"}});
    let stored = json!({"region": "eu", "facts": [
        {"detail": later},
        {"entity": {"kind": "guest", "name": "vm1"}, "detail": {"condition": {
            "rule": "ballooning", "role": "new", "severity": "warn", "weight": 3, "evidence": [later],
            "summary": {"template": "{subject} lost {} at {}", "values": [{"number": 7}, {"time": 0}]},
        }}},
    ]});
    let window: Window = serde_json::from_value(stored).unwrap();
    assert_eq!(json!(window)["facts"][0]["detail"], later);
    assert_eq!(headlines(&[window]), ["vm1 lost 7 at 00:00:00"]);
}

#[test]
fn a_value_is_never_read_as_a_template() {
    let text = text!("{subject}: {} {}", "{} {subject}", 2_u32);
    assert_eq!(text.render("{}", &TimeContext::utc(at(0))), "{}: {} {subject} 2");
}

#[test]
fn no_problem_is_found_only_with_coverage() {
    let seen = |visibility| {
        fact(
            "",
            Detail::Coverage(Coverage {
                visibility,
                ..Coverage::default()
            }),
        )
    };
    let mut late = seen(Visibility::Complete);
    late.since = at(5);
    let damaged = serde_json::from_value(json!({"detail": {"condition": {"severity": 3}}})).unwrap();
    for (facts, verdict) in [
        (vec![], Verdict::CannotTell),
        (vec![late], Verdict::CannotTell),
        (vec![seen(Visibility::Complete), damaged], Verdict::CannotTell),
        (
            vec![seen(Visibility::Complete), seen(Visibility::Hidden)],
            Verdict::CannotTell,
        ),
        (
            vec![seen(Visibility::Complete), seen(Visibility::Partial)],
            Verdict::NoneFound,
        ),
        (
            vec![seen(Visibility::Hidden), condition("db", |_| {})],
            Verdict::Problems,
        ),
    ] {
        assert_eq!(diagnose(&[window(facts.clone())]).verdict, verdict, "{facts:?}");
    }
}

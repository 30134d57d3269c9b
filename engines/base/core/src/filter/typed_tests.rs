//! Tests of filters on values whose types are inferred.

use super::{FieldType, Fields, Filter, Schema};
use crate::typed::{TypedValue, Unit};
use crate::{TimeContext, Timestamp, ValueRef};

struct Item(TypedValue<'static>);

impl Fields for Item {
    fn field(&self, _: &str) -> Option<ValueRef<'_>> {
        Some(self.0.value())
    }

    fn typed_field(&self, _: &str) -> Option<TypedValue<'_>> {
        Some(self.0)
    }

    fn search(&self, _: &mut dyn FnMut(&str) -> bool) -> bool {
        false
    }
}

fn text(text: &'static str) -> TypedValue<'static> {
    TypedValue::inferred(ValueRef::Str(text))
}

/// Returns whether a filter matches, or the problem that it reports.
fn run(filter: &str, value: TypedValue<'static>) -> Result<bool, String> {
    let schema = Schema::empty().with("status", FieldType::Number, "").open();
    let filter = Filter::checked(filter, &schema, &TimeContext::utc(Timestamp(0))).map_err(|all| all[0].to_string())?;
    let mut problem = None;
    let is_match = filter.matches_observed(&Item(value), &mut |it| {
        problem = (!it.is_possible()).then(|| it.problem())
    });
    problem.map_or(Ok(is_match), Err)
}

#[test]
fn values_compare_as_what_they_are() {
    let version = TypedValue::inferred(ValueRef::Float(1.1)).with_text(Some("1.10"));
    let cases = [
        (text("11.500"), ">9 =11.5 !=x", "<9 11.5 !=11.5"),
        (text("11.500").with_unit(Some(Unit::SECONDS)), "11.5", "11.6"),
        (text("120000"), "0000..ffff >00ab", "12e4 +120000"),
        (text("14C"), ">=12B 0000..ffff", "<12B"),
        (text("30d"), ">7d >1h", "<7d"),
        (text("10m"), ">5m >90s", "<5m"),
        (text("9ms"), "<1s 9000us 1ms..1s >0", ">1s"),
        (
            text("2009").with_unit(Some(Unit::MILLIS)),
            ">1s <1m >1000 2.009s",
            ">3s <1000",
        ),
        (text("1.5MB"), ">900kB >1000", ">2MB"),
        (text("502, 200"), "5xx 50x 200 >=500", "4xx 300..400 !=200 !=5xx"),
        (text("5xx"), "5xx", "4xx"),
        (text("7"), "7", "007"),
        (text("007"), "007 >5", "7"),
        (text("-"), "-", ">1 <1 <1s"),
        (text(r#"["eu","beta"]"#), "beta b* !=us", "bet !=eu"),
        (
            text("10.0.0.9:80"),
            "10.0.0.0/8 0.0.0.0/0 10.0.0.9 <10.0.0.10",
            "10.0.0.0/29 ::/0 10.0.0.9:81",
        ),
        (text("[::ffff:10.0.0.9]:80"), "10.0.0.0/8", "11.0.0.0/8"),
        (
            text("192.0.2.1,2001:db8::1"),
            "2001:db8::/32 2001:db8:0::1",
            "2001:db9::/32",
        ),
        (version.with_unit(Some(Unit::Version)), "1.10 >1.9 *.10", "1.1 =1.1"),
        (text("1.10.2"), ">1.9 <2", "<1.9.9"),
        (text("2026-03-04"), ">2026-03-01 >2026", "<2025"),
        (
            text("14735029861204857311"),
            "14735029861204857311",
            "14735029861204857312",
        ),
    ];
    for (value, matching, other) in cases {
        for (tests, wanted) in [(matching, true), (other, false)] {
            for test in tests.split(' ') {
                assert_eq!(run(&format!("x:{test}"), value), Ok(wanted), "{test} on {value:?}");
            }
        }
    }
}

#[test]
fn impossible_comparison_is_reported() {
    let cases = [
        ("x:>1", text("1.5s"), "add a unit, as in 1s or 1ms"),
        ("x:>1s", text("12"), "unit is unknown"),
        (
            "x:>1m",
            text("12").with_unit(Some(Unit::UnknownTime)),
            "unit is unknown",
        ),
        ("x:>=500", text("ok"), "cannot compare x `ok` with `500`"),
    ];
    for (filter, value, wanted) in cases {
        assert!(
            run(filter, value).is_err_and(|problem| problem.contains(wanted)),
            "{filter}"
        );
    }
}

#[test]
fn declared_text_equals_only_the_same_text() {
    let label = |text| TypedValue::declared(ValueRef::Str(text));
    assert_eq!(run("x:1.1", label("1.10")), Ok(false));
    assert_eq!(run("x:1", label("1, 2")), Ok(false));
    assert_eq!(run("x:5xx", label("512")), Ok(false));
    assert_eq!(run("x:10.0.0.0/8", label("10.1.2.3")), Ok(true));
    assert_eq!(run("status:5xx", TypedValue::declared(ValueRef::Uint(503))), Ok(true));
}

use std::io::Read;

use vrl::{
    compiler::{CompileConfig, Program, TargetValue, TimeZone, TypeState, runtime::Runtime},
    value::{ObjectMap, Value},
};

fn execute(program: &Program, event: Value) -> Result<Value, String> {
    let mut target = TargetValue {
        value: event,
        metadata: ObjectMap::new().into(),
        secrets: Default::default(),
    };
    crate::run(&mut Runtime::default(), &mut target, program, &TimeZone::default()).map_err(|error| error.to_string())
}

fn compile(source: &str) -> Result<Program, String> {
    crate::compile(
        source,
        vrl::stdlib::all(),
        &TypeState::default(),
        &CompileConfig::default,
    )
    .map(|compiled| compiled.program)
    .map_err(|error| error.to_string())
}

/// Runs a program on an event whose field `m` is `message`.
fn eval(source: &str, message: impl Into<Value>) -> Result<Value, String> {
    execute(
        &compile(source)?,
        ObjectMap::from([("m".into(), message.into())]).into(),
    )
}

#[track_caller]
fn assert_refused(source: &str, message: impl Into<Value>, expected: &str) {
    let error = eval(source, message).map(drop).unwrap_err();
    assert!(
        error.contains(expected) && !error.contains(crate::guard::NAME),
        "{source:.80}: {error:.400}"
    );
}

fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    [open.repeat(depth), close.repeat(depth)].join(inner)
}

#[test]
fn inserting_an_event_into_itself_is_bounded() {
    let large = "a".repeat(20_000);
    for source in [
        r#"replace!(.m, "a", .m)"#,
        r#"x = string!(.m); replace(x, r'.', "{{ x }}")"#,
        r#"join!(split!(.m, "a"), .m)"#,
    ] {
        assert_refused(source, large.as_str(), "the limit of");
        assert_eq!(eval(source, "aa"), Ok("aaaa".into()));
    }
    assert_eq!(eval("length(replace!(.m, r'^a', .m))", large), Ok(39_999.into()));
}

#[test]
fn deep_input_fails_and_ordinary_input_passes() {
    for (source, open, inner, close) in [
        ("parse_xml!(.m)", "<a>", "", "</a>"),
        (
            "parse_xml!(trim: true, value: .m).a",
            "<a b='/>'><!--</a>--><![CDATA[</a>]]><?p </a>?>",
            "",
            "</a>",
        ),
        ("parse_ruby_hash!(.m)", "{'}' => ", "1", "}"),
        ("parse_yaml!(.m)", "[", "", "]"),
        ("parse_yaml!(.m)", "- ", "1", ""),
        ("parse_json!(.m)", "[", "", "]"),
        ("parse_cbor!(decode_base16!(.m))", "81", "01", ""),
        ("unflatten(object!(set!({}, [.m], 1)))", "a.", "a", ""),
        (
            r#"unflatten(separator: "_", value: object!(set!({}, [.m], 1)))"#,
            "a_",
            "a",
            "",
        ),
        (r#"set!({}, split!(del(.m), "."), 1)"#, "a.", "a", ""),
        (r#"parse_groks!(.m, ["%{data:x:xml}"])"#, "<a>", "1", "</a>"),
        (
            r#"parse_groks!("'{a:" + string!(.m) + "}", ["'%{data:x:rubyhash}"])"#,
            "[",
            "1",
            "]",
        ),
        (r#"parse_groks!(.m, ["%{data::keyvalue}"])"#, "a.", "a=1", ""),
        (
            r#"x = []; for_each(split!(.m, ".")) -> |_, _| { x = [x] }; x"#,
            ".",
            "",
            "",
        ),
        (r#"for_each(split!(.m, ".")) -> |_, _| { .a.a = .a }"#, ".", "", ""),
        (
            r#".a = []; for_each(split!(.m, ".")) -> |_, _| { .a, _ = set([], [0], .a) }"#,
            ".",
            "",
            "",
        ),
    ] {
        assert_eq!(eval(source, nested(open, inner, close, 100)).err(), None, "{source}");
        assert_refused(source, nested(open, inner, close, 16_000), "imit");
    }
    let wide = format!("<a>{}</a>", "<b/><c>'</c>".repeat(1000));
    assert_eq!(eval("length!(parse_xml!(.m).a.c)", wide), Ok(1000.into()));
}

#[test]
fn a_limit_error_names_the_call_and_can_be_handled() {
    let xml = nested("<a>", "", "</a>", 129);
    assert_eq!(
        eval("parse_xml!(.m)", xml.as_str()).unwrap_err(),
        r#"function call error for "parse_xml" at (0:14): the XML is nested deeper than the limit of 128 levels"#
    );
    assert_eq!(eval("parse_xml(.m) ?? 7", xml), Ok(7.into()));
}

#[test]
fn small_input_cannot_allocate_without_bound() {
    assert_refused(r#""x" * int!(.m)"#, 1i64 << 50, "128 MiB");
    assert_eq!(eval(".m * 1000000000000 ?? 0", "0.5"), Ok(0.into()));
    assert_refused("set!([], [.m], 1)", 1i64 << 50, "array index");
    assert_refused("set!([], [.m], 1)", i64::MIN, "array index");
    assert_refused(
        r#"parse_groks!(.m, ["%{data::json}"])"#,
        r#"{"a[99999999999]":1}"#,
        "array index",
    );
    assert_refused("format_number!(1, .m)", -1, "expected 0 to 1024");
    assert_refused("zip!(.m)", Vec::<Value>::new(), "empty list");
    assert_refused("zip([])", 0, "empty list");
    assert_refused(r#"unflatten!({"a": 1, "b": 2}, .m)"#, "", "128 levels");
    assert_refused(
        r#"s = "x"; for_each(split!(.m, "")) -> |_, _| { s = s + s }"#,
        "a".repeat(64),
        "128 MiB",
    );
    let aliases = format!("a: &a {}\nb: [{}]", "x".repeat(50_000), "*a,".repeat(15_000));
    assert_refused("parse_yaml!(.m)", aliases, "128 MiB");
    assert_refused("decode_snappy!(decode_base16!(.m))", "ffffffff0f", "128 MiB");
    assert_refused("decode_lz4!(decode_base16!(.m), 9, true)", "ffffffff00", "128 MiB");
    let zeros = zstd::encode_all(std::io::repeat(0).take(129 << 20), 1).unwrap();
    assert_refused("decode_zstd!(.m)", Value::Bytes(zeros.into()), "128 MiB");
    assert_refused(r#"decode_gzip!(encode_gzip("x" * 1048576) * 129)"#, 0, "128 MiB");
}

#[test]
fn a_panic_in_a_function_fails_only_the_event() {
    assert_refused("parse_ruby_hash!(.m)", "{a: nan}", "internal error in VRL");
}

#[test]
fn deep_source_is_refused_with_its_position() {
    for source in [
        nested("(", "1", ")", 100_000),
        nested("[", "", "", 100_000),
        nested("!", "true", "", 1_000_000),
        nested("1 + ", "1", "", 200_000),
        nested("a = ", "1", "", 100_000),
        nested(".a", " = 1", "", 100_000),
        nested("", ".a", "[0]", 100_000),
        nested("if .a == 1 { 1 } else ", "{ 2 }", "", 10_000),
        nested("for_each([]) -> |_, _| { ", "1", " }", 40),
        format!("a = \"\"; \"{}\"", "{{a}}".repeat(10_000)),
        format!(r#"parse_groks!(.m, ["%{{data:{}a}}"])"#, "a.".repeat(100_000)),
        ".a[99999999999] = 1".to_owned(),
        " ".repeat(2 << 20),
    ] {
        assert_refused(&format!("# it's (\n{source}"), 0, "invalid VRL at line 2, column");
    }
}

#[test]
fn long_programs_below_the_limits_run() {
    assert_eq!(eval(&nested(".m == 1 || ", ".m == 2", "", 1000), 2), Ok(true.into()));
    assert_eq!(
        eval(&nested("if .m == 1 { 1 } else ", "{ 2 }", "", 1000), 0),
        Ok(2.into())
    );
    assert_eq!(eval(&nested("!", "true", "", 1000), 0), Ok(true.into()));
    assert_eq!(eval(&nested("abs(", "int!(.m)", ")", 60), -3), Ok(3.into()));
}

#[test]
fn guards_keep_types_constants_and_side_effects() {
    for source in [
        "a = 2; 12 / (a * 3)",
        "(a = 2) * a + a",
        r#".m = "<a>1</a>"; [parse_xml!(del(.m)), .]"#,
        r#"a = "ab"; b = 2; upcase(a * (b * b))"#,
        "x = []; for_each([1, 2]) -> |_, v| { n, e = parse_json(.m); x = push(x, [v, n, e]) }; x",
        "x = 0; for_each([1, 2]) -> |_, v| { x = if v == 2 { break } else { v } }; x",
        "for_each([1]) -> |_, v| { . |= {\"v\": v}; x = .absent; .y = x }; .",
        "for_each([1]) -> |_, _| { .x = parse_xml!(string!(.m)) }",
    ] {
        let (guarded, plain) = (
            compile(source).unwrap(),
            vrl::compiler::compile(source, &vrl::stdlib::all()).unwrap(),
        );
        let run = |program| execute(program, ObjectMap::new().into());
        assert_eq!(run(&guarded), run(&plain.program), "{source}");
    }
}

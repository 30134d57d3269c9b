//! Statement shapes.

use proptest::{collection::vec, prelude::*, sample::select};

use crate::support::{CLIENT, Capture, SECRET, mysql, postgres, seeded};

/// Returns the shape of a statement of which `captured` bytes are captured.
fn shape(is_mysql: bool, text: &[u8], captured: usize) -> String {
    let query = |text: &[u8]| {
        if is_mysql {
            mysql(0, &[&[b"\x03", text].concat()])
        } else {
            postgres(&[(b'Q', &[text, b"\0"].concat())])
        }
    };
    let mut capture = Capture::late();
    capture.send(query(b"BEGIN")).call(CLIENT, query(text), 5 + captured);
    capture.decoder.pending().remove(1).shape.unwrap_or_default()
}

#[test]
fn statements_fold_alike_in_both_dialects() {
    for (text, expected) in [
        (
            "SELECT a1\n FROM t2 WHERE b = -1.5e-3 AND c IN (1,-2, 'x');",
            "SELECT a1 FROM t2 WHERE b = ? AND c IN (?)",
        ),
        (
            "INSERT INTO t VALUES (1,NULL,now()),(2,true,now())",
            "INSERT INTO t VALUES (?, now())",
        ),
        (
            "/* a */ SELECT a-1 FROM t WHERE b IS NULL -- c",
            "SELECT a-? FROM t WHERE b IS NULL",
        ),
        ("SET app.tenant = acme", "SET app.tenant = ?"),
        ("SET ROLE alice", "SET ROLE ?"),
        ("SAVEPOINT s140_x1", "SAVEPOINT ?"),
        ("CREATE USER bob PASSWORD 'x'", "CREATE USER ? PASSWORD ?"),
        ("CREATE UNIQUE INDEX i ON t (a)", "CREATE UNIQUE INDEX i ON t (a)"),
        ("SELECT 1 FROM t WHERE a = 'O'Brien'", "SELECT ? FROM t WHERE a = …"),
        (
            "SELECT a FROM t WHERE a = 'the boys' toys'",
            "SELECT a FROM t WHERE a = …",
        ),
        ("pasted secret", "?"),
        ("-- ping", "(empty)"),
    ] {
        for is_mysql in [false, true] {
            assert_eq!(shape(is_mysql, text.as_bytes(), 999), expected);
        }
    }
}

#[test]
fn long_insert_has_one_shape_wherever_it_is_cut() {
    let text = format!("INSERT INTO t (a, b) VALUES {}", "(-12, 'abc', NULL), ".repeat(9));
    for captured in 60..100 {
        assert_eq!(shape(true, text.as_bytes(), captured), "INSERT INTO t (a, b) VALUES …");
    }
}

#[test]
fn multibyte_character_that_ends_in_a_backslash_exposes_nothing() {
    assert_eq!(shape(true, b"SELECT '\x95\\\\' hunter2 \x95\\\\' '", 999), "SELECT …");
}

/// Returns `value` in each form of literal and comment.
fn quotings(is_mysql: bool, value: &str) -> Vec<String> {
    let escaped = |quote| value.replace('\\', r"\\").replace(quote, &format!("\\{quote}"));
    let mut forms = vec![
        format!("'{}'", value.replace('\'', "''")),
        format!("'{}'", escaped('\'')),
        format!("/* {} */", value.replace('*', "")),
        format!("-- {}\n", value.replace('\n', "")),
    ];
    forms.extend(if is_mysql {
        [
            format!("\"{}\"", escaped('"')),
            format!("_utf8'{}'", escaped('\'')),
            format!("#{}\n", value.replace('\n', "\r")),
            format!("/*!50000 '{}' */", escaped('\'')),
        ]
    } else {
        [
            format!("E'{}'", escaped('\'')),
            format!("$tag${value}$tag$"),
            format!("U&'{}'", value.replace('\'', "''")),
            format!("/* /* */ {} */", value.replace('*', "")),
        ]
    });
    forms
}

const FRAGMENTS: &[&str] = &[
    SECRET, SECRET, " ", " ", "'", "\"", "\\", "`", "$$", "/*", "*/", "--", "#", "\n", "é", ";", "(", ")", ",", "-",
    "1",
];

proptest! {
    #![proptest_config(seeded(2000))]

    #[test]
    fn planted_literal_never_appears(
        is_mysql: bool,
        values in vec((vec(select(FRAGMENTS), 0..8), 0..8usize), 1..5),
        captured in 0..160usize,
    ) {
        let quoted = values.iter().map(|(parts, form)| quotings(is_mysql, &parts.concat()).remove(*form));
        let text = format!("SELECT {}", quoted.collect::<Vec<_>>().join(" + a + "));
        let shape = shape(is_mysql, text.as_bytes(), captured);
        prop_assert!(!shape.contains(['h', '1', '2', 'é']), "{text} gave {shape}");
    }

    #[test]
    fn any_text_gives_a_printable_shape(is_mysql: bool, parts in vec(select(FRAGMENTS), 0..30), tail: [u8; 4]) {
        let text = [b"SELECT ", parts.concat().as_bytes(), &tail].concat();
        prop_assert!(!shape(is_mysql, &text, 999).contains(char::is_control));
    }
}

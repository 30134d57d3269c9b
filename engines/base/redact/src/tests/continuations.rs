//! Secrets whose keyword is on an earlier line.

use std::io::Write as _;

use serde_json::json;

use crate::{RedactingWriter, Redactor, StatementLines, may_be_fragment, replace_text};

/// `·` is white space.
const STATEMENTS: [&str; 19] = [
    "ALTER USER app WITH PASSWORD·'«plum»';",
    "alter role app password·'«)plum, it''s»'·valid until 'infinity';",
    "CREATE ROLE app ENCRYPTED·PASSWORD·E'«!plum»';",
    "CREATE ROLE app PASSWORD·U&'«plum»';",
    "ALTER ROLE app PASSWORD·$$«pl$um»$$;",
    "ALTER ROLE app PASSWORD·$pw$«pl'um»$pw$;",
    "ALTER SERVER s OPTIONS (SET password·'«plum»', host 'db');",
    "CREATE USER 'app'@'%' IDENTIFIED·BY·'«plum»';",
    "CREATE USER app IDENTIFIED·BY·\"«plum»\";",
    "create user app identified·with·caching_sha2_password·by·'«plum»';",
    "ALTER USER app IDENTIFIED·BY·'«plum»'·REPLACE·'«pear»';",
    "GRANT USAGE ON *.* TO app IDENTIFIED BY·PASSWORD·'«plum»';",
    "CREATE USER app IDENTIFIED·VIA ed25519·USING·PASSWORD(·'«plum»');",
    "SET PASSWORD·FOR·'app'@'%'·=·'«plum»';",
    "SET PASSWORD·=·'«plum»';",
    "CHANGE MASTER TO MASTER_PASSWORD·=·'«plum»', MASTER_PORT = 3306;",
    "CREATE LOGIN app WITH PASSWORD·=·N'«plum»';",
    "CREATE CREDENTIAL c WITH IDENTITY = 'app', SECRET·=·'«plum»';",
    "SELECT crypt(·'«plum»', gen_salt('bf'));",
];
const SPACES: [&str; 6] = [" ", "\t", "\n", "\r\n", " \n    ", "\n\n"];

fn prefixed(statement: &str, prefix: impl Fn(usize) -> String) -> String {
    let lines = statement.split('\n').enumerate();
    lines
        .map(|(index, line)| format!("{}{line}\n", prefix(index)))
        .collect()
}

/// Returns a statement as various logs have it.
fn logs(statement: &str) -> Vec<String> {
    let stderr = format!(
        "2027-01-05 10:00:00 UTC [7] STATEMENT:  {}",
        statement.replace('\n', "\n\t")
    );
    let records = |record: fn(&str) -> String| stderr.split('\n').map(record).collect();
    let escaped = stderr.replace('\t', "#011").replace('\r', "#015");
    vec![
        format!("{stderr}\n"),
        format!("{}\n", json!({ "message": statement, "pid": 7 })),
        format!("2027-01-05T10:00:00.000000Z\t    8 Query\t{statement}\n"),
        format!("# Query_time: 2.0\nSET timestamp=1799143200;\n{statement}\n"),
        format!("Jan  5 10:00:00 db postgres[7]: {}\n", escaped.replace('\n', "#012")),
        prefixed(&escaped, |index| {
            format!("Jan  5 10:00:00 db postgres[7]: [5-{}] ", index + 9)
        }),
        prefixed(&stderr, |index| format!("2027-01-05T10:00:00.{index}Z stderr F ")),
        prefixed(&stderr, |_| "db-1  | ".to_owned()),
        records(|line| format!("{}\n", json!({ "log": format!("{line}\n"), "stream": "stderr" }))),
        records(|line| format!("{}\n", json!({ "MESSAGE": line, "_PID": "7" }))),
    ]
}

/// Returns each log with its redacted form.
fn cases() -> Vec<(String, String)> {
    let mut all = Vec::new();
    for statement in STATEMENTS {
        for space in SPACES {
            let statement = statement.replace('·', space);
            all.extend(logs(&statement));
            all.extend((!statement.contains('"')).then(|| format!("7,LOG,00000,\"{statement}\",,,\"psql\",0\n")));
        }
    }
    let case = |marked: &str| {
        let parts = marked.split(['«', '»']).enumerate();
        let expected = parts.map(|(index, part)| if index % 2 == 1 { "[redacted]" } else { part });
        (marked.replace(['«', '»'], ""), expected.collect())
    };
    // Among the first nine lines, `db-1 | PASSWORD` would be the header of a table.
    let start = "\n".repeat(9);
    all.iter().map(|log| case(&format!("{start}{log}"))).collect()
}

fn write<'a>(chunks: impl IntoIterator<Item = &'a str>) -> String {
    let mut out = Vec::new();
    let mut writer = RedactingWriter::new(&mut out, Redactor::default());
    for chunk in chunks {
        writer.write_all(chunk.as_bytes()).unwrap();
        writer.flush().unwrap();
    }
    String::from_utf8(out).unwrap()
}

fn assert_redacts_all(redact: impl Fn(&str) -> String) {
    let results = cases().into_iter().map(|(log, expected)| (redact(&log), expected));
    let wrong = Vec::from_iter(results.filter(|(redacted, expected)| redacted != expected));
    assert!(wrong.is_empty(), "{} differ: {wrong:#?}", wrong.len());
}

#[test]
fn any_white_space_may_precede_a_literal() {
    assert_redacts_all(|log| write([log]));
}

#[test]
fn the_literal_may_arrive_in_a_later_write() {
    assert_redacts_all(|log| write(log.split_inclusive('\n')));
}

#[test]
fn the_literal_may_arrive_in_a_later_record() {
    assert_redacts_all(|log| {
        let mut statement = StatementLines::default();
        let redact = |line: &str| {
            let rest = replace_text(line, &statement.next_line(line.as_bytes()));
            write([&*rest, "\n"])
        };
        log.split_terminator('\n').map(redact).collect()
    });
}

#[test]
fn a_line_that_starts_with_the_literal_is_looked_up_in_its_context() {
    for line in ["\t'plum';", "\"plum\";", "  BY 'plum';"] {
        let keyword = if line.contains("BY") { "IDENTIFIED" } else { "PASSWORD" };
        let text = format!("ALTER USER app {keyword}\n{line}\n");
        assert!(may_be_fragment(line.as_bytes()), "{line}");
        let spans = Redactor::default().find_in_context(text.as_bytes(), None);
        assert_eq!(replace_text(&text, &spans), text.replace("plum", "[redacted]"));
    }
    for line in ["\tat Main.run", "\"a\",\"b\"", "  \"a\": 1,", "INFO 'a'", ""] {
        assert!(!may_be_fragment(line.as_bytes()), "{line}");
    }
}

#[test]
fn other_quotes_after_a_keyword_stay() {
    for text in [
        r#"{"log":"enter the password\n","stream":"stdout"}"#,
        r#"{"message":"wrong password\n"}"#,
        r"['wrong password\n', 'again']",
        "7,\"wrong password\n\",,,\"psql\",0\n",
        "Password:\n'dir' is not a command\n",
        "reset the password\n\"name\": \"ann\"\n",
        "SELECT password\n\tAS 'hash' FROM users;\n",
        "ALTER USER app PASSWORD NULL;\n'next'\n",
        "10:00:01 wrong password\n10:00:02 user 'ann' left\n",
    ] {
        assert_eq!(Redactor::default().text(text), text);
    }
}

#[test]
fn a_keyword_is_forgotten_after_some_lines() {
    let mut statement = StatementLines::default();
    statement.next_line(b"wrong password");
    assert!(statement.is_open());
    for _ in 0..8 {
        statement.next_line(b"ready");
    }
    assert!(!statement.is_open());
}

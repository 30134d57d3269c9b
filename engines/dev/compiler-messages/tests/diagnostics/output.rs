//! Output that needs no compiler, or that is not a compiler's at all.

use std::path::Path;

use crate::{describe, parse};

const FAILED: &str = "task - error: app#build failed: exit status 1";

#[test]
fn each_output_gives_its_rows() {
    let root = Path::new("/no/such/project");
    let cases: &[(&[u8], &[&str])] = &[
        (b"", &[FAILED]),
        (b"\xff\x00\x1b[\x1b]8;;\n\r\x1b", &[FAILED]),
        (b"2026-01-01 12:30:45: error: a log line\nnpm error code 1\n", &[FAILED]),
        (
            b"error: could not compile `app`\nwarning: 1 warning emitted\n",
            &[FAILED],
        ),
        (
            b"a.c:1:2: warning: odd [-Wodd]",
            &["cc app/a.c:1:2 warning[-Wodd]: odd", FAILED],
        ),
        (
            b"50%\r\x1b[K./a.c:7: error: bad [x]\r\n",
            &["cc app/a.c:7 error: bad [x]"],
        ),
        (b"a.c:0:99999999999: error: zero\n", &["cc app/a.c error: zero"]),
        (
            b"/usr/bin/ld: NOTE: deprecated\n",
            &["ld - warning: NOTE: deprecated", FAILED],
        ),
        (b"a.c:1:1: note: alone\n", &[FAILED]),
        (
            b"cc1: fatal error: a.c: No such file\n",
            &["cc - error: a.c: No such file"],
        ),
        (b"error TS18003: No inputs\n", &["tsc - error[TS18003]: No inputs"]),
        (
            b"ld.lld: error: undefined symbol: f\n>>> referenced by a.c\n",
            &["ld - error: undefined symbol: f"],
        ),
        (
            b"n.ipynb:cell 2:1:8: F401 [*] unused\n",
            &["ruff app/n.ipynb:cell 2:1:8 lint[F401]: unused", FAILED],
        ),
        (
            b"make[1]: Entering directory '/src/lib'\na.c:1:1: error: x\n\
              make[1]: Leaving directory '/src/lib'\na.c:1:1: error: y\n",
            &["cc /src/lib/a.c:1:1 error: x", "cc app/a.c:1:1 error: y"],
        ),
    ];
    for (output, expected) in cases {
        let rows = Vec::from_iter(parse(root, "app", output).iter().map(|found| describe(found, root)));
        assert_eq!(rows, *expected, "{}", String::from_utf8_lossy(output));
    }
}

#[test]
fn messages_and_notes_are_bounded() {
    let root = Path::new("/no/such/project");
    let output = format!(
        "a.c:1:1: error: {}\n{}",
        "é".repeat(9000),
        "a.c:2:1: note: n\n".repeat(500)
    );
    let found = &parse(root, "", output.as_bytes())[0];
    assert_eq!((found.message.chars().count(), found.notes.len()), (2001, 51));

    let output = String::from_iter((1..=100).map(|number| format!("line {number}\n\n")));
    let notes = &parse(root, "", output.as_bytes())[0].notes;
    assert_eq!((notes[0].as_str(), notes.len()), ("line 86", 15));
}

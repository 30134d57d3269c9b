//! The output of esbuild 0.28, ESLint 9, Go 1.26 and pytest 9 for small projects, shortened. `ROOT` is their directory.

use crate::{compilers::project, describe, parse};

fn rows(files: &[(&str, &str)], output: &str) -> Vec<String> {
    let root = project(&Vec::from_iter(
        files.iter().map(|(name, text)| (*name, text.as_bytes())),
    ));
    let output = output.replace("ROOT", root.path().to_str().unwrap());
    let findings = parse(root.path(), "", output.as_bytes());
    findings.iter().map(|found| describe(found, root.path())).collect()
}

#[test]
fn esbuild_counts_bytes_from_zero() {
    let output = r#"✘ [ERROR] Could not resolve "nope.ts"

▲ [WARNING] Duplicate key "k" in object literal [duplicate-object-key]

    src/f.ts:3:0:
      3 │ k:2};
        ╵ ^

  The original key "k" is here:

    src/f.ts:2:11:
      2 │ const a = {k:1,
        ╵            ^

✘ [ERROR] Unexpected ";"

    src/e.ts:1:29:
      1 │ const s = "😀é"; let a = (;
        ╵                          ^

Error: Build failed with 2 errors:
src/e.ts:1:29: ERROR: Unexpected ";"
src/g.ts:4:2: ERROR: Unterminated string literal
"#;
    assert_eq!(
        rows(&[("src/e.ts", "const s = \"😀é\"; let a = (;")], output),
        [
            r#"esbuild - error: Could not resolve "nope.ts""#,
            r#"esbuild src/f.ts:3:1 warning[duplicate-object-key]: Duplicate key "k" in object literal"#,
            r#"esbuild src/e.ts:1:26 error: Unexpected ";""#,
            "esbuild src/g.ts:4:3 error: Unterminated string literal",
        ]
    );
}

#[test]
fn eslint_rows_belong_to_the_path_above_them() {
    let output = "
ROOT/src/a b.js
  1:17  error    'x' is assigned a value but never used  no-unused-vars
  2:10  warning  'y' is not defined                      @scope/no-undef

ROOT/src/bad.js
  1:1  error  Parsing error: The keyword 'let' is reserved

./app/page.tsx
12:5  Warning: Do not use `<img>`.  @next/next/no-img-element
ROOT/u.js:3:4: Missing semicolon. [Error/semi]
";
    assert_eq!(
        rows(&[("src/a b.js", "const é = \"😀\", x = 1;")], output),
        [
            "eslint u.js:3:4 lint[semi]: Missing semicolon.",
            "eslint src/a b.js:1:16 lint[no-unused-vars]: 'x' is assigned a value but never used",
            "eslint src/a b.js:2:10 lint[@scope/no-undef]: 'y' is not defined",
            "eslint src/bad.js:1:1 error: Parsing error: The keyword 'let' is reserved",
            "eslint app/page.tsx:12:5 lint[@next/next/no-img-element]: Do not use `<img>`.",
        ]
    );
}

#[test]
fn go_names_files_of_the_failed_package() {
    let files = [
        ("bad/a.go", "\ts := \"é😀\"; x := undefinedY"),
        ("a_test.go", ""),
        ("pkg/sub/a_test.go", ""),
        ("pkg/sub/a.go", ""),
    ];
    let output = "# ex.com/m/bad
bad/a.go:1:22: undefined: undefinedY
--- FAIL: TestA (0.00s)
    a_test.go:3: info
    --- FAIL: TestA/x_y (0.00s)
        a_test.go:4: got 1
            want 2
--- FAIL: TestP (0.00s)
panic: runtime error: index out of range [3] with length 0

goroutine 21 [running]:
panic({0x574440?, 0x32318b05c0c0?})
\t/usr/lib/go/src/runtime/panic.go:860 +0x13a
ex.com/m/pkg/sub.Boom(...)
\tROOT/pkg/sub/a.go:2
ex.com/m/pkg/sub.TestP(0x32318b054908?)
\tROOT/pkg/sub/a_test.go:5 +0xa
FAIL\tex.com/m/pkg/sub\t0.046s
=== RUN   TestB
    a_test.go:7:
        \tError Trace:\tROOT/a_test.go:7
        \t            \t/usr/lib/go/src/testing/testing.go:9
        \tError:      \tNot equal:
=== RUN   TestOk
    a_test.go:9: fine
--- PASS: TestOk (0.00s)
--- FAIL: TestB (0.00s)
FAIL\tex.com/m\t0.046s
";
    assert_eq!(
        rows(&files, output),
        [
            "go bad/a.go:1:18 error: undefined: undefinedY",
            "go pkg/sub/a.go:2 error: panic: runtime error: index out of range [3] with length 0",
            "go pkg/sub/a_test.go:4 error: TestA/x_y: got 1",
            "go a_test.go:7 error: TestB: Not equal:",
        ]
    );
}

#[test]
fn pytest_failures_are_at_the_innermost_frame_of_the_project() {
    let files = [
        ("t/test_a.py", ""),
        ("t/test_syn.py", ""),
        (".venv/site-packages/lib.py", ""),
    ];
    let output = r#"=========== ERRORS ===========
___ ERROR collecting t/test_syn.py ___
.venv/site-packages/lib.py:528: in importtestmodule
    mod = import_path(
E     File "ROOT/t/test_syn.py", line 1
E       def f(:
E   SyntaxError: invalid syntax
=========== FAILURES ===========
___ test_eq ___

>       assert [1,2] == [1,3]
E       assert [1, 2] == [1, 3]
E
E         At index 1 diff: 2 != 3

t/test_a.py:5: AssertionError
_ TestK.test_lib[a - b] _
>       lib.loads("{")

t/test_a.py:12:
_ _ _ _ _ _ _ _ _ _ _ _
>       raise Invalid("brace")
E       lib.Invalid: brace

.venv/site-packages/lib.py:353: Invalid
----- Captured stdout call -----
t/test_a.py:99: printed
___ test_native ___
Traceback (most recent call last):
  File "ROOT/t/test_a.py", line 3, in helper
    raise ValueError("bad value")
ValueError: bad value
=========== short test summary info ===========
FAILED t/test_a.py::test_eq - assert [1, 2] == [1, 3]
"#;
    assert_eq!(
        rows(&files, output),
        [
            "pytest t/test_syn.py:1 error: ERROR collecting t/test_syn.py: SyntaxError: invalid syntax",
            "pytest t/test_a.py:5 error: test_eq: assert [1, 2] == [1, 3]",
            "pytest t/test_a.py:12 error: TestK.test_lib[a - b]: lib.Invalid: brace",
            "pytest t/test_a.py:3 error: test_native: ValueError: bad value",
        ]
    );
    let summary = "== short test summary info ==\nFAILED t/test_a.py::test_eq - assert 1 == 2\n";
    assert_eq!(
        rows(&files, summary),
        ["pytest t/test_a.py error: test_eq - assert 1 == 2"]
    );
    let line = format!("== FAILURES ==\nE   assert 1 == 2\nROOT/t/test_a.py:5: assert 1 == 2\n{summary}");
    assert_eq!(rows(&files, &line), ["pytest t/test_a.py:5 error: assert 1 == 2"]);
}

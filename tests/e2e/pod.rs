//! `qd pod run` and its pane. tests/real/pod/pod_run.py covers compiled programs, registries and signals.

use crate::harness::House;

/// Returns the fenced block of this language in the guide.
fn guide_block(language: &str) -> &'static str {
    let (_, rest) = include_str!("../../assets/guide/pods.md")
        .split_once(&format!("```{language}\n"))
        .unwrap();
    rest.split_once("```").unwrap().0
}

/// Creates the guide's files, and `bad.wat`, which writes bytes without a newline to standard error and exits with 7.
fn house() -> House {
    let house = House::new();
    house.file("app/hello.wat", guide_block("wat"));
    house.file("app/hello.yaml", guide_block("yaml"));
    house.file(
        "app/bad.wat",
        r#"(module
          (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
          (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
          (memory (export "memory") 1) (data (i32.const 0) "\08\00\00\00\03\00\00\00a\ff\00")
          (func (export "_start")
            (drop (call $write (i32.const 2) (i32.const 0) (i32.const 1) (i32.const 16))) (call $exit (i32.const 7))))"#,
    );
    house
}

fn variant(house: &House, name: &str, from: &str, to: &str) -> String {
    let text = guide_block("yaml")
        .replace(from, to)
        .replacen("name: hello", &format!("name: {name}"), 1);
    house.file(&format!("app/{name}.yaml"), &text).display().to_string()
}

#[test]
fn one_container_prints_its_exact_output() {
    let house = house();
    let output = house.run(&["pod", "run", "app/hello.yaml"]);
    assert_eq!(
        (output.status.code(), &output.stdout[..], &output.stderr[..]),
        (Some(0), &b"hello\n"[..], &b""[..])
    );
    let output = house.run(&["pod", "run", &variant(&house, "bad", "hello.wat", "bad.wat")]);
    assert_eq!(output.status.code(), Some(7));
    assert_eq!(
        output.stderr,
        b"a\xff\0\nqd: pod bad: Container main exited with code 7\n"
    );
}

#[test]
fn several_pods_are_prefixed_and_fail_separately() {
    let house = house();
    let output = house.run(&[
        "pod",
        "run",
        &variant(&house, "lost", "hello.wat", "lost.wasm"),
        "app/hello.yaml",
    ]);
    assert_eq!(
        (output.status.code(), &output.stdout[..]),
        (Some(1), &b"[hello] hello\n"[..])
    );
    assert!(String::from_utf8_lossy(&output.stderr).starts_with("qd: pod lost: ErrImagePull: cannot read "));
}

#[test]
fn json_has_the_output_and_the_final_status() {
    let text = house().ok(&["pod", "run", "--json", "app/hello.yaml"]);
    assert!(
        text.contains(r#""hello""#) && text.contains(r#""stream":"stdout""#),
        "{text}"
    );
    let last: serde_json::Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    assert_eq!(last["status"]["phase"], "Succeeded");
}

#[test]
fn nothing_starts_after_an_error_or_without_permission() {
    let house = house();
    for (field, expected) in [
        ("hostNetwrk: true", "did you mean `hostNetwork`?"),
        ("hostNetwork: true", "pass --allow-network"),
    ] {
        let file = variant(&house, "other", "restartPolicy: Never", field);
        let output = house.run(&["pod", "run", "app/hello.yaml", &file]);
        assert_eq!((output.status.code(), &output.stdout[..]), (Some(2), &b""[..]));
        assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
    }
    assert!(
        house
            .fails(&["pod", "run", "app/hello.wat"], 2)
            .contains("expected a Pod manifest")
    );
}

#[test]
fn a_reload_asks_before_it_can_lose_an_empty_dir() {
    let house = house();
    let volumes = "restartPolicy: Never\n  volumes: [{name: work, emptyDir: {}}]";
    let file = variant(&house, "keeper", "restartPolicy: Never", volumes);
    let term = house.term(&["--layout", "single"], 120, 24);
    term.wait_prompt();
    house.act(&format!("new-tab --kind pod --arg file={file}"));
    term.wait_text("Completed");
    term.send("R");
    term.wait_text("1 pod (keeper) will lose emptyDir data");
    term.send("y");
    term.wait_text("1 unchanged");
}

//! Reloads, and the status of a Worker.

use std::fs;

use qd_worker::State;
use qd_worker_model::HandlerError;

use crate::harness::{Dir, responding, until};

#[test]
fn every_input_is_watched() {
    let main = format!(
        "import {{ word }} from './lib/word.js';\n{}",
        responding("word + env.A")
    );
    let dir = Dir::new(&[
        ("wrangler.toml", "main = 'a.js'\nvars.A = '1'"),
        ("a.js", &main),
        ("lib/word.js", "export const word = 'a';"),
    ]);
    let client = dir.start("", None);
    assert_eq!(client.get("/"), "a1");
    dir.write("lib/word.js", "export const word = 'b';");
    client.wait_for("b1");
    dir.write("wrangler.toml", "main = 'a.js'\nvars.A = '2'");
    client.wait_for("b2");
    dir.write(".dev.vars", "A=3");
    client.wait_for("b3");
    fs::remove_file(dir.path(".dev.vars")).unwrap();
    client.wait_for("b2");
    dir.write("a.js.tmp", &responding("'renamed'"));
    fs::rename(dir.path("a.js.tmp"), dir.path("a.js")).unwrap();
    client.wait_for("renamed");
}

#[test]
fn a_broken_reload_keeps_the_old_code_and_names_the_line() {
    let dir = Dir::new(&[("a.js", &responding("'old'"))]);
    let client = dir.start("a.js", None);
    assert_eq!(client.get("/"), "old");
    for (text, expected) in [
        (Some("// one\n// two\nlet = = 1;"), "a.js:3:"),
        (Some("\nthrow new Error('early');"), "a.js:2:"),
        (Some("import './new.js';"), "new.js"),
        (Some("for (;;);"), "CPU"),
        (Some(""), "default"),
        (None, "No such file"),
    ] {
        text.map_or_else(
            || fs::remove_file(dir.path("a.js")).unwrap(),
            |text| dir.write("a.js", text),
        );
        until(expected, || {
            client
                .worker
                .status()
                .error
                .is_some_and(|error| error.to_string().contains(expected))
        });
        assert_eq!(
            (client.get("/").as_str(), client.worker.status().state),
            ("old", State::Stale)
        );
    }
    assert!(client.log().contains("reload failed; version 1 stays active: a.js:3:"));
    dir.write("a.js", &responding("'new'"));
    client.wait_for("new");
    let status = client.worker.status();
    assert_eq!(
        (status.state, status.version, status.reloads, status.error),
        (State::Running, 2, 1, None)
    );
}

#[test]
fn a_worker_that_never_loaded_starts_once_it_is_fixed() {
    let dir = Dir::new(&[]);
    let client = dir.start("app", None);
    assert_eq!(client.try_get("/"), Err(HandlerError::Unavailable));
    assert_eq!(client.worker.status().state, State::Failed);
    dir.write(
        "app/a.js",
        &format!("import word from './deep/word.js';\n{}", responding("word")),
    );
    dir.write("app/wrangler.json", r#"{"main": "a.js"}"#);
    until("the import", || client.log().contains("word.js"));
    dir.write("app/deep/word.js", "export default 'found';");
    client.wait_for("found");
}

#[test]
fn no_request_fails_during_reloads() {
    let dir = Dir::new(&[(
        "a.js",
        &responding("await new Promise(done => setTimeout(done, 20, '0'))"),
    )]);
    let client = dir.start("a.js", None);
    until("several reloads", || {
        client.worker.reload();
        assert_eq!(client.get("/"), "0");
        client.worker.status().reloads >= 5
    });
}

#[test]
fn failures_are_counted() {
    let script = "export default { fetch({ url }) { while (url.endsWith('/spin')); throw new Error('no'); } };";
    let dir = Dir::new(&[
        ("wrangler.toml", "main = 'a.js'\nlimits.cpu_ms = 300"),
        ("a.js", script),
    ]);
    let client = dir.start("", None);
    assert_eq!(client.try_get("/"), Err(HandlerError::Exception));
    assert_eq!(client.try_get("/spin"), Err(HandlerError::CpuLimit));
    assert!(client.log().contains("300"), "{}", client.log());
    let status = client.worker.status();
    assert_eq!(
        (status.requests, status.exceptions, status.overruns, status.reloads),
        (2, 1, 1, 0)
    );
}

/// Returns a number in the LEB128 encoding.
fn number(value: usize) -> Vec<u8> {
    match value {
        ..128 => vec![value as u8],
        _ => [vec![value as u8 | 128], number(value >> 7)].concat(),
    }
}

/// Returns a module whose function `f` returns 7. Compiling it takes time in proportion to the square of `size`.
fn module(size: usize) -> Vec<u8> {
    let section = |kind: u8, data: &[u8]| [&[kind], &*number(data.len()), data].concat();
    let mut body = [&[1], &*number(size), &[0x7f]].concat();
    for local in 1..=size {
        body.extend([&b"\x20\0\x04\x40\x20\0\x21"[..], &number(local), b"\x0b"].concat());
    }
    body.extend(b"\x41\x07");
    for local in 1..=size {
        body.extend([&b"\x20"[..], &number(local), b"\x6a"].concat());
    }
    body.push(0x0b);
    [
        b"\0asm\x01\0\0\0".to_vec(),
        section(1, b"\x01\x60\x01\x7f\x01\x7f"),
        section(3, b"\x01\0"),
        section(7, b"\x01\x01f\0\0"),
        section(10, &[&[1], &*number(body.len()), &*body].concat()),
    ]
    .concat()
}

fn is_compiling() -> bool {
    let has_children = |task: fs::DirEntry| fs::read(task.path().join("children")).is_ok_and(|pids| !pids.is_empty());
    fs::read_dir("/proc/self/task").unwrap().flatten().any(has_children)
}

#[test]
fn replacing_a_module_or_dropping_the_worker_stops_the_compiler() {
    if !qd_test_support::is_isolated() {
        return;
    }
    let call = "new WebAssembly.Instance(app, {}).exports.f(0)";
    let at_load = format!("const value = {call};\n{}", responding("value"));
    for script in [at_load, responding(call)] {
        let dir = Dir::new(&[("a.js", &format!("import app from './app.wasm';\n{script}"))]);
        let save = |size| {
            fs::write(dir.path("next"), module(size)).unwrap();
            fs::rename(dir.path("next"), dir.path("app.wasm")).unwrap();
        };
        save(20_000);
        let client = dir.start("a.js", None);
        until("the compiler", is_compiling);
        save(3);
        client.wait_for("7");
        until("the compiler's end", || !is_compiling());
        assert!(!client.log().contains("exceeded"), "{}", client.log());
        save(20_000);
        until("the second compiler", is_compiling);
        drop(client);
        until("the second compiler's end", || !is_compiling());
    }
}

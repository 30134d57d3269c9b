//! The caches, the limiter and preemption.
#![allow(clippy::unwrap_used, clippy::panic)]

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
    time::Duration,
};

use qd_wasm::{Error, Limiter, MemoryLimitError, Program};
use wasmtime::{Instance, Module, Store};

async fn load(dir: &Path, text: &str, cache: Option<&Path>) -> Result<Module, Error> {
    fs::write(dir.join("program.wat"), text).unwrap();
    match qd_wasm::load(dir.join("program.wat"), cache.map(Path::to_owned)).await? {
        Program::Module(module) => Ok(module),
        Program::Component(_) => panic!("expected a module"),
    }
}

async fn call(module: &Module) -> wasmtime::Result<i32> {
    let mut store = Store::new(qd_wasm::engine()?, Limiter::new(1 << 20));
    store.limiter(|limiter| limiter);
    store.epoch_deadline_async_yield_and_update(1);
    let instance = Instance::new_async(&mut store, module, &[]).await?;
    qd_wasm::preemptible(instance.get_typed_func(&mut store, "f")?.call_async(&mut store, ())).await
}

fn returning(body: &str) -> String {
    format!(r#"(module (memory 1) (table 0 10 funcref) (func (export "f") (result i32) {body}))"#)
}

#[tokio::test]
async fn a_changed_file_is_compiled_again_and_equal_content_is_shared() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    for value in [1, 2] {
        let module = load(dir.path(), &returning(&format!("i32.const {value}")), None)
            .await
            .unwrap();
        assert_eq!(call(&module).await.unwrap(), value);
    }
    let text = returning("i32.const 3");
    let (first, second) = tokio::join!(load(dir.path(), &text, None), load(other.path(), &text, None));
    assert!(Module::same(&first.unwrap(), &second.unwrap()));
    assert!(matches!(load(dir.path(), "\x7fELF", None).await, Err(Error::NotWasm)));
    assert!(matches!(
        load(dir.path(), "\0asm\x01\0\0\0\x01", None).await,
        Err(Error::Invalid(_))
    ));
}

/// Reloads the program in a new process, whose memory cache is empty.
#[tokio::test]
async fn a_damaged_or_exposed_entry_is_compiled_again() {
    const NAME: &str = "a_damaged_or_exposed_entry_is_compiled_again";
    if let Some(dir) = std::env::var_os(NAME) {
        let dir = Path::new(&dir);
        let module = load(dir, &returning("i32.const 42"), Some(&dir.join("cache")))
            .await
            .unwrap();
        return assert_eq!(call(&module).await.unwrap(), 42);
    }
    let dir = tempfile::tempdir().unwrap();
    let cache = dir.path().join("cache");
    fs::create_dir(&cache).unwrap();
    fs::set_permissions(&cache, fs::Permissions::from_mode(0o700)).unwrap();
    let old = fs::File::create(cache.join("old.cwasm")).unwrap();
    old.set_len(1 << 30).unwrap();
    old.set_modified(std::time::UNIX_EPOCH).unwrap();
    let reload = || {
        let output = std::process::Command::new(std::env::current_exe().unwrap())
            .arg(NAME)
            .env(NAME, dir.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let entries = Vec::from_iter(fs::read_dir(&cache).unwrap().map(|entry| entry.unwrap().path()));
        assert_eq!(entries.len(), 1, "the old entry is evicted");
        (entries[0].clone(), entries[0].metadata().unwrap().ino())
    };
    let (entry, inode) = reload();
    assert_eq!(reload().1, inode, "an intact entry is used");
    let intact = fs::read(&entry).unwrap();
    let mut flipped = intact.clone();
    flipped[4100] ^= 1;
    for damaged in [&flipped[..], &intact[..100], &[]] {
        fs::write(&entry, damaged).unwrap();
        reload();
        assert!(fs::read(&entry).unwrap() == intact);
    }
    fs::set_permissions(&entry, fs::Permissions::from_mode(0o666)).unwrap();
    reload();
    assert_eq!(entry.metadata().unwrap().mode() & 0o777, 0o600);
}

#[tokio::test]
async fn the_limit_traps_and_a_programs_own_maximum_does_not() {
    let dir = tempfile::tempdir().unwrap();
    let run = async |body| call(&load(dir.path(), &returning(body), None).await.unwrap()).await;
    assert_eq!(run("(memory.grow (i32.const 15))").await.unwrap(), 1);
    assert_eq!(
        run("(table.grow (ref.null func) (i32.const 1000000))").await.unwrap(),
        -1
    );
    let error = run("(drop (table.grow (ref.null func) (i32.const 1))) (memory.grow (i32.const 15))")
        .await
        .unwrap_err();
    assert_eq!(
        error.downcast_ref(),
        Some(&MemoryLimitError {
            limit: 1 << 20,
            requested: (1 << 20) + 8
        })
    );
}

#[tokio::test]
async fn programs_that_need_a_garbage_collector_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    for text in [
        "(module (type (array i8)))",
        "(module (tag))",
        "(module (table 1 externref))",
    ] {
        let result = load(dir.path(), text, None).await;
        assert!(matches!(result, Err(Error::Invalid(_))), "{text}");
    }
}

#[tokio::test]
async fn an_endless_loop_yields() {
    let dir = tempfile::tempdir().unwrap();
    let module = load(dir.path(), &returning("(loop (br 0)) i32.const 0"), None)
        .await
        .unwrap();
    assert!(
        tokio::time::timeout(Duration::from_millis(50), call(&module))
            .await
            .is_err()
    );
}

/// Returns a valid function whose compilation needs time and memory in proportion to the square of its size.
fn expensive_module() -> String {
    let locals = 1..=20_000;
    let assign = |local| format!("local.get 0 if local.get 0 local.set {local} end ");
    let assignments: String = locals.clone().map(assign).collect();
    let sum = Vec::from_iter(locals.clone().map(|local| format!("local.get {local} i32.add"))).join(" ");
    let types = " i32".repeat(locals.count());
    format!("(module (func (param i32) (result i32) (local{types}) {assignments} i32.const 0 {sum}))")
}

/// Runs a test again in a new process with these variables. Returns true in that process.
fn is_rerun(name: &str, variables: &[(&str, &str)]) -> bool {
    if std::env::var_os(name).is_some() {
        return true;
    }
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    let output = command
        .arg(name)
        .env(name, "1")
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains(" 1 passed"),
        "{output:?}"
    );
    false
}

#[tokio::test]
async fn compiling_fails_at_the_memory_limit() {
    if is_rerun("compiling_fails_at_the_memory_limit", &[("QD_WASM_COMPILE_MIB", "128")]) {
        let dir = tempfile::tempdir().unwrap();
        let error = load(dir.path(), &expensive_module(), None).await.unwrap_err();
        assert!(matches!(error, Error::CompileMemory(128)), "{error}");
        let module = load(dir.path(), &returning("i32.const 7"), None).await.unwrap();
        assert_eq!(call(&module).await.unwrap(), 7);
    }
}

#[tokio::test]
async fn compiling_fails_at_the_time_limit() {
    if is_rerun("compiling_fails_at_the_time_limit", &[("QD_WASM_COMPILE_SECONDS", "1")]) {
        let dir = tempfile::tempdir().unwrap();
        let error = load(dir.path(), &expensive_module(), None).await.unwrap_err();
        assert!(matches!(error, Error::CompileTimeout(1)), "{error}");
    }
}

/// Waits until this process has a child, or has none.
async fn wait_for_child(is_expected: bool) {
    let has_children = |task: fs::DirEntry| fs::read(task.path().join("children")).is_ok_and(|pids| !pids.is_empty());
    while fs::read_dir("/proc/self/task").unwrap().flatten().any(has_children) != is_expected {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn the_compiler_ends_when_no_load_waits_for_it() {
    // The compiler does not reach this limit before the timeout.
    if is_rerun(
        "the_compiler_ends_when_no_load_waits_for_it",
        &[("QD_WASM_COMPILE_MIB", "4096")],
    ) {
        let (dir, text) = (tempfile::tempdir().unwrap(), expensive_module());
        tokio::select! {
            result = load(dir.path(), &text, None) => panic!("{result:?}"),
            () = wait_for_child(true) => {}
        }
        tokio::time::timeout(Duration::from_secs(10), wait_for_child(false))
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn compiling_works_after_the_executable_was_removed() {
    const NAME: &str = "compiling_works_after_the_executable_was_removed";
    if let Some(path) = std::env::var_os(NAME) {
        fs::remove_file(path).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let module = load(dir.path(), &returning("i32.const 8"), None).await.unwrap();
        return assert_eq!(call(&module).await.unwrap(), 8);
    }
    let own = std::env::current_exe().unwrap();
    let link = own.with_extension(std::process::id().to_string());
    fs::hard_link(own, &link).unwrap();
    let output = std::process::Command::new(&link)
        .arg(NAME)
        .env(NAME, &link)
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains(" 1 passed"),
        "{output:?}"
    );
}

/// The entry point of the process that compiles WebAssembly for the other tests.
#[test]
fn serve_wasm_compiler() {
    qd_wasm::serve_if_compiler();
}

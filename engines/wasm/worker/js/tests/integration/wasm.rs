//! The `WebAssembly` API and its limits. `tests/real/worker/worker_wasm.py` compares the details with workerd.

use std::time::Duration;

use qd_worker_js::WorkerConfig;
use qd_worker_model::HandlerError;

use crate::harness::{TestWorker, get, script};

const PROGRAM: &str = r#"(module
    (import "js" "callback" (func $callback (param externref) (result externref)))
    (memory (export "memory") 16)
    (func (export "swap") (param i64 f64) (result f64 i64) (local.get 1) (local.get 0))
    (func (export "call") (param externref) (result externref) (call $callback (local.get 0)))
    (func (export "load") (param i32) (result i32) (i32.load8_u (local.get 0)))
    (func (export "grow") (result i32) (memory.grow (i32.const 1)))
    (func (export "spin") (loop (loop (br 0))))
    (func $tail (export "tail") (return_call $tail))
    (func (export "fill") (loop (drop (memory.grow (i32.const 16))) (br 0))))"#;

/// Returns a Worker in which `create(callback)` returns the exports of a new instance of [`PROGRAM`].
fn source(body: &str) -> String {
    let bytes = wat::parse_str(PROGRAM).unwrap();
    format!(
        "const bytes = new Uint8Array({bytes:?}), module = new WebAssembly.Module(bytes);
         const create = (callback = (value) => value) => new WebAssembly.Instance(module, {{ js: {{ callback }} }}).exports;
         {}",
        script(body)
    )
}

fn set_short_cpu_limit(config: &mut WorkerConfig) {
    config.limits.cpu = Duration::from_millis(300);
}

fn with_small_memory(body: &str) -> TestWorker {
    TestWorker::with(&source(body), |config| config.limits.memory = 32 << 20).unwrap()
}

#[test]
fn values_and_exceptions_pass_in_both_directions() {
    for (body, expected) in [
        (
            "return create().swap(2n ** 63n, '1.5').join()",
            r#""1.5,-9223372036854775808""#,
        ),
        (
            "const e = create((n) => n ? e.call(n - 1) + n : 0); return e.call(4)",
            "10",
        ),
        ("create(() => { throw new URIError('own') }).call()", "URIError: own"),
        ("create().load(-1)", "RuntimeError: memory access out of bounds"),
        (
            "create(1)",
            "LinkError: invalid import `js.callback`: expected a function",
        ),
    ] {
        assert_eq!(TestWorker::new(&source(body)).text("/"), expected, "{body}");
    }
}

#[test]
fn a_buffer_is_live_until_its_memory_grows() {
    let body = "const { memory, load, grow } = create(), bytes = new Uint8Array(memory.buffer); bytes[3] = 9;
                return [load(3), grow(), bytes.length, new Uint8Array(memory.buffer)[3], memory.buffer.byteLength]";
    assert_eq!(TestWorker::new(&source(body)).text("/"), "[9,16,0,9,1114112]");
}

#[test]
fn only_top_level_code_compiles_from_bytes_and_only_from_its_date() {
    let text = TestWorker::new(&source("await WebAssembly.compile(bytes)")).text("/");
    assert!(
        text.starts_with("CompileError: Wasm code generation disallowed"),
        "{text}"
    );
    let set_date = |config: &mut WorkerConfig| config.compatibility_date = Some("2025-05-31".into());
    let error = TestWorker::with(&source(""), set_date).err().unwrap();
    assert!(error.message.contains("Wasm code generation disallowed"), "{error}");
}

#[test]
fn an_endless_loop_stops_at_the_cpu_limit_and_cannot_be_caught() {
    for name in ["spin", "tail"] {
        let endless = format!("for (;;) try {{ create(() => create().{name}()).call() }} catch {{}}");
        let body = format!("if (request.url.endsWith('/spin')) {endless} return 1");
        let worker = TestWorker::with(&source(&body), set_short_cpu_limit).unwrap();
        assert_eq!(worker.send(get("/spin")).err(), Some(HandlerError::CpuLimit));
        // The message for an abandoned thread has no stack.
        worker.wait_for_log("worker.js:");
        assert_eq!(worker.text("/"), "1");
    }
}

#[test]
fn an_endless_start_function_fails_the_load() {
    let bytes = wat::parse_str("(module (func $start (loop (br 0))) (start $start))").unwrap();
    let source = format!("new WebAssembly.Instance(new WebAssembly.Module(new Uint8Array({bytes:?})))");
    let error = TestWorker::with(&source, set_short_cpu_limit).err().unwrap();
    assert!(error.message.contains("300 ms while loading"), "{error}");
    assert!(error.location.is_some(), "{error}");
}

/// Returns the result of `body`, in which `module` is compiled from `text`.
fn with_module(text: &str, body: &str) -> String {
    let bytes = wat::parse_str(text).unwrap();
    let module = format!("const module = new WebAssembly.Module(new Uint8Array({bytes:?}));");
    TestWorker::new(&(module + &script(body))).text("/")
}

#[test]
fn functions_of_a_failed_instance_cannot_run() {
    let text = r#"(module (import "js" "table" (table 1 funcref)) (memory 0)
        (func $one (result i32) (i32.const 1)) (elem (i32.const 0) $one) (data (i32.const 0) "x"))"#;
    let body = "const table = new WebAssembly.Table({ element: 'anyfunc', initial: 1 });
                try { new WebAssembly.Instance(module, { js: { table } }) } catch {}
                return table.get(0)()";
    assert_eq!(with_module(text, body), "RuntimeError: unreachable");
}

#[test]
fn modules_that_would_defeat_polling_are_refused() {
    let loops = format!("(module (func {}))", "loop end ".repeat(1 << 16));
    for (text, expected) in [
        (r#"(module (func (export "qd:start")))"#, "`qd:start` is reserved"),
        (loops.as_str(), "65536 or more loops"),
    ] {
        let error = with_module(text, "new WebAssembly.Instance(module)");
        assert!(error.starts_with("CompileError") && error.contains(expected), "{error}");
    }
}

#[test]
fn reexported_items_keep_their_objects() {
    let text = r#"(module (import "js" "table" (table 1 funcref)) (import "js" "global" (global i32))
        (export "table" (table 0)) (export "global" (global 0))
        (global (export "first") (export "second") i32 (i32.const 2)))"#;
    let body = "const table = new WebAssembly.Table({ element: 'anyfunc', initial: 1 });
                const global = new WebAssembly.Global({ value: 'i32' }, 1);
                const e = new WebAssembly.Instance(module, { js: { table, global } }).exports;
                return [e.table === table, e.global === global, e.first === e.second, e.first.value]";
    assert_eq!(with_module(text, body), "[true,true,true,2]");
}

#[test]
fn memories_and_tables_count_towards_the_memory_limit() {
    for statement in [
        "create().fill()",
        "for (const kept = []; ; ) kept.push(new WebAssembly.Memory({ initial: 0 }))",
        "new WebAssembly.Table({ element: 'anyfunc', initial: 9e6 })",
    ] {
        let worker = with_small_memory(&format!("if (request.url.endsWith('/fill')) {statement}; return 1"));
        assert_eq!(
            worker.send(get("/fill")).err(),
            Some(HandlerError::MemoryLimit),
            "{statement}"
        );
        assert_eq!(worker.text("/"), "1");
    }
}

#[test]
fn unused_instances_and_references_are_freed() {
    let body = "const { buffer } = create().memory, kept = create();
                for (let i = 0; i < 100; i++) { create(); kept.call(new ArrayBuffer(1 << 20)); }
                return new Uint8Array(buffer).fill(1).at(-1)";
    assert_eq!(with_small_memory(body).text("/"), "1");
}

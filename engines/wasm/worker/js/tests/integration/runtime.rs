//! Loading, the event loop, the console and the limits.

use std::{fs, path::Path, sync::Arc, time::Duration};

use qd_worker_js::{Binding, LoadError, LoadedWorker, WorkerConfig, load};
use qd_worker_model::{HandlerError, LogKind, LogLevel};

use crate::harness::{TestWorker, eval, get, read, script, wait};

fn load_files(directory: &Path, files: &[(&str, &str)]) -> Result<LoadedWorker, LoadError> {
    for (name, text) in files {
        fs::create_dir_all(directory.join(name).parent().unwrap()).unwrap();
        fs::write(directory.join(name), text).unwrap();
    }
    load(WorkerConfig::new(directory.join(files[0].0), Arc::new(|_| {})), |_| {
        false
    })
}

/// Returns a Worker that runs `body` for `/bad`, and otherwise counts the requests of its isolate.
fn limited(body: &str, cpu: Duration) -> TestWorker {
    let source = format!(
        "let count = 0; export default {{ async fetch(request, env, ctx) {{
           if (request.url.endsWith('/bad')) {{ {body} }}
           return new Response(`${{++count}}`); }} }}"
    );
    TestWorker::with(&source, |config| {
        (config.limits.cpu, config.limits.memory) = (cpu, 16 << 20)
    })
    .unwrap()
}

fn assert_overrun(body: &str, cpu: Duration, expected: HandlerError) {
    let worker = limited(body, cpu);
    assert_eq!(worker.text("/"), "1");
    assert_eq!(
        worker.send(get("/bad")).err(),
        Some(expected),
        "{body}: {:?}",
        worker.messages()
    );
    assert_eq!(worker.text("/"), "1", "{body}: the isolate is new");
    assert!(
        worker
            .logs
            .lock()
            .unwrap()
            .iter()
            .any(|entry| entry.kind == LogKind::Limit)
    );
}

#[test]
fn modules_are_imported_and_a_restart_keeps_them() {
    let directory = tempfile::tempdir().unwrap();
    let main = "import { twice } from './lib/math'; import data from '../data.json' with { type: 'json' };
        import page from './page.html'; import blob from './x.bin';
        export default { async fetch(request) {
          if (request.url.endsWith('/bad')) new ArrayBuffer(2 ** 30);
          const outside = await import('../secret.txt').catch((error) => error.message);
          return Response.json([twice(data.n), page, blob.byteLength, outside]); } }";
    let files = [
        ("src/main.js", main),
        ("src/lib/math.js", "export const twice = (n) => 2 * n"),
        ("src/page.html", "<p>`\"${x}\n"),
        ("src/x.bin", "abc"),
        ("data.json", "{\"n\": 21}"),
        ("secret.txt", "secret"),
    ];
    let loaded = load_files(directory.path(), &files).unwrap();
    assert!(loaded.files.contains(&directory.path().join("src/lib/math.js")));
    let worker = TestWorker {
        handler: loaded.handler,
        ..TestWorker::new(&script(""))
    };
    let expected = r#"[42,"<p>`\"${x}\n",3,"cannot import `../secret.txt`: a request cannot import files outside"#;
    assert!(worker.text("/").starts_with(expected), "{}", worker.text("/"));
    fs::write(directory.path().join("src/lib/math.js"), "broken(").unwrap();
    assert_eq!(worker.send(get("/bad")).err(), Some(HandlerError::MemoryLimit));
    assert!(worker.text("/").starts_with(expected));
}

#[test]
fn load_errors_name_the_place() {
    for (library, position, message) in [
        ("let a = 1;\nlet b = ;", "lib.js:2:", "SyntaxError"),
        ("\n\n  null.x;", "lib.js:3:", "TypeError"),
        ("\nimport fs from 'node:fs';", "lib.js:2:16: ", "need `nodejs_compat`"),
        (
            "import 'cloudflare:email';",
            "lib.js:1:8: ",
            "`cloudflare:email`: the module is unsupported",
        ),
        ("import 'hono';", "lib.js:1:8: ", "esbuild"),
        ("import './missing.js';", "lib.js:1:8: ", "not found"),
        ("import './bad.json';", "lib.js:1:8: ", "line 2"),
        ("\nsetTimeout(() => {})", "lib.js:2:", "global scope"),
        ("\nnew EventSource()", "lib.js:2:", "EventSource is unsupported"),
        ("await new Promise(() => {})", "", "top-level await can never finish"),
        ("for (;;);", "", "CPU limit of 1000 ms while loading"),
        (
            "try { new ArrayBuffer(2 ** 30) } catch {}",
            "",
            "memory limit of 128 MiB while loading",
        ),
        ("", "", "no fetch handler"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let files = [
            ("main.js", "import './lib.js'"),
            ("lib.js", library),
            ("bad.json", "{\n]"),
        ];
        let error = load_files(directory.path(), &files).err().unwrap();
        assert!(
            error.to_string().contains(position) && error.message.contains(message),
            "{library}: {error}"
        );
        assert!(error.files.contains(&directory.path().join("lib.js")));
    }
}

#[test]
fn queue_consumer_loads_without_a_fetch_handler() {
    let worker = TestWorker::new("export default { queue() {} }");
    assert_eq!(worker.send(get("/")).err(), Some(HandlerError::Exception));
    worker.wait_for_log("no fetch handler");
}

#[test]
fn error_stack_accepts_any_value_and_is_not_enumerable() {
    let result = eval(
        "return [undefined, null, 7, 'text'].map((value) => {
           const error = Object.assign(new Error('boom'), { stack: value });
           return [error.stack === value, Object.keys(error).length];
         })",
    );
    assert_eq!(result, "[[true,0],[true,0],[true,0],[true,0]]");
}

#[test]
fn failures_give_an_exception_and_keep_the_isolate() {
    for (body, message) in [
        (
            "throw new RangeError('boom')",
            "Uncaught RangeError: boom\n    at fetch (worker.js:2:",
        ),
        ("throw { code: 7 }", "Uncaught { code: 7 }"),
        ("return 'text'", "did not resolve to 'Response'"),
        ("await new Promise(() => {})", "never generate a response"),
        (
            "await (globalThis.never = new Promise(() => {}))",
            "never generate a response",
        ),
        (
            "await scheduler.wait(1); await new Promise(() => {})",
            "never generate a response",
        ),
        (
            "setInterval(() => {}, 1e5); await new Promise(() => {})",
            "never generate a response",
        ),
        ("const f = () => [1].map(f); f()", "RangeError"),
        ("JSON.parse('['.repeat(1e6))", "RangeError"),
        ("new EventSource()", "EventSource is unsupported"),
    ] {
        let mut source = "let count = 0; export default { async fetch(request) {\n".to_owned();
        source += &format!("if (++count == 1) {{ {body} }} return new Response(`${{count}}`) }} }}");
        let worker = TestWorker::new(&source);
        assert_eq!(worker.send(get("/")).err(), Some(HandlerError::Exception), "{body}");
        worker.wait_for_log(message);
        assert_eq!(worker.text("/"), "2");
    }
}

#[test]
fn a_busy_isolate_tells_a_dead_promise_from_a_shared_one() {
    let worker = TestWorker::new(
        "let shared; export default { async fetch(request) {
          if (request.url.endsWith('/slow')) await scheduler.wait(1e6);
          if (request.url.endsWith('/dead')) await new Promise(() => {});
          const text = await (shared ??= scheduler.wait(50).then(() => 'shared'));
          await scheduler.wait(Math.random() * 20);
          return new Response(text); } }",
    );
    let _slow = worker.start(get("/slow"));
    assert_eq!(worker.send(get("/dead")).err(), Some(HandlerError::Exception));
    for response in wait(futures::future::join_all((0..10).map(|_| worker.start(get("/"))))) {
        assert_eq!(read(response.unwrap().body).unwrap(), b"shared");
    }
}

#[test]
fn cpu_overruns_restart_the_isolate() {
    for body in [
        "for (;;);",
        "for (;;) try { for (;;); } catch {} finally { continue }",
        "for (;;) await 0",
        "const f = () => { Promise.resolve().then(f) }; f(); await new Promise(() => {})",
        "/(a+)+$/.test('a'.repeat(50) + 'b')",
        "for (;;) { await scheduler.wait(0); for (let i = 0; i < 1e5; i++); }",
        "for (;;) 'x'.repeat(4e6).toUpperCase()",
        // Each of these would run for minutes before QuickJS checked the limit by itself.
        "for (const text = 'a'.repeat(2e5), part = 'a'.repeat(200) + 'b';;) text.indexOf(part)",
        "for (const list = new Float64Array(5e5).map((_, i) => i % 977);;) list.sort().reverse()",
        "for (const big = 7n ** 80000n;;) big * big",
    ] {
        assert_overrun(body, Duration::from_millis(200), HandlerError::CpuLimit);
    }
}

#[test]
fn memory_overruns_restart_the_isolate() {
    for body in [
        "for (const list = [];;) list.push(new Array(1e4).fill(0))",
        "for (let node = null;;) node = { node }",
        "for (const list = [];;) try { list.push(new Uint8Array(1e5)) } catch {}",
        "try { new ArrayBuffer(1e9) } catch {}",
        "JSON.parse(`[${'{},'.repeat(1e6)}0]`)",
        "for (;;) setTimeout(Object, 1e6)",
        "const f = () => { queueMicrotask(f); Promise.resolve().then(f) }; f(); await new Promise(() => {})",
    ] {
        assert_overrun(body, Duration::from_secs(20), HandlerError::MemoryLimit);
    }
}

#[test]
fn an_isolate_restarts_after_it_has_reserved_room_for_requests() {
    let worker = limited("new ArrayBuffer(1e9)", Duration::from_secs(20));
    for _ in 0..3 {
        for count in 1..300 {
            assert_eq!(worker.text("/"), count.to_string());
        }
        assert_eq!(worker.send(get("/bad")).err(), Some(HandlerError::MemoryLimit));
    }
}

#[test]
fn cycles_are_collected_before_the_limit() {
    let body =
        "globalThis.live ??= new ArrayBuffer(11e6); const cycle = { data: new ArrayBuffer(1e5) }; cycle.self = cycle";
    let worker = limited(body, Duration::from_secs(20));
    for count in 1..200 {
        assert_eq!(worker.text("/bad"), count.to_string());
    }
}

#[test]
fn responses_count_until_the_host_drops_them() {
    let worker = limited("return new Response('x'.repeat(3e6))", Duration::from_secs(20));
    for _ in 0..10 {
        worker.send(get("/bad")).unwrap();
    }
    let kept: Vec<_> = (0..6).map(|_| worker.send(get("/bad"))).collect();
    assert!(
        kept.iter()
            .any(|result| matches!(result, Err(HandlerError::MemoryLimit)))
    );
}

#[test]
fn requests_around_an_overrun_succeed() {
    let worker = limited("for (;;);", Duration::from_millis(200));
    let requests = ["/", "/bad", "/", "/"].map(|path| worker.start(get(path)));
    let results = wait(futures::future::join_all(requests))
        .into_iter()
        .map(|result| result.map(|r| read(r.body).unwrap()));
    assert_eq!(
        results.collect::<Vec<_>>(),
        [
            Ok("1".into()),
            Err(HandlerError::CpuLimit),
            Ok("1".into()),
            Ok("2".into())
        ]
    );
}

#[test]
fn waiting_is_not_cpu_time() {
    assert_eq!(
        limited("await scheduler.wait(400)", Duration::from_millis(200)).text("/bad"),
        "1"
    );
}

#[test]
fn timers_and_microtasks_run_in_order() {
    let body = "const seen = [];
        clearTimeout(setTimeout(() => seen.push('cleared')));
        setTimeout((a, b) => seen.push(a + b), 0, 'time', 'out');
        queueMicrotask(() => seen.push('micro'));
        const start = performance.now();
        await new Promise((done) => { const id = setInterval(() => seen.push('tick') == 4 && done(clearInterval(id)), 5) });
        await scheduler.wait(20);
        return [seen, performance.now() - start >= 30, navigator.userAgent, typeof EventSource]";
    assert_eq!(
        eval(body),
        r#"[["micro","timeout","tick","tick"],true,"Cloudflare-Workers","undefined"]"#
    );
}

#[test]
fn background_work_outlives_the_response_and_the_handler() {
    let TestWorker { handler, network, logs } = TestWorker::new(&script(
        "ctx.waitUntil(scheduler.wait(50).then(() => { throw new Error('late') })); setInterval(() => {}, 1e5)",
    ));
    wait(handler.fetch(get("/"), network.clone())).unwrap();
    let worker = TestWorker {
        logs,
        ..TestWorker::new(&script(""))
    };
    drop(handler);
    worker.wait_for_log("Uncaught Error: late");
    wait(async {
        while Arc::strong_count(&worker.logs) > 1 || Arc::strong_count(&network) > 1 {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    });
}

#[test]
fn a_disconnect_aborts_the_signal() {
    let worker = TestWorker::new(&script(
        "request.signal.onabort = () => console.log('aborted'); console.log('started'); await scheduler.wait(1e6)",
    ));
    let mut response = worker.start(get("/"));
    wait(async { drop(tokio::time::timeout(Duration::from_millis(20), &mut response).await) });
    worker.wait_for_log("started");
    drop(response);
    worker.wait_for_log("aborted");
}

#[test]
fn the_service_worker_syntax_works() {
    let worker =
        TestWorker::new("addEventListener('fetch', (event) => event.respondWith(new Response(event.request.url)))");
    assert_eq!(worker.text("/a"), "http://worker.test/a");
}

#[test]
fn bindings_are_globals_from_the_start_only_in_a_service_worker() {
    for (handler, expected) in [
        (
            "addEventListener('fetch', (event) => event.respondWith(fetch()))",
            "string",
        ),
        (
            "new EventTarget().addEventListener('x', null); export default { fetch }",
            "undefined",
        ),
    ] {
        let source = format!("const early = typeof NAME, fetch = () => new Response(early); {handler}");
        let worker = TestWorker::with(&source, |config| {
            config.bindings.push(("NAME".into(), Binding::Text("x".into())))
        });
        assert_eq!(worker.unwrap().text("/"), expected);
    }
}

#[test]
fn locale_methods_follow_en_us_and_refuse_the_rest() {
    let body = "return [new Date(2024, 0, 5, 0, 4).toLocaleString(), (-1234.5678).toLocaleString(),
        ['Z', 'é', 'f', 'a'].sort((a, b) => a.localeCompare(b)).join('')]";
    assert_eq!(eval(body), r#"["1/5/2024, 12:04:00 AM","-1,234.568","aéfZ"]"#);
    for body in [
        "(1).toLocaleString('de-DE')",
        "(1).toLocaleString('en', { style: 'unit', unit: 'mile' })",
        "new Date().toLocaleTimeString([], { timeZone: 'Asia/Tokyo', timeZoneName: 'long' })",
        "'a'.localeCompare('b', 'sv')",
    ] {
        assert!(eval(body).ends_with("is unsupported in this runtime"), "{body}");
    }
}

#[test]
fn a_header_value_with_many_spaces_stays_within_the_cpu_limit() {
    let body = "return new Headers({ a: ` a${' '.repeat(1e6)}b\\t` }).get('a').length";
    assert_eq!(eval(body), "1000002");
}

#[test]
fn the_console_formats_values_and_reports_rejections() {
    let worker = TestWorker::new(&script(
        "const cycle = { 'a-b': [1, 'x', 2n], map: new Map([[1, null]]) }; cycle.self = cycle;
         console.warn('%s is %d%%', 'load', 7, cycle);
         console.log(request.headers, new Uint8Array(2), new (class Point { x = -0 }), {}, undefined);
         console.log(new Proxy({}, { get() { throw 1 } }));
         console.log(Object.assign(new AggregateError([7], 'all'), { stack: '' }));
         Promise.reject(new Error('handled')).catch(() => {});
         Promise.reject('lost');",
    ));
    worker.text("/");
    worker.wait_for_log("lost");
    let expected = [
        "load is 7% { 'a-b': [ 1, 'x', 2n ], map: Map(1) { 1 => null }, self: [Circular] }",
        "Headers(1) { 'host' => 'worker.test' } Uint8Array(2) [ 0, 0 ] Point { x: -0 } {} undefined",
        "[object that cannot be displayed]",
        "AggregateError: all { errors: [ 7 ] }",
        "Uncaught (in promise) lost",
    ];
    assert_eq!(worker.messages(), expected);
    assert_eq!(worker.logs.lock().unwrap()[0].level, LogLevel::Warn);
}

#[test]
fn the_console_is_bounded_and_counts_losses() {
    let worker = TestWorker::new(&script(
        "console.log('é'.repeat(1e5)); for (let i = 0; i < 2e4; i++) console.log('line'); await scheduler.wait(1100); console.log('end')",
    ));
    worker.text("/");
    let messages = worker.messages();
    assert!(messages[0].ends_with("é… (183616 more bytes)"));
    let dropped = messages
        .iter()
        .filter_map(|message| message.split_once(" messages dropped"));
    let dropped: usize = dropped.map(|(count, _)| count.parse::<usize>().unwrap()).sum();
    assert!(dropped > 0);
    assert_eq!(
        dropped + messages.iter().filter(|message| *message == "line").count(),
        20_000
    );
}

#[test]
fn a_streamed_body_is_first_read_after_the_pending_promise_jobs() {
    let worker = TestWorker::new(
        "export default { fetch() {
            let state = 'pending';
            (async () => { for (let i = 0; i < 100; i++) await null; state = 'ready' })();
            const pull = (controller) => { controller.enqueue(new TextEncoder().encode(state)); controller.close() };
            return new Response(new ReadableStream({ pull }, { highWaterMark: 0 }));
        } }",
    );
    assert_eq!(worker.text("/"), "ready");
}

//! The compatibility flags and `AsyncLocalStorage`. tests/real/worker/worker_node.py compares the modules with workerd.

use std::time::Duration;

use qd_worker_js::{Binding, LoadError, NodeCompat};
use qd_worker_model::HandlerError;

use crate::harness::{TestWorker, get, read, script, wait};

const STORAGE: &str = "import { AsyncLocalStorage } from 'node:async_hooks'; const storage = new AsyncLocalStorage();";

fn load(source: &str, flags: &[&str], date: &str) -> Result<TestWorker, LoadError> {
    TestWorker::with(source, |config| {
        config.compatibility_flags = flags.iter().map(|&flag| flag.to_owned()).collect();
        config.compatibility_date = Some(date.to_owned());
        config.bindings = vec![("TEXT".into(), Binding::Text("t".into()))];
    })
}

fn with_node(source: &str) -> TestWorker {
    load(source, &["nodejs_compat"], "2025-10-08").unwrap()
}

#[test]
fn flags_and_dates_select_modules_and_globals() {
    let source = script(
        "const can = (name) => import(name).then(() => 1, () => 0);
         return [await can('node:async_hooks'), await can('node:path'), await can('path'), typeof Buffer,
                 globalThis.process?.env.TEXT, typeof setTimeout(() => {})].join()",
    );
    for (flags, date, expected) in [
        (&[][..], "2026-08-03", "0,0,0,undefined,,number"),
        (&["nodejs_als"], "2025-10-08", "1,0,0,undefined,,number"),
        (&["nodejs_compat"], "2024-09-22", "1,1,0,undefined,,number"),
        (&["nodejs_compat"], "2024-09-23", "1,1,1,function,,number"),
        (&["nodejs_compat"], "2025-04-01", "1,1,1,function,t,number"),
        (&["nodejs_compat"], "2026-02-10", "1,1,1,function,t,object"),
        (&[], "2026-08-04", "1,1,1,function,t,object"),
    ] {
        let text = load(&source, flags, date).unwrap().text("/");
        assert_eq!(text.trim_matches('"'), expected, "{flags:?} {date}");
    }
}

#[test]
fn every_module_loads_and_missing_functions_throw_by_name() {
    let names = NodeCompat::Full.bare_modules();
    let imports = String::from_iter(names.iter().map(|name| format!("import '{name}';")));
    let worker = with_node(&(imports + &script("(await import('node:fs')).readFileSync('worker.js')")));
    assert_eq!(
        worker.text("/"),
        "Error: fs.readFileSync is unsupported in this runtime"
    );
    let error = load("import { absent } from 'node:util'", &["nodejs_compat"], "2025-10-08").err();
    assert!(error.unwrap().message.contains("'absent' in module 'node:util'"));
}

#[test]
fn a_request_never_sees_the_store_of_the_one_that_wakes_it() {
    // The first requests wait for a promise and for thenables. The last one settles them all within its own store.
    let worker = with_node(&format!(
        "{STORAGE} const shared = Promise.withResolvers(), wakers = [shared.resolve];
         const sources = {{
           promise: shared.promise,
           fulfilled: {{ then: (resolve) => wakers.push(resolve) }},
           rejected: {{ then: (_, reject) => wakers.push(reject) }},
         }};
         async function handle(name) {{
           if (name === 'last') wakers.forEach((wake) => wake());
           try {{ await sources[name]; }} catch {{}}
           return new Response(`${{storage.getStore()}}`);
         }}
         export default {{ fetch(request) {{
           const name = new URL(request.url).pathname.slice(1);
           // A pending timer keeps a request alive until the next one arrives.
           setInterval(() => {{}}, 1000);
           return storage.run(name, handle, name);
         }} }}"
    ));
    let responses = ["/promise", "/fulfilled", "/rejected", "/last"].map(|path| worker.start(get(path)));
    let stores = responses.map(|response| String::from_utf8(read(wait(response).unwrap().body).unwrap()).unwrap());
    assert_eq!(stores[..3], ["promise", "fulfilled", "undefined"]);
}

#[test]
fn unhandled_rejections_and_limits_work_with_a_storage() {
    let body = "if (request.url.endsWith('spin')) await storage.run(1, async () => { for (;;) await 0; });
                Promise.resolve(scheduler.wait(0).then(() => { throw new Error('lost'); }));
                return storage.run(2, async () => (await scheduler.wait(1), storage.getStore()))";
    let worker = TestWorker::with(&(STORAGE.to_owned() + &script(body)), |config| {
        config.compatibility_flags = vec!["nodejs_als".into()];
        config.limits.cpu = Duration::from_millis(500);
    })
    .unwrap();
    assert_eq!(worker.send(get("/spin")).err(), Some(HandlerError::CpuLimit));
    assert_eq!(worker.text("/"), "2");
    worker.wait_for_log("Uncaught (in promise) Error: lost");
}

#[test]
fn compiling_a_large_bundle_does_not_count_as_loading() {
    let source = format!("function unused(a) {{ {} }}", "a = [a, { a }, a + 1];".repeat(100_000)) + &script("return 1");
    let worker = TestWorker::with(&source, |config| config.limits.cpu = Duration::from_millis(250));
    assert_eq!(worker.unwrap().text("/"), "1");
}

#[test]
fn compiling_webassembly_rejects_without_stopping_the_load() {
    let source = "const module = WebAssembly.compile(new Uint8Array());".to_owned() + &script("await module");
    let text = with_node(&source).text("/");
    assert_eq!(
        text,
        "CompileError: invalid WebAssembly: expected the magic number `\\0asm`"
    );
}

//! Places where a Worker could differ silently from Cloudflare. `tests/real/worker/worker_ordinary.py` compares many more.

use std::{sync::Arc, time::Duration};

use futures::FutureExt;
use qd_worker_js::Binding;
use qd_worker_model::{Body, HandlerError, Request, Response};

use crate::harness::{Network, TestWorker, eval, get, read, script, wait};

const COUNT: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?) SELECT count(*) c FROM n";

/// Returns a Worker with the bindings `DB` and `KV`, and the directory of their data.
fn with_storage(body: &str, cpu: Duration, query_timeout: Duration) -> (TestWorker, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let worker = TestWorker::with(&script(body), |config| {
        let (dir, id) = (directory.path().to_owned(), "test".to_owned());
        let kv = Binding::Kv {
            dir: dir.clone(),
            id: id.clone(),
        };
        config.bindings = vec![("DB".into(), Binding::D1 { dir, id }), ("KV".into(), kv)];
        (config.limits.cpu, config.query_timeout) = (cpu, query_timeout);
    });
    (worker.unwrap(), directory)
}

#[test]
fn a_slow_query_is_not_cpu_time_and_timers_run_meanwhile() {
    let body = format!(
        "for (let rows = 1e5;; rows *= 2) {{
           let hasTicked = false;
           setTimeout(() => hasTicked = true);
           const {{ results, meta }} = await env.DB.prepare('{COUNT}').bind(rows).all();
           if (meta.duration > 400 && hasTicked) return results[0].c === rows;
         }}"
    );
    let (worker, _directory) = with_storage(&body, Duration::from_millis(200), Duration::from_secs(60));
    assert_eq!(worker.text("/"), "true");
}

#[test]
fn an_endless_query_times_out_and_keeps_the_isolate() {
    let body = format!(
        "if (globalThis.hasRun) return 'same isolate';
         globalThis.hasRun = true;
         await env.DB.prepare('{COUNT}').bind(-1).all()"
    );
    let (worker, _directory) = with_storage(&body, Duration::from_secs(20), Duration::from_millis(200));
    assert_eq!(worker.text("/"), "Error: D1_ERROR: the query timed out after 0.2 s");
    assert_eq!(worker.text("/"), r#""same isolate""#);
}

#[test]
fn queries_run_in_order_even_if_they_are_not_awaited() {
    let body = "if (request.url.endsWith('/read')) return env.DB.prepare('SELECT n FROM t').raw();
        env.DB.exec('CREATE TABLE t (n)');
        for (const n of [1, 2, 3]) env.DB.prepare('INSERT INTO t VALUES (?)').bind(n).run();
        return 'queued'";
    let (worker, _directory) = with_storage(body, Duration::from_secs(20), Duration::from_secs(60));
    assert_eq!(worker.text("/write"), r#""queued""#);
    assert_eq!(worker.text("/read"), "[[1],[2],[3]]");
}

#[test]
fn the_message_of_the_cpu_limit_names_the_path_and_the_place() {
    let source = "function total(text) {\nfor (;;) text.indexOf('b');\n}\n\
        export default { async fetch() {\nawait 0;\ntotal('a'.repeat(1e5));\n} }";
    let worker = TestWorker::with(source, |config| config.limits.cpu = Duration::from_millis(200)).unwrap();
    assert_eq!(worker.send(get("/pay?key=1")).err(), Some(HandlerError::CpuLimit));
    let message = worker.wait_for_log("CPU limit");
    let start = "worker exceeded its CPU limit of 200 ms in GET /pay; the isolate restarts\n    at total (worker.js:2:";
    assert!(message.starts_with(start), "{message}");
    assert!(message.contains("\n    at fetch (worker.js:6:"), "{message}");
}

#[test]
fn legacy_regexp_properties_follow_only_the_workers_matches() {
    let result = eval(
        r"/(\d+)-(x)?(\w)/.test('no 42-a!');
          new Headers({ 'a-new-name': 'b' });
          /never/.test('');
          const seen = [RegExp.$1, RegExp.$2, RegExp.$9, RegExp.lastMatch, RegExp['$+'], RegExp.leftContext, RegExp.$_];
          'a1b2'.replace(/[a-z](\d)/g, '');
          return [...seen, RegExp.$1];",
    );
    assert_eq!(result, r#"["42","","","42-a","a","no ","no 42-a!","2"]"#);
    let hidden = eval("const alias = RegExp; /(a)/.test('a'); return alias.$1");
    assert!(hidden.starts_with("TypeError: RegExp.$1 is unsupported"), "{hidden}");
}

#[test]
fn collation_is_that_of_icu_or_throws() {
    let sorted = |words: &str| {
        eval(&format!(
            "return '{words}'.split(' ').sort(new Intl.Collator().compare).join(' ')"
        ))
    };
    assert_eq!(
        sorted("Zoe Øystein Łukasz Oscar Æsa Lena Bo Þór Straße Strasse Яна 李 Ωμέγα"),
        r#""Æsa Bo Lena Łukasz Oscar Øystein Strasse Straße Zoe Þór Ωμέγα Яна 李""#
    );
    assert_eq!(sorted("ก b a😀 a"), r#""a a😀 b ก""#);
    assert_eq!(
        sorted("ก ข"),
        r#"RangeError: Intl: the collation of "ข" (U+0E02) is unsupported in this runtime"#
    );
}

#[test]
fn dates_and_numbers_are_formatted_and_parsed_as_in_v8() {
    let result = eval(
        "const date = new Date('Jul 08 2022');
         return [date.toLocaleDateString('en-us', { year: 'numeric', month: 'short', day: 'numeric' }),
           date.toLocaleString('en', { timeZone: 'America/New_York', timeZoneName: 'short' }),
           new Intl.NumberFormat('en-US', { style: 'currency', currency: 'EUR' }).format(-1234.565),
           (999999).toLocaleString('en', { notation: 'compact' }), new Date('Item 3').toISOString()].join('|')",
    );
    assert_eq!(
        result,
        r#""Jul 8, 2022|7/7/2022, 8:00:00 PM EDT|-€1,234.57|1M|2001-03-01T00:00:00.000Z""#
    );
}

#[test]
fn ties_are_sorted_as_in_v8() {
    let result = eval(
        "const sorted = (compare) => ['b1', 'a1', 'b2', undefined, 'a2'].sort(compare).join();
         return [sorted(([a], [b]) => a > b ? 1 : -1), sorted(([a], [b]) => a < b ? -1 : 1), sorted((a, b) => a > b)]",
    );
    assert_eq!(result, r#"["a2,a1,b2,b1,","a1,a2,b1,b2,","b1,a1,b2,a2,"]"#);
}

#[test]
fn request_cf_is_absent_with_one_warning() {
    let worker = TestWorker::new(&script(
        "return [typeof request.cf, typeof new Request(request).cf, new Request(request, { cf: { a: 1 } }).cf]",
    ));
    assert_eq!(worker.text("/"), r#"["undefined","undefined",{"a":1}]"#);
    let messages = worker.messages();
    assert!(
        matches!(&messages[..], [only] if only.starts_with("request.cf is undefined")),
        "{messages:?}"
    );
}

fn accepting(codings: &'static str) -> Request {
    let mut request = get("/");
    request.headers.push(("Accept-Encoding".into(), codings.into()));
    request
}

#[test]
fn an_origin_is_offered_only_the_codings_that_are_decoded() {
    let mut worker = TestWorker::new("export default { fetch: (request) => fetch(request) }");
    worker.network = Arc::new(Network(Box::new(|request| {
        let offer = request.headers.into_iter().find(|(name, _)| name == "accept-encoding");
        let response = Response {
            status: 200,
            reason: String::new(),
            headers: Vec::new(),
            body: Body::Full(offer.unwrap().1),
        };
        async { Ok(response) }.boxed()
    })));
    for (codings, offer) in [
        ("gzip, deflate, br, zstd", "gzip, br"),
        ("zstd;q=1,GZIP;q=0.5, *", "GZIP;q=0.5"),
        ("zstd", "identity"),
    ] {
        let response = wait(worker.start(accepting(codings))).unwrap();
        assert_eq!(read(response.body).unwrap(), offer.as_bytes());
    }
}

#[test]
fn a_client_does_not_get_a_coding_that_it_refuses() {
    let worker = TestWorker::new(
        "export default { fetch: () => new Response('a', { headers: { 'content-encoding': 'gzip' } }) }",
    );
    for (codings, is_encoded) in [
        ("identity", false),
        ("br, gzip;q=0", false),
        ("*", true),
        ("br, gzip", true),
    ] {
        let response = worker.send(accepting(codings)).unwrap();
        let has_header = response.headers.iter().any(|(name, _)| name == "content-encoding");
        let is_plain = read(response.body).unwrap() == b"a";
        assert_eq!((has_header, is_plain), (is_encoded, !is_encoded), "{codings}");
    }
}

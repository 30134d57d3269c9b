//! The lifetime and the limits of the Cache API. `tests/real/worker/worker_sockets.py` compares its rules with Miniflare.

use crate::harness::{TestWorker, eval, script};

const PUT: &str = "const cache = caches.default, key = (name) => `https://a.test/${name}`;
    const put = (name, body, age = 3600) =>
      cache.put(key(name), new Response(body, { headers: { 'Cache-Control': `max-age=${age}` } }));
    const size = async (name) => (await cache.match(key(name)))?.headers.get('Content-Length') ?? null;";

#[test]
fn an_entry_ages_and_expires() {
    let body = "await put('long', 'a'); await put('short', 'b', 1);
        while (await size('short')) await scheduler.wait(20);
        const hit = await cache.match(key('long'));
        return [hit.headers.get('Age') >= 1, hit.headers.get('CF-Cache-Status'), await hit.text()];";
    assert_eq!(eval(&format!("{PUT}{body}")), r#"[true,"HIT","a"]"#);
}

#[test]
fn the_least_recently_used_entry_makes_room() {
    let body = "const data = new Uint8Array(22 << 20);
        await put('a', data); await put('b', data); await size('a'); await put('c', data);
        return [await size('a'), await size('b'), await size('c')];";
    assert_eq!(eval(&format!("{PUT}{body}")), r#"["23068672",null,"23068672"]"#);
}

#[test]
fn an_endless_or_failed_body_is_not_stored() {
    let body = "await put('endless', 'old');
        await put('endless', new ReadableStream({ pull: (c) => c.enqueue(new Uint8Array(65536)) }));
        const failing = new ReadableStream({ start: (c) => c.enqueue(new Uint8Array(1)), pull: (c) => c.error('no') });
        const outcome = await put('failed', failing).then(() => 'stored', () => 'rejected');
        return [await size('endless'), outcome, await size('failed')];";
    let worker = TestWorker::new(&script(&format!("{PUT}{body}")));
    assert_eq!(worker.text("/"), r#"[null,"rejected",null]"#);
    worker.wait_for_log("larger than 32 MiB");
}

#[test]
fn a_compressed_response_is_read_as_it_was_written() {
    let body = "const headers = { 'Cache-Control': 'max-age=3600', 'Content-Encoding': 'gzip' };
        await cache.put(key('a'), new Response('a'.repeat(1000), { headers }));
        const text = await (await cache.match(key('a'))).text();
        return [text === 'a'.repeat(1000), await size('a') < 1000];";
    assert_eq!(eval(&format!("{PUT}{body}")), "[true,true]");
}

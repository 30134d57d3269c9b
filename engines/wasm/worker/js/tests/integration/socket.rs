//! The defaults of `WebSocket`. The proxy's tests cover connections.

use crate::harness::{TestWorker, script};

/// Returns the type of a binary message, the state at a close, and the result of a long close reason.
fn defaults(date: &str, flags: &[&str]) -> String {
    let body = "const [a, b] = new WebSocketPair(), seen = [];
        a.accept(); b.accept();
        b.onmessage = ({ data }) => seen.push(data.constructor.name);
        a.send(new Uint8Array(1)); a.close(1000);
        await new Promise((resolve) => (b.onclose = () => resolve(seen.push(b.readyState))));
        try { b.close(1000, 'x'.repeat(124)); } catch (error) { seen.push(error.name); }
        return seen;";
    let worker = TestWorker::with(&script(body), |config| {
        config.compatibility_date = Some(date.to_owned());
        config.compatibility_flags = flags.iter().map(|&flag| flag.to_owned()).collect();
    });
    worker.unwrap().text("/")
}

#[test]
fn the_compatibility_date_and_flags_decide_the_defaults() {
    assert_eq!(defaults("2026-03-02", &[]), r#"["ArrayBuffer",2]"#);
    assert_eq!(defaults("2026-04-07", &[]), r#"["Blob",3,"SyntaxError"]"#);
    let flags = ["web_socket_auto_reply_to_close", "no_websocket_standard_binary_type"];
    assert_eq!(defaults("2026-03-17", &flags), r#"["ArrayBuffer",3,"SyntaxError"]"#);
}

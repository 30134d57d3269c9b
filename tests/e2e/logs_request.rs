//! The derived fields of a request, one request across logs, and the counts of entries.

use crate::harness::House;

const NGINX: &str = r#"192.0.2.9 - - [04/Dec/2026:10:09:55 +0000] "GET /orders/6 HTTP/1.1" 200 5 "-" "curl" http_x_request_id=11112222
192.0.2.9 - - [04/Dec/2026:10:10:00 +0000] "POST /orders/7 HTTP/1.1" 502 5 "-" "curl" http_x_request_id=7f3a9c01
"#;
const API: &str = r#"{"time":"2026-12-04T10:09:56Z","level":"info","msg":"received","requestId":"7f3a9c01","traceId":"4bf92f3577b34da6"}
{"time":"2026-12-04T10:09:57Z","level":"info","msg":"unrelated","requestId":"7f3a9c012","traceId":"aaaa2f3577b34da6"}
{"time":"2026-12-04T10:09:59.050Z","level":"warn","msg":"giving up on 7f3a9c01"}
"#;
const PAY: &str = "2026-12-04 10:09:56.020 INFO [pay,4bf92f3577b34da6,00f067aa0ba902b7] charging
2026-12-04 10:09:59.020 ERROR [pay,4bf92f3577b34da6,00f067aa0ba902b7] card service timed out
\tat shop.Pay.charge(Pay.java:7)
2026-12-04 10:09:59.900 INFO [pay,aaaa2f3577b34da6,00f067aa0ba902b7] unrelated
";

fn shop() -> House {
    let house = House::new().env("TZ", "UTC");
    for (name, text) in [("nginx.log", NGINX), ("api.log", API), ("pay.log", PAY)] {
        house.file(name, text);
    }
    house
}

/// Each line has a field, its value or `-`, and an entry.
const SPELLINGS: &str = r#"
request_id 7f3a {"msg":"a","req":{"id":"7f3a"}}
request_id 17 {"msg":"a","reqId":17}
request_id 7f3a {"msg":"a","request":{"headers":{"X-Request-Id":["7f3a"]}}}
request_id own {"msg":"a","requestId":"other","request_id":"own"}
request_id - {"msg":"a","merge_request_id":"7f3a","http_x_request_id":"-"}
request_id 7f3a level=info msg=a correlation_id=7f3a
request_id c0a8012e-1b2c-4d5e-8f90-a1b2c3d4e5f6 I, [2026-03-04T15:00:00.000000 #9]  INFO -- : [c0a8012e-1b2c-4d5e-8f90-a1b2c3d4e5f6] Rendered
request_id 4bf92f3577b34da6a3ce929d0e0e4736 10.0.0.1 - - [04/Mar/2026:15:00:00 +0000] "GET /a HTTP/1.1" 200 5 "-" "curl" 4bf92f3577b34da6a3ce929d0e0e4736
trace_id 4bf92f3577b34da6a3ce929d0e0e4736 {"msg":"a","headers":{"traceparent":"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"}}
trace_id 105445aa {"msg":"a","logging.googleapis.com/trace":"projects/shop/traces/105445aa"}
trace_id 1-67891233-abcdef {"msg":"a","x-amzn-trace-id":"Self=1-1-2;Root=1-67891233-abcdef;Sampled=1"}
trace_id - {"msg":"a","traceId":"00000000000000000000000000000000"}
trace_id 4bf92f3577b34da6a3ce929d0e0e4736 2026-03-04T15:00:00.000Z  INFO 1 --- [main] [4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7] s.App : paid
client 192.0.2.9 {"msg":"a","x_forwarded_for":"10.0.0.1","ClientAddr":"192.0.2.9:51234"}
client 192.0.2.9 {"msg":"a","http_x_forwarded_for":"192.0.2.9, 10.0.0.1"}
client 2001:db8::1 level=info msg=a remote_addr=[2001:db8::1]:443
client - {"msg":"a","host":{"ip":"10.0.0.1"}}
client 192.0.2.9 Started GET "/orders/7" for 192.0.2.9 at 2026-03-04 15:00:00 +0000
client 192.0.2.9 INFO:     192.0.2.9:5000 - "GET /a HTTP/1.1" 200 OK
route /orders/:id 10.0.0.1 - - [04/Mar/2026:15:00:00 +0000] "GET /orders/7?a=1 HTTP/1.1" 200 5
route /orders/:id {"msg":"a","httpRequest":{"requestUrl":"https://shop/orders/7?a=1"}}
route /orders/:id {"msg":"a","request":"GET /orders/7 HTTP/1.1"}
route /users/{name} {"msg":"a","path":"/users/bob","http.route":"/users/{name}"}
route - {"msg":"a","log":{"file":{"path":"/var/log/a"}}}
"#;

#[test]
fn fields_are_derived_from_their_usual_spellings() {
    let (house, mut misread) = (House::new(), Vec::new());
    for case in SPELLINGS.trim().lines() {
        let (field, rest) = case.split_once(' ').unwrap();
        let (expected, entry) = rest.split_once(' ').unwrap();
        house.file("a.log", &format!("{entry}\n"));
        let actual = house.ok(&["logs", "query", "a.log", "--fields", field]);
        if actual.trim() != expected {
            misread.push(format!("{case}: {actual}"));
        }
    }
    assert!(misread.is_empty(), "{misread:#?}");
}

#[test]
fn derived_fields_can_be_queried_but_are_not_exported() {
    let house = shop();
    let query = |args: &[&str]| house.ok(&[&["logs", "query", "nginx.log"], args].concat());
    assert!(query(&["--by", "route", "-o", "csv"]).contains("/orders/:id,2"));
    assert_eq!(
        query(&["-f", "route:/orders/:id request_id:7f3a9c01"]).lines().count(),
        1
    );
    assert!(query(&["--sql", "select route, * from log"]).contains("/orders/:id"));
    assert!(!query(&["--json"]).contains("route"));
}

#[test]
fn a_request_is_found_by_field_text_and_trace() {
    let house = shop();
    for id in ["7f3a9c01", "4bf92f3577b34da6"] {
        let output = house.ok(&["logs", "request", id, "nginx.log", "api.log", "pay.log", "--json"]);
        let gap = |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["gap"].as_f64();
        let gaps = Vec::from_iter(output.lines().map(gap));
        assert_eq!(gaps, [None, Some(0.02), Some(3.0), Some(0.03), Some(0.95)], "{output}");
    }
}

#[test]
fn the_pane_shows_a_request_and_returns_to_its_filter() {
    let house = shop();
    let layout =
        r#"layout { pane kind="logs" { path "nginx.log"; path2 "api.log"; path3 "pay.log"; filter "timed"; }; }"#;
    let layout = house.file("l.kdl", layout);
    let t = house.term(&["--layout", layout.to_str().unwrap()], 120, 30);
    // The stack frame is no entry.
    t.wait_text("1/8");
    t.wait_text("Pay.java");
    t.send("R");
    t.wait_text("5/8");
    t.wait_text("+3s ERROR");
    t.wait_text("giving up");
    t.send("\x1b");
    t.wait_text("[timed]");
    t.wait_gone("+3s");
}

#[test]
fn a_request_is_linked_across_hosts() {
    let house = crate::fleet::fleet(&["web1", "web2"]);
    house.file("hosts/web1/app.log", API);
    house.file("hosts/web2/app.log", PAY);
    let run = |id| house.run(&["fleet", "logs", "web1", "web2", "~/app.log", "--request", id]);
    let output = String::from_utf8(run("7f3a9c01").stdout).unwrap();
    assert_eq!(output.lines().count(), 5, "{output}");
    assert!(output.contains(" web2: 2026-12-04 10:09:59.020 ERROR"), "{output}");
    let errors = String::from_utf8(run("0badf00d").stderr).unwrap();
    assert!(errors.contains("nothing matched; of 3 entries"), "{errors}");
}

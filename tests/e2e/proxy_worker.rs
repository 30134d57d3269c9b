//! Workers in the proxy pane and in `qd proxy`.

use std::process::{Command, Stdio};

use crate::{
    harness::{House, qd, until},
    proxy::{Origin, address, ask, get, json, open, to},
    proxy_paths::wait_rows,
};

const WORKER: &str = "export default { fetch(request) {
  console.log('saw', new URL(request.url).pathname);
  if (request.url.endsWith('/bad')) throw new Error('no stock');
  return new Response('from the Worker');
} };\n";
const CONFIG: &str = "listeners: [{name: in, address: 0, backend: shop}]\nworkers: [{name: shop, main: shop.js}]\n";

#[test]
fn a_handler_is_edited_applied_and_removed() {
    let origin = Origin::new(500, 0);
    let house = House::new();
    // The first edit enables the example and breaks line 10. The second repairs only that line.
    let editor = house.script(
        "editor",
        r#"shift $(($# - 1))
           if grep -q oops "$1"; then sed -i 's/ ) oops//' "$1"; else sed -i 's,^    // ,    ,; 10s/;/ ) oops;/' "$1"; fi"#,
    );
    let house = house.env("EDITOR", &editor.display().to_string());
    let (t, at) = open(&house, &to(&[&origin]), 110, 30);
    assert_eq!(get(at, "/cart"), 500);
    t.wait_text("/cart");
    t.send("E");
    t.wait_text("edit of default not applied (E)");
    t.wait_text("handler.js:10:");
    assert_eq!(origin.served(), 1);
    t.send("E");
    t.wait_text("handler on route default: active");
    let (status, response) = ask(at, "GET", "/cart", "");
    assert!(status == 200 && response.contains("degraded"), "{response}");
    t.wait_text("/cart (fetch failed)");
    assert!(
        response.to_lowercase().contains("cache-control: no-store"),
        "{response}"
    );
    assert_eq!(ask(at, "POST", "/cart", "item=1").0, 500);

    let upgrade = house.run(&["upgrade"]);
    let text = String::from_utf8_lossy(&upgrade.stderr);
    assert!(text.contains("the handler of route `default` would be lost"), "{text}");

    t.send("W");
    t.wait_text("running");
    t.send("D");
    t.wait_text("remove the handler main/default?");
    t.send("y");
    t.wait_text("removed the handler");
    assert_eq!(get(at, "/cart"), 500);
}

#[test]
fn an_injected_fault_rehearses_the_fallback_in_one_row() {
    let origin = Origin::new(200, 0);
    let house = House::new();
    let editor = house.script("editor", "shift $(($# - 1)); sed -i 's,^    // ,    ,' \"$1\"");
    let house = house.env("EDITOR", &editor.display().to_string());
    let (t, at) = open(&house, &to(&[&origin]), 110, 36);
    assert_eq!(get(at, "/before"), 200);
    t.wait_text("/before");
    t.send("E");
    t.wait_text("handler on route default: active");
    for (number, fault) in (1..).zip(["abort 503", "reset"]) {
        t.send(format!("i\x15{fault} for 1h route:default path:/cart/{number}\r"));
        t.wait_text(&format!("fault {number}: {fault}"));
        let (status, response) = ask(at, "GET", &format!("/cart/{number}"), "");
        assert!(status == 200 && response.contains("degraded"), "{response}");
    }
    assert_eq!((ask(at, "POST", "/cart/1", "a=1").0, origin.served()), (503, 1));
    assert_eq!(get(at, "/after"), 200);
    wait_rows(
        &t,
        &[
            "/before 200 ",
            "/cart/1 (fetch failed) 200 ",
            "/cart/2 (fetch failed) 200 ",
            "/cart/1 503 ",
            "/after 200 ",
        ],
    );
    t.wait_text(" 5 \u{25cf}follow");
    t.send("5");
    t.wait_text("1 error: injected \u{d7}1 \u{b7} covered by a Worker: injected \u{d7}2");
    t.send("gg\r");
    t.wait_text("fetch 503 injected GET http://localhost/cart/1");
}

#[test]
fn the_fetches_of_a_configured_worker_are_part_of_its_row() {
    let origin = Origin::new(200, 0);
    let house = House::new();
    house.file(
        "shop.js",
        "export default { async fetch(request) {
           for (const path of ['/price', '/stock']) await (await fetch(new URL(path, request.url))).text();
           return new Response('page');
         } };",
    );
    let clusters = format!(
        "shop.js, origin: app}}]\nclusters: [{{name: app, endpoints: ['{}']}}]",
        origin.at
    );
    house.file("p.yaml", &CONFIG.replace("shop.js}]", &clusters));
    let (t, at) = open(&house, "config \"p.yaml\"", 110, 50);
    assert_eq!(get(at, "/page"), 200);
    t.wait_text("/page");
    t.wait_text(" 1 \u{25cf}follow");
    t.send(format!("/endpoint:\"{}\"\r", origin.at));
    t.wait_text("\"] 1/1");
    t.send("\r");
    t.wait_text("fetch 200 GET http://localhost/price");
    t.wait_text("fetch 200 GET http://localhost/stock");
    t.send("\x1b[D\x1b[D");
    t.wait_text("\"line\": \"GET /price HTTP/1.1\"");
    let har = json(&house.ok(&["proxy", "har"]));
    assert_eq!(har["log"]["entries"].as_array().map(Vec::len), Some(3));
}

#[test]
fn the_pane_shows_the_log_the_state_and_the_last_error() {
    let house = House::new();
    house.file("shop.js", WORKER);
    house.file("p.yaml", CONFIG);
    let (t, at) = open(&house, "config \"p.yaml\"", 110, 30);
    t.wait_text("1 Worker: W shows");
    assert_eq!((get(at, "/good"), get(at, "/bad")), (200, 500));
    t.wait_text("Worker shop last error (W)");
    t.wait_text("no stock");
    t.send("L");
    t.wait_text("saw /good");
    house.file("shop.js", "\nexport default { ) };");
    t.wait_text("Worker shop runs its old code");
    t.send("W");
    t.wait_text("stale");
    assert_eq!(get(at, "/good"), 200);
}

#[test]
fn check_loads_the_script_and_a_headless_proxy_prints_the_log() {
    let house = House::new();
    house.file("shop.js", "\nexport default { ) };");
    let config = house.file("p.yaml", CONFIG).display().to_string();
    let error = house.fails(&["proxy", "check", &config], 1);
    assert!(
        error.contains("Worker `shop`") && error.contains("shop.js:2"),
        "{error}"
    );
    house.file("shop.js", WORKER);
    house.ok(&["proxy", "check", &config]);

    struct KillOnDrop(std::process::Child);
    impl Drop for KillOnDrop {
        fn drop(&mut self) {
            let _ = (self.0.kill(), self.0.wait());
        }
    }
    let log = house.file("stderr", "");
    let proxy = Command::new(qd())
        .args(["proxy", "--headless", "--config", &config])
        .env_clear()
        .envs(house.vars())
        .stdout(Stdio::null())
        .stderr(std::fs::File::create(&log).expect("a log file"))
        .spawn();
    let _proxy = KillOnDrop(proxy.expect("the proxy starts"));
    let printed = |text: &str| {
        until(text, || {
            std::fs::read_to_string(&log).ok()?.contains(text).then_some(())
        })
    };
    printed("listening on");
    assert_eq!(get(address(&house), "/bad"), 500);
    printed("worker shop: console: saw /bad");
    printed("worker shop: exception: ");
}

//! `qd worker`, and Workers behind the proxy.

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicBool, Ordering},
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::{
    harness::{House, qd, until},
    proxy::{Origin, address, ask, get, json},
};

const SCRIPT: &str = "export default {
  async fetch(request, env) {
    const { pathname, searchParams } = new URL(request.url);
    if (pathname === '/spin') for (;;);
    if (pathname === '/hog') for (const all = []; ; ) all.push(new Uint8Array(1 << 20));
    if (pathname === '/throw') throw new Error('on purpose');
    if (pathname === '/fetch') return fetch(searchParams.get('url'));
    if (pathname === '/log') console.log('note \\x1b[2J', env.TOKEN);
    return new Response('first ' + env.WHO);
  },
};
";

const D1_CONFIG: &str =
    "main = 'app.js'\n[[d1_databases]]\nbinding = 'DB'\ndatabase_name = 'shop'\ndatabase_id = 'x'\n";

/// `qd worker dev` on a free port, with all its output in one file.
pub(crate) struct Dev {
    child: Child,
    output: PathBuf,
}

impl Dev {
    pub(crate) fn start(house: &House, arguments: &str) -> (Dev, SocketAddr) {
        let output = house.path().join("output");
        let file = File::create(&output).unwrap();
        let child = Command::new(qd())
            .args(["worker", "dev", "--port", "0"])
            .args(arguments.split_whitespace())
            .env_clear()
            .envs(house.vars())
            .current_dir(house.path())
            .stdin(Stdio::null())
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .spawn()
            .unwrap();
        let dev = Dev { child, output };
        let line = dev.wait_line("listening");
        let at = line.split("http://").nth(1).and_then(|rest| rest.split('"').next());
        (dev, at.unwrap().parse().unwrap())
    }

    /// Returns the first complete line that contains `text`.
    fn wait_line(&self, text: &str) -> String {
        until(text, || {
            let output = fs::read_to_string(&self.output).unwrap();
            let line = output.split_inclusive('\n').find(|line| line.contains(text))?;
            line.strip_suffix('\n').map(str::to_owned)
        })
    }

    /// Sends SIGTERM, and returns the output.
    fn stop(mut self) -> String {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        assert!(until("the exit", || self.child.try_wait().unwrap()).success());
        fs::read_to_string(&self.output).unwrap()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

fn body(at: SocketAddr, path: &str) -> String {
    let (_, response) = ask(at, "GET", path, "");
    response.split_once("\r\n\r\n").unwrap_or_default().1.to_owned()
}

#[test]
fn dev_serves_logs_and_reloads() {
    let house = House::new();
    house.file("wrangler.toml", "main = 'app.js'\nvars.WHO = 'file'\n");
    house.file(".dev.vars", "TOKEN=correct-horse\n");
    house.file("app.js", SCRIPT);
    let (dev, at) = Dev::start(&house, "--var WHO:a:b");
    assert_eq!(body(at, "/log"), "first a:b");
    assert!(dev.wait_line("note").ends_with("[secret]"));
    dev.wait_line("200 GET /log");
    assert_eq!(get(at, "/throw"), 500);
    dev.wait_line("on purpose");
    dev.wait_line("app.js:6:");
    house.file("app.js", &SCRIPT.replace("first", "second"));
    dev.wait_line("reloaded");
    assert_eq!(body(at, "/"), "second a:b");
    let output = dev.stop();
    assert!(!output.contains('\x1b') && !output.contains("horse"), "{output}");
}

#[test]
fn json_reports_requests_and_fetch_needs_permission() {
    let (house, allowed, other) = (House::new(), Origin::new(200, 0), Origin::new(200, 0));
    house.file("app.js", SCRIPT);
    let (dev, at) = Dev::start(&house, &format!("--json --allow-fetch {} app.js", allowed.at));
    assert_eq!(get(at, &format!("/fetch?url=http://{}/up", allowed.at)), 200);
    let fetch = json(&dev.wait_line(r#""event":"fetch""#));
    assert_eq!(
        (&fetch["url"], &fetch["status"]),
        (&json!(format!("http://{}/up", allowed.at)), &json!(200))
    );
    assert_eq!(json(&dev.wait_line(r#""event":"request""#))["method"], "GET");
    assert_eq!(get(at, &format!("/fetch?url=http://{}/", other.at)), 500);
    assert_eq!(json(&dev.wait_line(r#""event":"exception""#))["level"], "error");
    assert_eq!(other.served(), 0);
    assert!(dev.stop().lines().all(|line| json(line)["event"].is_string()));
}

#[test]
fn errors_are_reported_before_anything_is_served() {
    let house = House::new().env("PATH", "");
    assert!(
        house
            .fails(&["worker", "dev", "--port=0"], 1)
            .contains("wrangler.toml not found")
    );
    house.file("app.js", "\nexport default {");
    let error = house.fails(&["worker", "dev", "--port=0", "app.js"], 1);
    assert!(error.contains("app.js:2:") && !error.contains("listening"), "{error}");
    assert!(
        house
            .fails(&["worker", "dev", "--var", "X", "app.js"], 2)
            .contains("expected NAME:VALUE")
    );
    house.file("app.wasm", "(component)");
    let error = house.fails(&["worker", "dev", "--port=0", "app.wasm"], 1);
    assert!(
        error.contains("loading the component") && error.contains("does not export"),
        "{error}"
    );
    house.file("app.ts", "export default {} satisfies object");
    assert!(
        house
            .fails(&["worker", "check", "app.ts"], 1)
            .contains("esbuild not found")
    );
    house.file("app.js", "import { Hono } from 'hono';\nexport default new Hono();");
    assert!(
        house
            .fails(&["worker", "check", "app.js"], 1)
            .contains("app.js:1:23: cannot resolve `hono`: esbuild not found")
    );
    house.file("app.js", SCRIPT);
    let taken = Origin::new(200, 0).at.to_string();
    assert!(
        house
            .fails(&["worker", "dev", "--listen", &taken, "app.js"], 1)
            .contains("already in use")
    );
}

#[test]
fn migrations_and_queries_reach_the_running_worker() {
    let house = House::new();
    house.file("wrangler.toml", D1_CONFIG);
    house.file(
        "app.js",
        "export default { fetch: async (_, env) => Response.json(await env.DB.prepare('SELECT * FROM t').raw()) };",
    );
    house.file(
        "migrations/0001_t.sql",
        "CREATE TABLE t (name TEXT);\nINSERT INTO t VALUES ('a;b');",
    );
    assert_eq!(
        json(&house.ok(&["worker", "check", "--json"]))["bindings"],
        json!([{"name": "DB", "type": "d1"}])
    );
    let (dev, at) = Dev::start(&house, "--quiet");
    dev.wait_line("qd worker d1 migrations apply DB");
    assert!(
        house
            .ok(&["worker", "d1", "migrations", "apply", "shop", "--local"])
            .contains("0001_t.sql")
    );
    house.ok(&[
        "worker",
        "d1",
        "execute",
        "DB",
        "--command",
        "INSERT INTO t VALUES (NULL)",
    ]);
    assert_eq!(body(at, "/"), r#"[["a;b"],[null]]"#);
    let select = [
        "worker",
        "d1",
        "execute",
        "DB",
        "--command",
        "SELECT * FROM t",
        "--json",
    ];
    assert_eq!(house.ok(&select[..6]), "name\na;b\n-\n");
    assert_eq!(
        json(&house.ok(&select))[0]["results"],
        json!([{"name": "a;b"}, {"name": null}])
    );
    house.file("migrations/0002_bad.sql", "DELETE FROM t;\nNONSENSE;");
    assert!(
        house
            .fails(&["worker", "d1", "migrations", "apply", "DB"], 1)
            .contains("0002_bad.sql:2")
    );
    assert_eq!(body(at, "/"), r#"[["a;b"],[null]]"#);
    let list = json(&house.ok(&["worker", "d1", "migrations", "list", "DB", "--json"]));
    assert!(
        list[0]["applied_at"].is_string() && list[1]["applied_at"].is_null(),
        "{list}"
    );
    assert!(
        house
            .fails(&["worker", "d1", "migrations", "list", "other"], 1)
            .contains("`other` not found: expected DB")
    );
    house.file("bare/wrangler.toml", "main = \"app.js\"");
    let error = house.fails(
        &[
            "worker",
            "kv",
            "key",
            "list",
            "--binding",
            "X",
            "--config",
            "bare/wrangler.toml",
        ],
        1,
    );
    assert!(error.contains("the wrangler file has no `kv_namespaces`"), "{error}");
    assert!(!dev.stop().contains("GET"));
}

#[test]
fn in_a_session_dev_opens_a_pane() {
    let house = House::new();
    let script = house.file("app.js", SCRIPT);
    let term = house.term(&[], 120, 40);
    term.wait_prompt();
    term.line(&format!(
        "{} worker dev --port 0 --var WHO:pane {}",
        qd(),
        script.display()
    ));
    term.wait_text("no request yet");
    let at = address(&house);
    assert_eq!(body(at, "/in-the-pane"), "first pane");
    term.wait_text("/in-the-pane");
}

#[test]
fn a_loop_a_hog_and_a_broken_reload_disturb_neither_another_route_nor_the_screen() {
    let (house, origin) = (House::new(), Origin::new(200, 0));
    house.file("app.js", SCRIPT);
    house.file("stuck.js", "export default { fetch() { for (;;); } };");
    house.file(
        "calm.js",
        "let count = 0;\nexport default { fetch: () => new Response(String(++count)) };",
    );
    let rule = |path: &str, name: &str| {
        format!("{{ matches: [{{ path: {{ type: PathPrefix, value: {path} }} }}], backendRefs: [{{ name: {name} }}] }}")
    };
    let rules = [
        ("/plain", "plain"),
        ("/calm", "calm"),
        ("/stuck", "stuck"),
        ("/", "app"),
    ]
    .map(|(path, name)| rule(path, name));
    let config = format!(
        "listeners: [{{ name: web, address: '127.0.0.1:0' }}]\nclusters: [{{ name: plain, endpoints: ['{}'] }}]\n\
         workers:\n- {{ name: app, main: app.js, vars: {{ WHO: proxy }}, limits: {{ cpu: 500ms, memory: 32MiB }} }}\n\
         - {{ name: calm, main: calm.js }}\n- {{ name: stuck, main: stuck.js, limits: {{ cpu: 1s }} }}\n\
         routes: [{{ name: all, rules: [{}] }}]\n",
        origin.at,
        rules.join(", ")
    );
    let config = house.file("proxy.yaml", &config);
    let term = house.term(&[], 160, 45);
    term.wait_prompt();
    house.act(&format!("new-pane --kind proxy --arg config={}", config.display()));
    term.wait_text("no request yet");
    let (at, mut count) = (address(&house), 0);
    // The count shows that the other Worker's isolate is never replaced.
    let mut check_others = |step: &str| {
        count += 1;
        assert_eq!(body(at, "/calm"), count.to_string());
        assert_eq!(get(at, &format!("/plain/{step}")), 200);
        term.wait_text(&format!("/plain/{step}"));
    };
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        // One Worker is busy for as long as the checks take. A failed check ends this through the limit on attempts.
        scope.spawn(|| {
            for _ in (0..30).take_while(|_| !is_done.load(Ordering::SeqCst)) {
                assert_eq!(get(at, "/stuck"), 503);
            }
        });
        for path in ["/spin", "/hog"] {
            assert_eq!(get(at, path), 503);
            check_others(&format!("after{path}"));
            assert_eq!(body(at, "/"), "first proxy");
        }
        is_done.store(true, Ordering::SeqCst);
    });
    house.file("app.js", "// broken\nexport default {{");
    term.wait_text("app.js:2");
    assert_eq!(body(at, "/"), "first proxy");
    check_others("after/reload");
    house.file("app.js", &SCRIPT.replace("first", "second"));
    until("the new code", || (body(at, "/") == "second proxy").then_some(()));
}

#[test]
fn the_kv_commands_write_all_keys_or_none() {
    let house = House::new();
    house.file("wrangler.toml", "kv_namespaces = [{ binding = 'KV' }]\n");
    house.file("good.json", r#"[{"key": "b", "value": "/w==", "base64": true}]"#);
    house.file(
        "bad.json",
        r#"[{"key": "c", "value": ""}, {"key": "d", "value": "", "expiration_ttl": 5}]"#,
    );
    let kv = |command: &str| house.run(&Vec::from_iter(format!("worker kv {command} --binding KV").split(' ')));
    assert!(kv("key put a 1 --metadata [2]").status.success());
    assert!(kv("bulk put good.json").status.success());
    let refused = String::from_utf8(kv("bulk put bad.json").stderr).unwrap();
    assert!(refused.contains("key `d`: 400 Invalid expiration_ttl"), "{refused}");
    assert_eq!(
        json(str::from_utf8(&kv("key list").stdout).unwrap()),
        json!([{"name": "a", "metadata": [2]}, {"name": "b"}])
    );
    assert_eq!(kv("key get b").stdout, [0xff]);
    assert!(kv("key delete b").status.success());
    assert_eq!(kv("key get b").status.code(), Some(1));
}

#[test]
fn a_d1_export_restores_into_an_empty_database() {
    let house = House::new();
    house.file("wrangler.toml", D1_CONFIG);
    let d1 = |command: &str| house.ok(&Vec::from_iter(format!("worker d1 {command}").split(' ')));
    d1("migrations create shop items");
    let migration = house.path().join("migrations/0001_items.sql");
    assert!(migration.exists());
    fs::write(
        migration,
        "CREATE TABLE t (v); INSERT INTO t VALUES ('it''s'), (0.1), (NULL);",
    )
    .unwrap();
    d1("migrations apply shop");
    d1("export shop --output shop.sql");
    d1("execute shop --file shop.sql --persist-to copy");
    assert_eq!(
        json(&d1("execute shop --command SELECT*FROM[t] --persist-to copy --json"))[0]["results"],
        json!([{"v": "it's"}, {"v": 0.1}, {"v": null}])
    );
}

#[test]
fn data_commands_use_no_other_database_than_the_named_one() {
    let house = House::new();
    let second = "[[d1_databases]]\nbinding = 'shop'\ndatabase_id = 'y'\n";
    house.file("wrangler.toml", &format!("{D1_CONFIG}{second}"));
    house.file("backup.sql", "kept");
    for (command, expected) in [
        ("execute shop --command SELECT(1)", "ambiguous"),
        ("execute DB --command SELECT(1) --env staging", "`staging` not found"),
        ("export DB --output backup.sql --persist-to typo", "not found in typo"),
    ] {
        let error = house.fails(&Vec::from_iter(format!("worker d1 {command}").split(' ')), 1);
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(fs::read_to_string(house.path().join("backup.sql")).unwrap(), "kept");
}

#[test]
fn workers_call_each_other_up_to_a_depth() {
    let house = House::new();
    let script = "import { WorkerEntrypoint } from 'cloudflare:workers';
      export default class extends WorkerEntrypoint {
        async count(left) { return left === 1 ? 1 : 1 + await this.env.OTHER.count(left - 1); }
        async fetch(request) {
          return new Response(await this.count(Number(request.url.split('/').pop())).catch(String));
        }
      }";
    for (name, other) in [("ping", "pong"), ("pong", "ping")] {
        let services = format!("services = [{{ binding = 'OTHER', service = '{other}' }}]");
        house.file(
            &format!("{name}/wrangler.toml"),
            &format!("name = '{name}'\nmain = 'a.js'\n{services}"),
        );
        house.file(&format!("{name}/a.js"), script);
    }
    let error = house.fails(&["worker", "dev", "--port=0", "ping"], 1);
    assert!(error.contains("the Worker `pong`: not found; add --service"), "{error}");
    let (_dev, at) = Dev::start(&house, "ping --service pong");
    assert_eq!(body(at, "/32"), "32");
    assert!(body(at, "/33").contains("depth limit exceeded"));
}

#[test]
fn a_socket_needs_the_same_permission_as_fetch() {
    let (house, allowed, other) = (House::new(), Origin::new(200, 0), Origin::new(200, 0));
    let script = r"import { connect } from 'cloudflare:sockets';
      async function statusLine(address) {
        const socket = connect(address);
        await socket.writable.getWriter().write('GET / HTTP/1.1\r\nHost: test\r\n\r\n');
        return new TextDecoder().decode((await socket.readable.getReader().read()).value);
      }
      export default { fetch: async ({ url }) => new Response(await statusLine(url.split('/').pop()).catch(String)) };";
    house.file("app.js", script);
    let (_dev, at) = Dev::start(&house, &format!("--allow-fetch {} app.js", allowed.at));
    assert!(body(at, &format!("/{}", allowed.at)).starts_with("HTTP/1.1 200"));
    let refusal = body(at, &format!("/{}", other.at));
    assert!(
        refusal.contains(&format!("add --allow-fetch {}", other.at)),
        "{refusal}"
    );
    assert_eq!(other.served(), 0);
}

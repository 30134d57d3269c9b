//! Cron triggers, Hyperdrive and the keys that are not applied. `tests/real/worker/worker_services.py` compares service
//! bindings and sockets with workerd.

use std::{sync::Arc, time::SystemTime};

use futures::future::BoxFuture;
use jiff::{SignedDuration, Timestamp};
use qd_worker::{Handler, Project, Worker};
use qd_worker_model::{Body, Callee, Headers, NetworkError, Outbound, Request, Response};
use serde_json::json;

use crate::harness::{Client, Dir, SHOW_ENV};

fn with_trigger(cron: &str) -> Dir {
    let config = format!("main = 'a.js'\ntriggers.crons = ['{cron}']");
    Dir::new(&[("wrangler.toml", &config), ("a.js", SHOW_ENV)])
}

#[test]
fn triggers_are_due_as_on_cloudflare() {
    // August 2026 starts on a Saturday and ends on a Monday.
    let start: Timestamp = "2026-08-01T00:00:00Z".parse().unwrap();
    for (cron, expected) in [
        ("0 17 * * 1", "02 17:00,09 17:00,16 17:00,23 17:00,30 17:00"),
        ("*/25 3 1 * *", "01 03:00,01 03:25,01 03:50"),
        ("5 23-1 2 aug *", "02 00:05,02 01:05,02 23:05"),
        ("0 0 1 sep *", ""),
        ("0 0 L * *", "31 00:00"),
        ("0 0 L-2W * *", "28 00:00"),
        ("0 0 1W * *", "03 00:00"),
        ("0 0 16W * *", "17 00:00"),
        ("0 0 * * friL", "28 00:00"),
        ("0 0 4 * 2#2", "04 00:00,10 00:00"),
    ] {
        let dir = with_trigger(cron);
        let project = Project::read(&dir.settings("", None)).unwrap();
        let minutes = (0..31 * 24 * 60).map(|minute| start + SignedDuration::from_mins(minute));
        let due = minutes.filter(|time| project.triggers()[0].is_due(SystemTime::try_from(*time).unwrap()));
        let due = Vec::from_iter(due.map(|time| time.strftime("%d %H:%M").to_string()));
        assert_eq!(due.join(","), expected, "{cron}");
    }
}

#[test]
fn an_invalid_trigger_is_refused_only_when_triggers_fire() {
    let dir = with_trigger("0 0 * * 0");
    let expected = "wrangler.toml:2:19: invalid cron trigger `0 0 * * 0`: invalid day of the week `0`: expected 1-7";
    let mut settings = dir.settings("", None);
    let warnings = qd_worker::check(&settings).unwrap().warnings;
    assert!(
        warnings[0].contains("do not fire until you turn them on"),
        "{warnings:?}"
    );
    assert_eq!(dir.relative(&warnings[1]), expected);
    settings.fires_triggers = true;
    assert_eq!(qd_worker::check(&settings).err().unwrap().to_string(), expected);
}

#[test]
fn a_request_runs_the_scheduled_handler_only_if_that_is_turned_on() {
    let script = "export default { scheduled({ cron, scheduledTime }, env, ctx) {
        ctx.waitUntil(scheduler.wait(1).then(() => {
            console.log(cron, scheduledTime);
            if (cron === 'bad') throw new Error('on purpose');
        }));
    } };";
    let dir = Dir::new(&[("a.js", script)]);
    let path = "/cdn-cgi/handler/scheduled?cron=*+*+*+*+*&time=60000";
    assert!(dir.start("a.js", None).try_get(path).is_err());
    let mut settings = dir.settings("a.js", None);
    settings.serves_scheduled = true;
    let client = Client::start(settings);
    assert_eq!(client.get(path), "ok");
    assert_eq!(client.get("/__scheduled?cron=bad"), "exception");
    let log = client.log();
    for expected in [
        "* * * * * 60000",
        "for `* * * * *` finished",
        "on purpose",
        "for `bad` failed",
    ] {
        assert!(log.contains(expected), "{expected}: {log}");
    }
}

#[test]
fn hyperdrive_is_its_connection_string_and_no_message_has_the_password() {
    let config = |url: &str| format!("main = 'a.js'\n[[hyperdrive]]\nbinding = 'DB'\nlocalConnectionString = '{url}'");
    let script = "export default { fetch(request, { DB }) {
        console.log(DB, DB.connectionString);
        return Response.json(DB);
    } };";
    let url = "postgres://ada:z%2Fq@db.test/shop";
    let dir = Dir::new(&[("wrangler.toml", &config(url)), ("a.js", script)]);
    let client = dir.start("", None);
    let expected = json!({
        "connectionString": url, "host": "db.test", "port": 5432, "user": "ada", "password": "z/q", "database": "shop",
    });
    assert_eq!(client.json(), expected);
    let log = client.log();
    assert!(
        log.contains("db.test") && !log.contains("z/q") && !log.contains("z%2Fq"),
        "{log}"
    );

    dir.write("wrangler.toml", "hyperdrive = ['postgres://ada:hunter2@db.test']");
    let error = dir.error("", None);
    assert!(
        error.contains("invalid `hyperdrive`") && !error.contains("hunter2"),
        "{error}"
    );
    dir.write("wrangler.toml", &config("postgres://ada:12/hunter2@db.test"));
    let error = dir.error("", None);
    assert!(
        error.contains("invalid connection string") && !error.contains("hunter2"),
        "{error}"
    );
    dir.write(
        ".dev.vars",
        "CLOUDFLARE_HYPERDRIVE_LOCAL_CONNECTION_STRING_DB=mysql://ada@other.test/shop",
    );
    assert_eq!(dir.start("", None).json()["port"], 3306);
}

#[test]
fn keys_that_are_not_applied_are_named() {
    let config = "main = 'a.js'\nobservability.enabled = true\ndev.prot = 5\ncache.enabled = true\n\
                  dev.inspector_port = 9229\n[env.test]";
    let dir = Dir::new(&[("wrangler.toml", config), ("a.js", SHOW_ENV)]);
    let warnings = |env| qd_worker::check(&dir.settings("", env)).unwrap().warnings.join("\n");
    let deployment = "are unsupported and have no effect: `observability`, `dev.inspector_port`";
    for expected in [deployment, "`cache` is unsupported", "unknown key `dev.prot`"] {
        assert!(warnings(None).contains(expected), "{expected}: {}", warnings(None));
    }
    assert!(warnings(Some("test")).contains(deployment));
}

#[test]
fn keys_that_restrict_select_or_carry_data_are_refused() {
    for (setting, expected) in [
        ("limits.subrequests = 5", "`limits.subrequests` is unsupported"),
        ("limits.cpu_sm = 5", "unknown key `limits.cpu_sm`"),
        ("otlp.binding = 'O'", "`otlp` is unsupported"),
        ("access.dev.aud = 'a'", "`access` is unsupported"),
        ("assets = { directory = '.', base_path = '/a' }", "`assets.base_path`"),
        (
            "assets = { directory = '.', serve_directly = false }",
            "`assets.serve_directly`",
        ),
        (
            "kv_namespaces = [{ binding = 'KV', remote = true }]",
            "`remote` of `KV`",
        ),
        ("secrets.required = ['KEY']", "the required secret `KEY`"),
        ("compatibility_date = '1 May'", "invalid `compatibility_date`"),
        (
            "compatibility_flags = ['disallow_importable_env']",
            "`disallow_importable_env`",
        ),
    ] {
        let config = format!("main = 'a.js'\n{setting}");
        let error = Dir::new(&[("wrangler.toml", &config), ("a.js", SHOW_ENV)]).error("", None);
        assert!(error.contains(expected), "{setting}: {error}");
    }
}

#[test]
fn a_binding_to_the_worker_itself_has_rpc() {
    let config = "name = 'app'\nmain = 'a.js'\nservices = [{ binding = 'SELF', service = 'app' }]";
    let script = "import { WorkerEntrypoint } from 'cloudflare:workers';
        export default class extends WorkerEntrypoint {
            apply(callback) { return callback(20); }
            async fetch() { return Response.json(await this.env.SELF.apply((value) => value + 1)); }
        }";
    let dir = Dir::new(&[("wrangler.toml", config), ("a.js", script)]);
    assert_eq!(dir.start("", None).json(), 21);
}

/// A host on which every service is the same Worker.
#[derive(Clone)]
struct Circle(Arc<Worker>);

impl Outbound for Circle {
    fn fetch(&self, _: Request) -> BoxFuture<'static, Result<Response, NetworkError>> {
        Box::pin(async { Err(NetworkError("offline".to_owned())) })
    }

    fn find_service(&self, _: &str) -> BoxFuture<'static, Result<Callee, NetworkError>> {
        let stopping = Box::pin(std::future::pending());
        let callee = Callee::new(self.0.clone(), Arc::new(self.clone()), stopping);
        Box::pin(async { Ok(callee) })
    }
}

#[test]
fn a_chain_of_calls_through_a_durable_object_ends_at_the_depth_limit() {
    let config = "name = 'app'\nmain = 'a.js'\nservices = [{ binding = 'NEXT', service = 'other' }]\n\
                  durable_objects.bindings = [{ name = 'RELAY', class_name = 'Relay' }]\n\
                  migrations = [{ tag = 'v1', new_sqlite_classes = ['Relay'] }]";
    // The status is 200 plus the number of Workers in the chain.
    let script = "export class Relay {
            constructor(state, env) { this.env = env; }
            async fetch(request) {
                const count = Number(new URL(request.url).pathname.slice(1));
                const end = () => new Response(null, { status: 200 + count });
                await scheduler.wait(0);
                return count === 50 ? end() : this.env.NEXT.fetch(`http://test/${count + 1}`).catch(end);
            }
        }
        export default { fetch: (request, env) => env.RELAY.getByName('a').fetch(request) };";
    let dir = Dir::new(&[("wrangler.toml", config), ("a.js", script)]);
    let host = Circle(Arc::new(dir.start("", None).worker));
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    // The second chain does not inherit the depth of the first.
    for _ in 0..2 {
        let request = Request {
            method: "GET".to_owned(),
            url: "http://test/1".to_owned(),
            headers: Headers::new(),
            body: Body::Empty,
        };
        let response = runtime.block_on(host.0.fetch(request, Arc::new(host.clone())));
        assert_eq!(response.unwrap().status, 232);
    }
}

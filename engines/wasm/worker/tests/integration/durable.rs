//! The lifecycle of Durable Objects and their data. `tests/real/worker/worker_durable.py` compares their API with workerd.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::BoxFuture;
use qd_worker::Handler;
use qd_worker_model::{Body, HandlerError, NetworkError, Outbound, Request, Response};

use crate::harness::{Client, Dir, until};

/// Calls the method that the path names, on the object that the query names.
const SOURCE: &str = r#"
import { DurableObject } from "cloudflare:workers";
const VERSION = 1;
export class Room extends DurableObject {
  count() {
    const count = (this.ctx.storage.kv.get("count") ?? 0) + 1;
    this.ctx.storage.kv.put("count", count);
    return count;
  }
  version() { return VERSION; }
  exhaust() {
    this.count();
    for (const list = []; ; ) list.push(new Uint8Array(1 << 20));
  }
  // The commit fails, because a deferred constraint is violated.
  failCommit() {
    const [client, server] = Object.values(new WebSocketPair());
    client.accept();
    client.addEventListener("message", () => console.log("leaked message"));
    server.accept();
    this.count();
    this.ctx.storage.sql.exec(`CREATE TABLE a (id PRIMARY KEY); CREATE TABLE b (id REFERENCES a DEFERRABLE INITIALLY DEFERRED);
      INSERT INTO b VALUES (1)`);
    server.send("message");
    fetch("http://network/leaked");
    this.env.ROOM.getByName("other").count();
    return "acknowledged";
  }
  // The error is caught, but it has rolled back the count too.
  loseTransaction() {
    this.count();
    try { this.ctx.storage.sql.exec("CREATE TABLE c (id UNIQUE); INSERT OR ROLLBACK INTO c VALUES (1), (1)"); } catch {}
    return "acknowledged";
  }
  async notify() { return (await fetch("http://network/notified")).status; }
  fetch({ url, headers }) {
    const target = new URL(url).searchParams.get("to");
    return target ? Response.redirect(target) : new Response(headers.get("authorization") ?? "none");
  }
  async redirect() {
    const stub = this.env.ROOM.getByName("other"), init = { headers: { authorization: "secret" } };
    const follow = async (target) => (await stub.fetch(`http://a/?to=${target}`, init)).text();
    return `${await follow("http://a/end")} ${await follow("http://b/end")}`;
  }
  async arm() {
    await this.ctx.storage.setAlarm(Date.now());
    return "armed";
  }
  alarm({ retryCount }) {
    if (retryCount === 0) this.exhaust();
    return fetch(`http://network/alarm/${this.ctx.id.name}/${this.count()}`);
  }
  async many() {
    let sum = 0;
    for (let i = 0; i < 40; i++) sum += await this.env.ROOM.getByName(`room ${i}`).count();
    return sum;
  }
}
export default {
  async fetch(request, env) {
    const { pathname, search } = new URL(request.url);
    return new Response(await env.ROOM.getByName(search.slice(1))[pathname.slice(1)]().catch((error) => error.message));
  },
};
"#;
const CREATE: &str = r#"{ tag = "v1", new_sqlite_classes = ["Room"] }"#;

fn wrangler(class: &str, migrations: &str) -> String {
    format!(
        "main = \"index.js\"\ndurable_objects.bindings = [{{ name = \"ROOM\", class_name = \"{class}\" }}]\n\
         migrations = [{migrations}]\n"
    )
}

fn project() -> Dir {
    Dir::new(&[("index.js", SOURCE), ("wrangler.toml", &wrangler("Room", CREATE))])
}

/// Records the URLs that objects fetch.
#[derive(Default)]
struct Network(Mutex<Vec<String>>);

impl Outbound for Network {
    fn fetch(&self, request: Request) -> BoxFuture<'static, Result<Response, NetworkError>> {
        self.0.lock().unwrap().push(request.url);
        Box::pin(std::future::ready(Ok(Response {
            status: 204,
            reason: String::new(),
            headers: Vec::new(),
            body: Body::Empty,
        })))
    }
}

impl Network {
    fn urls(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

fn start(dir: &Dir) -> (Client, Arc<Network>) {
    let mut settings = dir.settings("", None);
    (settings.cpu_limit, settings.memory_limit) = (Some(Duration::from_secs(60)), Some(16 << 20));
    let (client, network) = (Client::start(settings), Arc::new(Network::default()));
    client.worker.activate(network.clone());
    (client, network)
}

#[test]
fn stub_drops_authorization_on_a_cross_origin_redirect() {
    let dir = project();
    assert_eq!(start(&dir).0.get("/redirect"), "secret none");
}

#[test]
fn failed_commit_releases_no_output() {
    let dir = project();
    let (client, network) = start(&dir);
    assert_eq!(client.get("/count"), "1");
    for (path, cause) in [("/failCommit", "FOREIGN KEY"), ("/loseTransaction", "UNIQUE")] {
        let message = client.get(path);
        assert!(
            message.contains("could not be stored") && message.contains(cause),
            "{message}"
        );
    }
    assert_eq!(client.get("/count"), "2");
    assert_eq!(client.get("/count?other"), "1");
    assert_eq!(client.get("/notify"), "204");
    assert_eq!(network.urls(), ["http://network/notified"]);
    assert!(!client.log().contains("leaked"), "{}", client.log());
}

#[test]
fn exceeded_limit_rolls_back_the_turn_and_the_alarm_is_retried() {
    let dir = project();
    let (client, network) = start(&dir);
    assert_eq!(client.get("/count?a"), "1");
    assert_eq!(client.try_get("/exhaust?a"), Err(HandlerError::Unavailable));
    // The alarm's first run may end the isolate before this response leaves.
    let armed = client.try_get("/arm?a");
    assert!(
        matches!(armed.as_deref(), Ok("armed") | Err(HandlerError::Unavailable)),
        "{armed:?}"
    );
    until("the alarm", || !network.urls().is_empty());
    assert_eq!(network.urls(), ["http://network/alarm/a/2"]);
}

#[test]
fn reload_hands_the_objects_over() {
    let dir = project();
    let (client, _) = start(&dir);
    assert_eq!(client.get("/count"), "1");
    dir.write("index.js", &SOURCE.replace("VERSION = 1", "VERSION = 22"));
    until("the new code", || client.try_get("/version").as_deref() == Ok("22"));
    assert_eq!(client.get("/count"), "2");
}

#[test]
fn second_runtime_waits_until_the_first_is_retired() {
    let dir = project();
    let (first, _) = start(&dir);
    assert_eq!(first.get("/count"), "1");
    let (second, _) = start(&dir);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| second.get("/count"));
        until("the second request", || {
            let status = second.worker.status();
            status.version > 0 && status.requests > 0
        });
        assert_eq!(first.get("/count"), "2");
        first.worker.retire();
        assert_eq!(waiting.join().unwrap(), "3");
    });
    assert_eq!(
        first.get("/count"),
        "Durable Object reset because its code was updated."
    );
}

#[test]
fn renamed_class_keeps_its_data_and_a_reused_name_starts_empty() {
    let dir = project();
    let count = |class: &str, migrations: &str| {
        dir.write("index.js", &format!("{SOURCE}\nexport {{ Room as Hall }};"));
        dir.write("wrangler.toml", &wrangler(class, migrations));
        let (client, _) = start(&dir);
        (
            client.get("/count"),
            client.log().contains("no Durable Object class uses the data"),
        )
    };
    let rename = r#"{ tag = "v2", renamed_classes = [{ from = "Room", to = "Hall" }] }"#;
    let delete = r#"{ tag = "v3", deleted_classes = ["Hall"] }"#;
    assert_eq!(count("Room", CREATE), ("1".into(), false));
    assert_eq!(count("Hall", &format!("{CREATE}, {rename}")), ("2".into(), false));
    assert_eq!(
        count("Room", &format!("{CREATE}, {rename}, {delete}, {CREATE}")),
        ("1".into(), true)
    );
    assert_eq!(count("Hall", rename).0, "3");
}

#[test]
fn open_files_are_bounded() {
    let dir = project();
    let (client, _) = start(&dir);
    assert_eq!(client.get("/many"), "40");
    let links = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    let files = links.filter_map(|entry| entry.path().read_link().ok());
    let is_database = |path: &std::path::PathBuf| {
        path.starts_with(dir.path("")) && path.extension().is_some_and(|extension| extension == "sqlite")
    };
    assert_eq!(files.filter(is_database).count(), 32);
    assert_eq!(client.get("/many"), "80");
}

#[test]
fn check_refuses_invalid_classes_and_creates_no_data() {
    let dir = project();
    qd_worker::check(&dir.settings("", None)).unwrap();
    assert!(!dir.path(".qd").exists());
    let foreign = wrangler("Room\", script_name = \"api", "");
    for (config, expected) in [
        (
            wrangler("Missing", CREATE),
            "the Durable Object class `Missing` is not exported",
        ),
        (foreign, "wrangler.toml:2:81: `script_name` is unsupported"),
        (wrangler("Room", &[CREATE; 2].join(",")), "class `Room` already exists"),
        (wrangler("Room", CREATE) + "vars.ROOM = 1", "`ROOM` is already in use"),
    ] {
        dir.write("wrangler.toml", &config);
        let error = dir.error("", None);
        assert!(error.contains(expected), "{error}");
    }
}

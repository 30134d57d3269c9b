//! A daemon on a Unix socket that serves the parts of the Docker API that qd reads. Other crates' tests include it.
#![allow(dead_code, reason = "each including test uses a part")]

use std::{
    io::{BufRead, BufReader, Write},
    net::Shutdown,
    os::unix::net::{UnixListener, UnixStream},
    path::Path,
    sync::{Arc, Mutex, MutexGuard},
};

use serde_json::{Value, json};

#[derive(Default)]
pub(crate) struct State {
    /// The inspections.
    pub(crate) containers: Vec<Value>,
    /// The stream number and the text of each log frame, for every container.
    pub(crate) log: Vec<(u8, String)>,
    /// The method and the path of each request.
    pub(crate) requests: Vec<String>,
    /// The oldest and the newest API version.
    pub(crate) versions: [&'static str; 2],
    pub(crate) rejects_events: bool,
    pub(crate) is_podman: bool,
    is_down: bool,
    subscribers: Vec<UnixStream>,
    /// The requests about containers with the field `Stuck`, which get no response.
    stalled: Vec<UnixStream>,
    pub(crate) rejects_lists: bool,
    /// The events that no subscriber has received yet.
    backlog: String,
}

#[derive(Clone)]
pub(crate) struct MockDaemon {
    pub(crate) endpoint: String,
    state: Arc<Mutex<State>>,
}

/// Returns the inspection of a running container whose ID is derived from its name.
pub(crate) fn container(name: &str) -> Value {
    let id = hex::encode(Vec::from_iter(name.bytes().cycle().take(32)));
    json!({
        "Id": id, "Name": format!("/{name}"), "Image": "sha256:1", "RestartCount": 0, "Created": "2026-01-31T12:00:00Z",
        "State": {"Status": "running", "ExitCode": 0, "StartedAt": "2026-01-31T12:00:01Z", "FinishedAt": "0001-01-01T00:00:00Z"},
        "Config": {"Image": "shop/app:1", "Cmd": ["serve"], "Env": ["PATH=/bin", "MODE=a b", "DB_PASSWORD=hunter2hunter2"]},
        "HostConfig": {"NetworkMode": "default"},
    })
}

impl State {
    pub(crate) fn find(&mut self, key: &str) -> Option<&mut Value> {
        let name = format!("/{key}");
        let is_match = |one: &&mut Value| one["Name"] == name || one["Id"].as_str().unwrap().starts_with(key);
        self.containers.iter_mut().find(is_match)
    }

    /// Replaces fields of a container's `State` and sends an event.
    pub(crate) fn change(&mut self, key: &str, action: &str, fields: Value) {
        let container = self.find(key).unwrap();
        for (name, value) in fields.as_object().unwrap() {
            container["State"][name] = value.clone();
        }
        let (id, name) = (container["Id"].clone(), &container["Name"].as_str().unwrap()[1..]);
        let attributes = json!({"name": name, "exitCode": container["State"]["ExitCode"].to_string()});
        let event = json!({"Type": "container", "Action": action, "Actor": {"ID": id, "Attributes": attributes}});
        self.containers.retain(|one| action != "destroy" || one["Id"] != id);
        self.backlog += &format!("{event}\n");
        self.send_backlog();
    }

    fn send_backlog(&mut self) {
        let text = self.backlog.as_bytes();
        self.subscribers.retain_mut(|stream| stream.write_all(text).is_ok());
        if !self.subscribers.is_empty() {
            self.backlog.clear();
        }
    }

    pub(crate) fn set_down(&mut self, is_down: bool) {
        self.is_down = is_down;
        for stream in self.subscribers.drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    fn log_frames(&self, query: &str) -> Vec<u8> {
        let tail = query.split_once("tail=").and_then(|(_, count)| count.parse().ok());
        let frames = self
            .log
            .iter()
            .skip(self.log.len().saturating_sub(tail.unwrap_or(usize::MAX)));
        let encode = |(stream, text): &(u8, String)| {
            [&[*stream, 0, 0, 0], &(text.len() as u32).to_be_bytes(), text.as_bytes()].concat()
        };
        frames.flat_map(encode).collect()
    }

    /// Returns counters that grow by one second of time and a quarter of a CPU with each request.
    fn stats(&self, id: &str) -> Value {
        let path = format!("{id}/stats");
        let count = self.requests.iter().filter(|request| request.contains(&path)).count() as u64;
        json!({
            "read": format!("2026-01-31T12:{:02}:{:02}Z", count / 60, count % 60),
            "cpu_stats": {"cpu_usage": {"total_usage": count * 250_000_000}},
            "memory_stats": {"usage": 5 << 20, "stats": {"inactive_file": 2 << 20}},
            "networks": {"eth0": {"rx_bytes": count * 100, "tx_bytes": count * 50}},
            "blkio_stats": {"io_service_bytes_recursive": null},
        })
    }

    fn respond(&mut self, method: &str, parts: &[&str], query: &str) -> (u16, Vec<u8>) {
        let summary = |one: &Value| json!({"Id": one["Id"], "Names": [one["Name"]], "State": one["State"]["Status"]});
        let found = parts.get(1).and_then(|key| self.find(key)).cloned();
        let (status, body) = match (method, parts, found) {
            (_, ["version"], _) if self.is_podman => (
                200,
                json!({"ApiVersion": self.versions[1], "Components": [{"Name": "Podman Engine"}]}),
            ),
            (_, ["libpod", "containers", "json"], _) => (200, json!(self.containers)),
            (_, ["version"], _) => (
                200,
                json!({"MinAPIVersion": self.versions[0], "ApiVersion": self.versions[1]}),
            ),
            (_, ["events"], _) => (500, json!({"message": "events are disabled"})),
            (_, ["containers", "json"], _) if self.rejects_lists => (500, json!({"message": "storage is corrupt"})),
            (_, ["containers", "json"], _) => (200, self.containers.iter().map(summary).collect()),
            (_, ["images", ..], _) => (200, json!({"Config": {"Env": ["PATH=/bin"], "Cmd": ["serve"]}})),
            (_, _, None) => (404, json!({"message": "No such container"})),
            (_, _, Some(one)) if one["Damaged"] == true => (500, json!({"message": "layer not known"})),
            (_, [_, _, "json"], Some(one)) => (200, one),
            (_, [_, id, "stats"], _) => (200, self.stats(id)),
            (_, [_, _, "logs"], _) => return (200, self.log_frames(query)),
            ("DELETE", _, Some(one)) if one["State"]["Status"] == "running" && !query.contains("force=true") => {
                (409, json!({"message": "the container is running"}))
            }
            (_, [_, id, operation @ ..], _) => {
                match operation {
                    [] => self.change(id, "destroy", json!({})),
                    ["stop"] => self.change(id, "die", json!({"Status": "exited"})),
                    [action] => self.change(id, action, json!({"Status": "running"})),
                    _ => {}
                }
                return (204, Vec::new());
            }
            _ => (404, json!({"message": "page not found"})),
        };
        (status, body.to_string().into_bytes())
    }
}

impl MockDaemon {
    /// Serves running containers with these names on `dir/docker.sock`.
    pub(crate) fn start(dir: &Path, names: &[&str]) -> Self {
        let socket = dir.join("docker.sock");
        let state = State {
            containers: names.iter().map(|name| container(name)).collect(),
            versions: ["1.12", "1.41"],
            ..State::default()
        };
        let daemon = Self {
            endpoint: format!("unix://{}", socket.display()),
            state: Arc::new(Mutex::new(state)),
        };
        let (listener, server) = (UnixListener::bind(socket).unwrap(), daemon.clone());
        std::thread::spawn(move || {
            listener
                .incoming()
                .flatten()
                .for_each(|stream| _ = server.serve(stream))
        });
        daemon
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn serve(&self, mut stream: UnixStream) -> Option<()> {
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let (method, target) = head.first()?.strip_suffix(" HTTP/1.1")?.split_once(' ')?;
        let mut state = Some(self.state()).filter(|state| !state.is_down)?;
        state.requests.push(format!("{method} {target}"));
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let parts = Vec::from_iter(
            path.split('/')
                .filter(|part| !part.is_empty() && !part.starts_with("v1.")),
        );
        if parts == ["events"] && !state.rejects_events {
            stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n").ok()?;
            state.subscribers.push(stream);
            state.send_backlog();
            return Some(());
        }
        if parts
            .get(1)
            .and_then(|key| state.find(key))
            .is_some_and(|one| one.get("Stuck").is_some())
        {
            state.stalled.push(stream);
            return Some(());
        }
        let (status, body) = state.respond(method, &parts, query);
        drop(state);
        let head = format!("HTTP/1.1 {status} Status\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), &body].concat()).ok()
    }
}

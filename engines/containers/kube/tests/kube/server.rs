//! A scripted API server on a loopback port.

use std::{
    collections::VecDeque,
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use qd_kube_client::{Client, ClientConfig};
use serde_json::{Value, json};

pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) enum Response {
    Complete(u16, String),
    /// Sends the text and then breaks the connection.
    Broken(String),
    /// Sends the text and keeps the connection open.
    Open(String),
}

pub(crate) fn ok(body: &Value) -> Response {
    Response::Complete(200, format!("{body}\n"))
}

pub(crate) fn status(code: u16, message: &str) -> Response {
    Response::Complete(
        code,
        json!({"kind": "Status", "code": code, "message": message}).to_string(),
    )
}

#[derive(Default)]
struct Script {
    routes: Vec<(String, VecDeque<Response>)>,
    /// Each request's head and body.
    requests: Vec<String>,
}

pub(crate) struct Server {
    script: Arc<Mutex<Script>>,
    pub(crate) url: String,
    pub(crate) directory: tempfile::TempDir,
}

impl Server {
    pub(crate) fn start() -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let script = Arc::<Mutex<Script>>::default();
        let shared = Arc::clone(&script);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let script = Arc::clone(&shared);
                std::thread::spawn(move || serve(stream, &script));
            }
        });
        Server {
            script,
            url,
            directory: tempfile::tempdir().unwrap(),
        }
    }

    /// Answers requests whose first line contains `pattern`. The last response repeats, and the first route wins.
    pub(crate) fn route(&self, pattern: &str, responses: impl IntoIterator<Item = Response>) {
        self.script
            .lock()
            .unwrap()
            .routes
            .push((pattern.to_owned(), responses.into_iter().collect()));
    }

    pub(crate) fn requests(&self, pattern: &str) -> Vec<String> {
        let script = self.script.lock().unwrap();
        script
            .requests
            .iter()
            .filter(|request| request.contains(pattern))
            .cloned()
            .collect()
    }

    /// Writes a kubeconfig with one context of each name. The first is the current one.
    pub(crate) fn kubeconfig(&self, names: &[&str], user: &Value) -> PathBuf {
        let context =
            |name: &&str| json!({"name": name, "context": {"cluster": "c", "user": "u", "namespace": "shop"}});
        let config = json!({
            "current-context": names[0],
            "clusters": [{"name": "c", "cluster": {"server": self.url}}],
            "users": [{"name": "u", "user": user}],
            "contexts": Vec::from_iter(names.iter().map(context)),
        });
        let path = self.directory.path().join(names[0]);
        std::fs::write(&path, config.to_string()).unwrap();
        path
    }

    pub(crate) fn config(&self) -> ClientConfig {
        ClientConfig {
            kubeconfig: Some(self.kubeconfig(&["dev", "prod"], &json!({"token": "t"}))),
            ..ClientConfig::default()
        }
    }

    pub(crate) async fn client(&self) -> Client {
        Client::connect(&self.config()).await.unwrap()
    }
}

fn serve(mut stream: TcpStream, script: &Mutex<Script>) -> std::io::Result<()> {
    let (mut reader, mut request) = (BufReader::new(stream.try_clone()?), String::new());
    while reader.read_line(&mut request)? > 2 {}
    let length = request
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.by_ref().take(length.unwrap_or(0)).read_to_string(&mut request)?;
    let response = {
        let (mut script, first) = (script.lock().unwrap(), request.lines().next().unwrap_or_default());
        script.requests.push(request.clone());
        match script.routes.iter_mut().find(|(pattern, _)| first.contains(pattern)) {
            Some((_, responses)) if responses.len() > 1 => responses.pop_front().unwrap(),
            Some((_, responses)) => responses[0].clone(),
            None if first.contains("watch=true") => Response::Open(String::new()),
            None => status(404, "no route"),
        }
    };
    let (code, body, missing) = match &response {
        Response::Complete(code, body) => (*code, body, 0),
        Response::Broken(body) | Response::Open(body) => (200, body, 1),
    };
    let length = body.len() + missing;
    write!(
        stream,
        "HTTP/1.1 {code} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    )?;
    if matches!(response, Response::Open(_)) {
        reader.read_line(&mut request)?;
    }
    Ok(())
}

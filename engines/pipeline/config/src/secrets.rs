//! Backends that resolve `SECRET[backend.key]`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::io::{Read, Write};
use std::path::{Component, Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use crate::{ConfigError, Node, decode_all, nearest};

/// The size limit of a backend's response.
const MAX_RESPONSE_BYTES: u64 = 4 * 1024 * 1024;

/// Bytes of a program's standard error that a message shows.
const MAX_STDERR: u64 = 400;

/// The backends that Vector has and this crate does not.
const UNSUPPORTED: [&str; 2] = ["aws_secrets_manager", "test"];

/// One entry of the table `secret`.
#[derive(Debug, Clone, PartialEq)]
pub enum SecretBackend {
    /// A JSON file with an object of strings.
    File {
        /// The file.
        path: PathBuf,
    },
    /// A directory with one file per secret.
    Directory {
        /// The directory.
        path: PathBuf,
        /// Whether to trim trailing whitespace from each file.
        remove_trailing_whitespace: bool,
    },
    /// A program that reads a request on stdin and writes the response to stdout.
    Exec {
        /// The program and its arguments.
        command: Vec<String>,
        /// The time limit of the program.
        timeout: Duration,
        /// For version 1.1 of the protocol: the type and the options that are passed on.
        options: Option<(String, serde_json::Value)>,
    },
}

impl SecretBackend {
    /// Parses a backend's configuration. Fails on an unsupported or unknown backend type, or invalid options.
    pub fn read(node: &Node) -> Result<SecretBackend, Vec<ConfigError>> {
        #[derive(Deserialize)]
        struct FileOptions {
            path: PathBuf,
        }
        #[derive(Deserialize)]
        struct DirectoryOptions {
            path: PathBuf,
            #[serde(default)]
            remove_trailing_whitespace: bool,
        }
        #[derive(Deserialize)]
        struct ExecOptions {
            command: Vec<String>,
            #[serde(default = "five")]
            timeout: u64,
            #[serde(default)]
            protocol: Protocol,
        }
        #[derive(Deserialize, Default)]
        #[serde(tag = "version", rename_all = "snake_case")]
        enum Protocol {
            #[default]
            V1,
            V1_1 {
                backend_type: String,
                backend_config: serde_json::Value,
            },
        }
        fn five() -> u64 {
            5
        }
        let Some(kind) = node.get("type") else {
            return Err(vec![ConfigError::new("missing key `type`").at(node.span)]);
        };
        let fail = |message: String| vec![ConfigError::new(message).at(kind.span).within("type")];
        match kind.as_str() {
            Some("file") => decode_all::<FileOptions>(node).map(|o| SecretBackend::File { path: o.path }),
            Some("directory") => decode_all::<DirectoryOptions>(node).map(|o| SecretBackend::Directory {
                path: o.path,
                remove_trailing_whitespace: o.remove_trailing_whitespace,
            }),
            Some("exec") => {
                let o = decode_all::<ExecOptions>(node)?;
                if o.command.is_empty() {
                    return Err(vec![
                        ConfigError::new("`command` must not be empty")
                            .at(node.get("command").and_then(|n| n.span))
                            .within("command"),
                    ]);
                }
                Ok(SecretBackend::Exec {
                    command: o.command,
                    timeout: Duration::from_secs(o.timeout),
                    options: match o.protocol {
                        Protocol::V1 => None,
                        Protocol::V1_1 {
                            backend_type,
                            backend_config,
                        } => Some((backend_type, backend_config)),
                    },
                })
            }
            Some(name) if UNSUPPORTED.contains(&name) => {
                Err(fail(format!("the secret backend `{name}` is not supported")))
            }
            Some(name) => Err(vec![
                ConfigError::new(format!(
                    "unknown secret backend `{name}`, expected one of `exec`, `file`, `directory`"
                ))
                .suggest(nearest(name, ["exec", "file", "directory"]))
                .at(kind.span)
                .within("type"),
            ]),
            None => Err(fail(format!("expected a name, found {}", kind.kind()))),
        }
    }

    /// Fetches secrets by their keys. Fails if the backend fails, or a secret is missing or empty.
    pub fn fetch(&self, keys: &BTreeSet<String>) -> Result<HashMap<String, String>, ConfigError> {
        match self {
            SecretBackend::File { path } => {
                let text = read(path)?;
                let all: HashMap<String, String> = serde_json::from_str(&text).map_err(|e| {
                    ConfigError::new(format!(
                        "invalid secrets file {}: expected a JSON object of strings: {e}",
                        path.display()
                    ))
                })?;
                keys.iter()
                    .map(|k| match all.get(k) {
                        Some(v) if !v.is_empty() => Ok((k.clone(), v.clone())),
                        Some(_) => Err(ConfigError::new(format!("the secret `{k}` is empty"))),
                        None => Err(ConfigError::new(format!("{} has no secret `{k}`", path.display()))),
                    })
                    .collect()
            }
            SecretBackend::Directory {
                path,
                remove_trailing_whitespace,
            } => keys
                .iter()
                .map(|k| {
                    let below = Path::new(k);
                    if !below
                        .components()
                        .all(|c| matches!(c, Component::Normal(_) | Component::CurDir))
                    {
                        return Err(ConfigError::new(format!(
                            "the secret `{k}` is outside the backend's directory"
                        )));
                    }
                    let text = read(&path.join(below))?;
                    let value = if *remove_trailing_whitespace {
                        text.trim_end()
                    } else {
                        &text
                    };
                    if value.is_empty() {
                        return Err(ConfigError::new(format!("the secret `{k}` is empty")));
                    }
                    Ok((k.clone(), value.to_owned()))
                })
                .collect(),
            SecretBackend::Exec {
                command,
                timeout,
                options,
            } => run_command(command, *timeout, options.as_ref(), keys),
        }
    }
}

fn read(path: &Path) -> Result<String, ConfigError> {
    let fail = |e: std::io::Error| ConfigError::new(format!("cannot read the secrets in {}: {e}", path.display()));
    let mut text = String::new();
    fs::File::open(path)
        .map_err(fail)?
        .take(MAX_RESPONSE_BYTES)
        .read_to_string(&mut text)
        .map_err(fail)?;
    Ok(text)
}

#[derive(Serialize)]
struct Query<'a> {
    version: &'static str,
    secrets: &'a BTreeSet<String>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<&'a serde_json::Value>,
}

#[derive(Deserialize)]
struct SecretResponse {
    value: Option<String>,
    error: Option<String>,
}

fn run_command(
    command: &[String],
    timeout: Duration,
    options: Option<&(String, serde_json::Value)>,
    keys: &BTreeSet<String>,
) -> Result<HashMap<String, String>, ConfigError> {
    let Some((program, arguments)) = command.split_first() else {
        return Err(ConfigError::new("`command` must not be empty"));
    };
    let query = Query {
        version: if options.is_some() { "1.1" } else { "1.0" },
        secrets: keys,
        kind: options.map(|(kind, _)| kind.as_str()),
        config: options.map(|(_, config)| config),
    };
    let query = serde_json::to_vec(&query).map_err(|e| ConfigError::new(e.to_string()))?;
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|e| ConfigError::new(format!("cannot run secret command `{program}`: {e}")))?;
    let result = exchange(&mut child, query, timeout);
    // The program must not outlive the request, whatever the result.
    let _ = child.kill();
    let _ = child.wait();
    let text = result.map_err(|what| ConfigError::new(format!("secret command `{program}` {what}")))?;
    let answers: BTreeMap<String, SecretResponse> = serde_json::from_slice(&text)
        .map_err(|e| ConfigError::new(format!("secret command `{program}` returned an invalid response: {e}")))?;
    keys.iter()
        .map(|k| match answers.get(k) {
            Some(SecretResponse { error: Some(e), .. }) => {
                Err(ConfigError::new(format!("the secret `{k}` was not retrieved: {e}")))
            }
            Some(SecretResponse { value: Some(v), .. }) if !v.is_empty() => Ok((k.clone(), v.clone())),
            Some(_) => Err(ConfigError::new(format!("the secret `{k}` is empty"))),
            None => Err(ConfigError::new(format!("the secret `{k}` was not retrieved"))),
        })
        .collect()
}

fn exchange(child: &mut Child, query: Vec<u8>, timeout: Duration) -> Result<Vec<u8>, String> {
    let (Some(mut input), Some(output), Some(errors)) = (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return Err("has no standard streams".to_owned());
    };
    // A program that does not read its input must not stop us from reading its output.
    thread::spawn(move || input.write_all(&query));
    let gather = |stream: Box<dyn Read + Send>, limit: u64| {
        let (send, receive) = mpsc::channel();
        thread::spawn(move || {
            let mut text = Vec::new();
            let done = stream.take(limit).read_to_end(&mut text);
            let _ = send.send(done.map(|_| text));
        });
        receive
    };
    let output = gather(Box::new(output), MAX_RESPONSE_BYTES);
    let errors = gather(Box::new(errors), MAX_STDERR);
    match output.recv_timeout(timeout) {
        Ok(Ok(text)) if text.is_empty() => {
            let stderr = errors
                .recv_timeout(Duration::from_millis(200))
                .ok()
                .and_then(Result::ok)
                .unwrap_or_default();
            let stderr = String::from_utf8_lossy(&stderr);
            Err(format!("produced no output; stderr: {}", stderr.trim()))
        }
        Ok(Ok(text)) => Ok(text),
        Ok(Err(e)) => Err(format!("produced unreadable output: {e}")),
        Err(_) => Err(format!("timed out after {} s", timeout.as_secs())),
    }
}

/// The backends by name, with the spans of their names.
pub(crate) type Backends = IndexMap<String, (Option<crate::Span>, SecretBackend)>;

/// The keys requested from one backend, and the span of the first reference.
#[derive(Debug, Default)]
pub(crate) struct SecretRequest {
    pub(crate) keys: BTreeSet<String>,
    pub(crate) span: Option<crate::Span>,
}

/// Fetches all referenced secrets. The result is keyed by `backend.key`.
pub(crate) fn fetch_all(
    wanted: &IndexMap<String, SecretRequest>,
    backends: &Backends,
) -> Result<HashMap<String, String>, Vec<ConfigError>> {
    let mut values = HashMap::new();
    let mut errors = Vec::new();
    for (name, SecretRequest { keys, span: place }) in wanted {
        let found = match backends.get(name) {
            None => Err(
                ConfigError::new(format!("secret backend `{name}` is not configured under `secret`"))
                    .suggest(nearest(name, backends.keys().map(String::as_str))),
            ),
            Some((span, backend)) => backend.fetch(keys).map_err(|e| {
                e.related("backend defined here", *span)
                    .within(name.clone())
                    .within("secret")
            }),
        };
        match found {
            Ok(found) => values.extend(found.into_iter().map(|(k, v)| (format!("{name}.{k}"), v))),
            Err(e) => errors.push(e.at(*place)),
        }
    }
    if errors.is_empty() { Ok(values) } else { Err(errors) }
}

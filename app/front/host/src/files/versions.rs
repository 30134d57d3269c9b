//! The stored versions of files for a command: those on the disk, in its tool, and in the account's running sessions.
//!
//! Only a session has the versions with secrets, and knows the state directory of a tool or the demo.

use std::{
    collections::BTreeMap,
    io::{self, BufReader, Read, Write},
    net::Shutdown,
    os::unix::net::UnixStream,
    time::Duration,
};

use qd_command::{Cli, Failure, service, session};
use qd_pane::service::SessionService;
use qd_recorder::Redaction;
use qd_redact::Redactor;
use qd_repair::config_files::{EditGuard, FileContent, Observation, StoredHistory, VersionStore, has_secret};
use serde::{Deserialize, Serialize};

use super::FileWatch;

pub(crate) const SERVICE: SessionService = SessionService::new("files", serve);

const TIMEOUT: Duration = Duration::from_secs(10);
/// Enough for the paths of a service with the most files.
const MAX_REQUEST_BYTES: u64 = 8 << 20;

#[derive(Default, Serialize, Deserialize)]
struct Request {
    paths: Vec<String>,
    /// The service whose stored list of files is wanted too.
    service: Option<String>,
    /// How the current content of the first path was seen, if that is to be stored.
    keep: Option<Observation>,
}

/// The place of a copy.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Storage {
    Disk,
    /// The session's memory, which is lost when the session ends or is upgraded.
    Memory,
}

/// The stored versions of several files.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct StoredFiles {
    /// The files that the service had when a session last listed them.
    pub(crate) listed: Vec<String>,
    /// The versions of those and of the requested files, by path.
    pub(crate) histories: BTreeMap<String, StoredHistory>,
}

impl StoredFiles {
    fn read(store: &VersionStore, request: &Request) -> Self {
        let listed = request
            .service
            .as_deref()
            .map(|name| store.paths(name))
            .unwrap_or_default();
        let mut histories = BTreeMap::new();
        for path in request.paths.iter().chain(&listed) {
            histories.entry(path.clone()).or_insert_with(|| store.history(path));
        }
        Self { listed, histories }
    }

    fn merge(&mut self, other: Self) {
        if self.listed.is_empty() {
            self.listed = other.listed;
        }
        for (path, history) in other.histories {
            self.histories.entry(path).or_default().merge(history);
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Response {
    /// Where the current content was stored, if that was requested and possible.
    kept: Option<Storage>,
    files: StoredFiles,
}

/// Responds to one request. Without a host engine, the stream is closed and the command uses the disk.
fn serve(stream: UnixStream) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    let request: Request = serde_json::from_reader(BufReader::new((&stream).take(MAX_REQUEST_BYTES)))?;
    let Some(watch) = FileWatch::current() else {
        return Ok(());
    };
    let being_written = watch.catch_up(&request.paths);
    let store = watch.store();
    let kept = store.as_ref().filter(|_| being_written.is_empty()).and_then(|store| {
        let observation = request.keep?;
        let file = FileContent::read(request.paths.first()?).ok()?;
        let is_on_disk = store.add(&file, observation, &Redactor::configured());
        Some(if is_on_disk { Storage::Disk } else { Storage::Memory })
    });
    let mut files = store
        .map(|store| StoredFiles::read(&store, &request))
        .unwrap_or_default();
    for path in being_written {
        files.histories.entry(path).or_default().is_being_written = true;
    }
    (&stream).write_all(&serde_json::to_vec(&Response { kept, files })?)
}

impl Request {
    fn send_to_sessions(&self) -> Vec<Response> {
        let streams = service::connect_to_all(SERVICE.name);
        streams.filter_map(|stream| self.exchange(stream)).collect()
    }

    fn send_to_tool(&self) -> Option<Response> {
        self.exchange(service::connect_to_tool(SERVICE.name)?)
    }

    fn exchange(&self, mut stream: UnixStream) -> Option<Response> {
        stream.set_read_timeout(Some(TIMEOUT)).ok()?;
        stream.write_all(&serde_json::to_vec(self).ok()?).ok()?;
        stream.shutdown(Shutdown::Write).ok()?;
        serde_json::from_reader(BufReader::new(stream)).ok()
    }
}

/// A command's access to the versions.
pub(crate) struct Versions {
    /// There is no store while the recorder is off.
    disk: Option<VersionStore>,
    /// The configured rules.
    pub(crate) redactor: Redactor,
}

impl Versions {
    /// Reads the configuration. Fails if a rule of redaction is invalid.
    pub(crate) fn open(cli: &Cli) -> Result<Self, Failure> {
        let config = cli.load_config().config;
        let rules = Redaction::with(config.redact.iter().map(String::as_str)).map_err(Failure::failed)?;
        Ok(Self {
            disk: (config.recorder.is_on()).then(|| VersionStore::new(session::paths().state_dir)),
            redactor: rules.redactor().clone(),
        })
    }

    /// Returns a file's versions.
    pub(crate) fn history(&self, path: &str) -> StoredHistory {
        let mut files = self.read(None, vec![path.to_owned()]);
        files.histories.remove(path).unwrap_or_default()
    }

    /// Returns the versions of these files, and of those that a service had.
    pub(crate) fn read(&self, service: Option<&str>, paths: Vec<String>) -> StoredFiles {
        let request = Request {
            paths,
            service: service.map(str::to_owned),
            keep: None,
        };
        let mut files = StoredFiles::default();
        for response in request.send_to_sessions() {
            files.merge(response.files);
        }
        if let Some(store) = &self.disk {
            files.merge(StoredFiles::read(store, &request));
        }
        let in_tool = request
            .send_to_tool()
            .map(|response| response.files)
            .unwrap_or_default();
        if !in_tool.listed.is_empty() {
            files.listed = in_tool.listed;
        }
        for (path, own) in in_tool.histories {
            let history = files.histories.entry(path).or_default();
            // If a tool has seen an edit, its pane shows that one. Otherwise it knows less than a session or the disk.
            if own.has_change() {
                *history = own;
            } else {
                history.is_being_written |= own.is_being_written;
            }
        }
        files
    }

    /// Stores a file's current content. Fails with the reason why it is not kept.
    pub(crate) fn keep(&self, file: &FileContent, observation: Observation) -> Result<Storage, &'static str> {
        let request = Request {
            paths: vec![file.path.clone()],
            keep: Some(observation),
            ..Request::default()
        };
        // A tool's copies are deleted when it ends.
        let in_tool = request.send_to_tool().and_then(|response| response.kept);
        let kept = self.keep_outside_tool(file, observation, &request.send_to_sessions());
        kept.or_else(|reason| in_tool.map(|_| Storage::Memory).ok_or(reason))
    }

    fn keep_outside_tool(
        &self,
        file: &FileContent,
        observation: Observation,
        responses: &[Response],
    ) -> Result<Storage, &'static str> {
        let mut histories = responses.iter().flat_map(|response| response.files.histories.values());
        if let Some(storage) = responses.iter().find_map(|response| response.kept) {
            return Ok(storage);
        } else if histories.any(|history| history.is_being_written) {
            return Err("it is still being written");
        }
        let store = self.disk.as_ref().filter(|_| responses.is_empty());
        if store
            .ok_or("the recorder is off")?
            .add(file, observation, &self.redactor)
        {
            Ok(Storage::Disk)
        } else if has_secret(&file.bytes, &self.redactor) {
            Err("it has a secret, which only a session keeps")
        } else {
            Err("the state directory cannot be written")
        }
    }

    /// Notes that a file is open in an editor, until the guard is dropped.
    pub(crate) fn start_edit(&self, path: &str) -> Option<EditGuard> {
        self.disk.as_ref()?.start_edit(path)
    }
}

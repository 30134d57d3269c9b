//! The stored versions of files for a command: those of its tool or session, or else those on the disk.
//!
//! Only the session has the versions with secrets, and knows the state directory of a tool or the demo.

use std::{
    io::{self, BufReader, Read, Write},
    net::Shutdown,
    os::unix::net::UnixStream,
    time::Duration,
};

use qd_command::{Cli, Failure, service, session};
use qd_pane::service::SessionService;
use qd_recorder::Redaction;
use qd_redact::Redactor;
use qd_service_files::{FileContent, Version, VersionStore, has_secret};
use serde::{Deserialize, Serialize};

use super::FileWatch;

pub(crate) const SERVICE: SessionService = SessionService::new("files", serve);

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REQUEST_BYTES: u64 = 64 << 10;

#[derive(Serialize, Deserialize)]
struct Request {
    path: String,
    /// Whether the file's current content is stored first.
    keeps: bool,
}

/// The place of a copy.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Storage {
    Disk,
    /// The session's memory, which is lost when the session ends or is upgraded.
    Memory,
}

#[derive(Serialize, Deserialize)]
struct Response {
    /// Where the current content was stored, if that was requested and possible.
    kept: Option<Storage>,
    versions: Vec<Version>,
}

/// Responds to one request. Without a host engine, the stream is closed and the command uses the disk.
fn serve(stream: UnixStream) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    let request: Request = serde_json::from_reader(BufReader::new((&stream).take(MAX_REQUEST_BYTES)))?;
    let Some(watch) = FileWatch::current() else {
        return Ok(());
    };
    let is_on_disk = request.keeps.then(|| watch.keep(&request.path)).flatten();
    let response = Response {
        kept: is_on_disk.map(|is_on_disk| if is_on_disk { Storage::Disk } else { Storage::Memory }),
        versions: watch.versions(&request.path),
    };
    (&stream).write_all(&serde_json::to_vec(&response)?)
}

fn request(path: &str, keeps: bool) -> Option<Response> {
    exchange(service::connect(SERVICE.name)?, path, keeps)
}

fn request_from_tool(path: &str, keeps: bool) -> Option<Response> {
    exchange(service::connect_to_tool(SERVICE.name)?, path, keeps)
}

fn exchange(mut stream: UnixStream, path: &str, keeps: bool) -> Option<Response> {
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    let path = path.to_owned();
    stream
        .write_all(&serde_json::to_vec(&Request { path, keeps }).ok()?)
        .ok()?;
    stream.shutdown(Shutdown::Write).ok()?;
    serde_json::from_reader(BufReader::new(stream)).ok()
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

    /// Returns a file's versions, oldest first.
    pub(crate) fn list(&self, path: &str) -> Vec<Version> {
        // If a tool has seen an edit, its pane shows that one. Otherwise it knows less than a session or the disk.
        let from_tool = request_from_tool(path, false).map_or_else(Vec::new, |response| response.versions);
        if from_tool.len() > 1 {
            return from_tool;
        }
        let from_disk = || self.disk.as_ref().map(|store| store.versions(path));
        let listed = request(path, false)
            .map(|response| response.versions)
            .or_else(from_disk);
        listed.filter(|versions| !versions.is_empty()).unwrap_or(from_tool)
    }

    /// Stores a file's current content. Fails with the reason why it is not kept.
    pub(crate) fn keep(&self, file: &FileContent) -> Result<Storage, &'static str> {
        // A tool's copies are deleted when it ends.
        let in_tool = request_from_tool(&file.path, true).and_then(|response| response.kept);
        let kept = self.keep_outside_tool(file);
        kept.or_else(|reason| in_tool.map(|_| Storage::Memory).ok_or(reason))
    }

    fn keep_outside_tool(&self, file: &FileContent) -> Result<Storage, &'static str> {
        const RECORDER_OFF: &str = "the recorder is off";
        match (request(&file.path, true), &self.disk) {
            (Some(response), _) => response.kept.ok_or(RECORDER_OFF),
            (None, None) => Err(RECORDER_OFF),
            _ if has_secret(&file.bytes, &self.redactor) => Err("it has a secret, which only a session keeps"),
            (None, Some(store)) if store.add(file, &self.redactor) => Ok(Storage::Disk),
            (None, Some(_)) => Err("the state directory cannot be written"),
        }
    }
}

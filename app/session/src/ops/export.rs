//! Exports the recording as incident bundles, asciicast, JSON lines and HAR.

use std::{
    fs::File,
    io::{self, BufWriter, Write as _},
    path::Path,
};

use qd_core::{Cursor, TimeSpec, Timestamp};
use qd_mux::{Action, OnExit, PaneId, PaneSpec};
use qd_os::atomic::{Fsync, StagedFile, unique_path};
use qd_recorder::{Query, Reader, Redaction, bundle, export};

use super::replay;
use crate::session::Session;

/// Writes a private file atomically.
pub(super) fn write_whole<T>(
    path: &Path,
    write: impl FnOnce(&mut BufWriter<&File>) -> io::Result<T>,
) -> Result<T, String> {
    let attempt = || {
        let staged = StagedFile::create(unique_path(path))?;
        let mut out = BufWriter::new(staged.file());
        let result = write(&mut out)?;
        out.into_inner()?;
        staged.commit(path, Fsync::File).map(|()| result)
    };
    attempt().map_err(|e| format!("{}: {e}", path.display()))
}

/// The part of an exported HAR file that holds its count of redacted secrets.
#[derive(serde::Deserialize)]
struct HarSummary {
    log: HarLogSummary,
}

#[derive(serde::Deserialize)]
struct HarLogSummary {
    #[serde(default, rename = "_redacted")]
    redacted: u64,
}

/// Returns why an export from a recording lacks something, if it does.
fn omissions(recording: &qd_pane::Recording, reader: &Reader) -> Option<String> {
    let failure = || {
        Some(format!(
            "the recorder cannot store: {}",
            recording.writer.as_ref()?.stats().trouble?
        ))
    };
    reader.damage().or_else(failure)
}

/// Describes a finished export. An incomplete one is an error, though its file is kept.
fn report(path: &Path, redacted: u64, omissions: Option<String>) -> Result<String, String> {
    let written = format!("{} is written, {}", path.display(), qd_redact::summary(redacted));
    match omissions {
        Some(cause) => Err(format!("{written}, but it is incomplete: {cause}")),
        None => Ok(written + "\n"),
    }
}

impl Session {
    /// Replays a session's recording from a timestamp, in a new tab.
    pub(crate) fn open_recorded(&mut self, session: &str, at: Timestamp) -> Result<(), String> {
        let exe = std::env::current_exe().map_err(|e| format!("cannot find qd's own binary: {e}"))?;
        let file = qd_recorder::recording_path(&self.options.state_dir, session);
        let argv = [
            &exe.to_string_lossy(),
            "--nested",
            "replay",
            "--at",
            &at.to_string(),
            &file.to_string_lossy(),
        ]
        .map(str::to_owned);
        let spec = Some(PaneSpec {
            on_exit: OnExit::Close,
            ..PaneSpec::command(argv.into())
        });
        self.perform(
            None,
            &Action::NewTab {
                name: Some(format!("past of {session}")),
                cwd: None,
                spec,
            }
            .into(),
        )
        .map(drop)
    }

    /// Returns the layout with each pane's track and without commands.
    fn recorded_layout(&self, redaction: &Redaction) -> String {
        let mut model = self.model.clone();
        for info in self.model.panes() {
            if self.model.is_bar(info.id) {
                // Plugin bars are not recorded, so the replay gets the built-in ones.
                model.describe(info.id, PaneSpec::plugin("tab-bar", [].into()));
            } else if let Some(track) = self.track(info.id) {
                let spec = replay::spec(
                    &info.spec.kind,
                    self.source_of(info.id),
                    &redaction.text(info.label()),
                    track,
                );
                model.describe(
                    info.id,
                    PaneSpec {
                        look: info.spec.look,
                        ..spec
                    },
                );
            }
        }
        let layout = qd_config::write_layout(&qd_mux::LayoutSpec {
            tabs: model.dump_layout().tabs,
            ..Default::default()
        });
        // Tabs and panes are often named after their commands.
        let redacted = redaction.redactor().text(&layout);
        if qd_config::parse_layout(&redacted, replay::LAYOUT).is_ok() {
            redacted.into_owned()
        } else {
            String::new()
        }
    }

    pub(super) fn export(
        &mut self,
        pane: PaneId,
        file: &str,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<(), String> {
        let path = self.options.cwd.clone().unwrap_or_default().join(file);
        if path.exists() {
            return Err(format!("{} already exists", path.display()));
        }
        self.record_now();
        let now = self.present();
        let read = |text: &str| TimeSpec::parse(text, &now).map_err(|e| format!("{text}: {e}"));
        let (from, to) = match (from, to, self.cursor()) {
            (None, None, Cursor::Range(from, to)) => (from, to),
            _ => (
                read(from.unwrap_or("1h"))?.start(now.at),
                read(to.unwrap_or("now"))?.end(now.at),
            ),
        };
        if from > to {
            return Err("--from is later than --to".to_owned());
        }
        let rules = self.redaction().map_err(|e| e.to_string())?;
        let work: super::BackgroundTask = match path.extension().and_then(|e| e.to_str()) {
            Some("har") => {
                let har = self
                    .slots
                    .get(&pane)
                    .and_then(|s| s.pane.har(from, to))
                    .ok_or("only a proxy pane has flows")?;
                Box::new(move || {
                    let bytes = har()?;
                    write_whole(&path, |out| out.write_all(&bytes))?;
                    let har: HarSummary = serde_json::from_slice(&bytes).map_err(|e| e.to_string())?;
                    report(&path, har.log.redacted, None)
                })
            }
            Some("cast") if self.has_history(pane) => {
                return Err("this pane's screen is not recorded: export its history as a bundle (.qdb)".to_owned());
            }
            Some("cast") => {
                let (recording, track) = (self.recording()?, self.track(pane).ok_or("this pane has no recording")?);
                Box::new(move || {
                    let reader = recording.open()?;
                    let count = write_whole(&path, |out| {
                        export::redacted_asciicast(&reader, track, from, to, &rules, out)
                    })?;
                    report(&path, count, omissions(&recording, &reader))
                })
            }
            Some("jsonl") => {
                let recording = self.recording()?;
                let query = Query {
                    from,
                    to,
                    ..Query::for_source(self.source_of(pane))
                };
                Box::new(move || {
                    let reader = recording.open()?;
                    let count = write_whole(&path, |out| export::redacted_json_lines(&reader, &query, &rules, out))?;
                    report(&path, count, omissions(&recording, &reader))
                })
            }
            Some("qdb") => {
                let (recording, name, files) = (self.recording()?, self.name.clone(), self.bundle_files(&rules));
                let streams = self.factories.fronts().history_streams();
                Box::new(move || {
                    let extra = bundle::Attachments {
                        about: &[("session", name)],
                        files: &files,
                    };
                    let reader = recording.open()?;
                    let count = bundle::write_with_streams(&reader, from, to, &extra, &streams, &rules, &path)
                        .map_err(|e| e.to_string())?;
                    report(&path, count, omissions(&recording, &reader))
                })
            }
            _ => {
                return Err(
                    "unsupported file extension: expected .qdb (incident bundle), .cast (asciicast), .jsonl or .har"
                        .to_owned(),
                );
            }
        };
        self.ops.slow = Some(work);
        Ok(())
    }

    /// Returns the redacted files that a bundle carries besides the recording.
    fn bundle_files(&self, redaction: &Redaction) -> Vec<(&'static str, Vec<u8>)> {
        // A layout separates a program from its arguments, so `-pPASSWORD` cannot be recognised in its text.
        let mut model = self.model.clone();
        for info in self.model.panes() {
            let command = info
                .spec
                .command
                .as_ref()
                .map(|words| redaction.redactor().arguments(words));
            model.describe(
                info.id,
                PaneSpec {
                    command,
                    ..info.spec.clone()
                },
            );
        }
        let mut config = self.config.clone();
        // A rule may itself be the secret.
        config
            .env
            .values_mut()
            .chain(&mut config.redact)
            .for_each(|value| "[redacted]".clone_into(value));
        let redact = |text: String| redaction.redactor().text(&text).into_owned().into_bytes();
        vec![
            (replay::LAYOUT, self.recorded_layout(redaction).into_bytes()),
            ("layout.kdl", redact(qd_config::write_layout(&model.dump_layout()))),
            ("config.kdl", redact(qd_config::dump(&config, &self.keymap))),
        ]
    }
}

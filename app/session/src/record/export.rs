//! Reads the recording for others: as incident bundles, asciicast, JSON lines, screen dumps and text to search.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufWriter, Write as _},
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

use qd_core::{Cursor, TimeSpec, Timestamp};
use qd_mux::{Action, BundleScreens, Model, OnExit, PaneId, PaneSpec};
use qd_os::atomic::{Fsync, StagedFile, unique_path};
use qd_pane::{LOG_EXCERPTS_FILE, LogExcerpts, Pane as _};
use qd_recorder::{Query, Reader, Redaction, bundle, export};
use qd_search_source::{Kind, Source, Text, Texts};

use super::{Records, redact_layout, redacted_label, redaction};
use crate::{
    builtin::RecordedScreen,
    chrome::{Chrome, Level},
    error::{Error, Result},
    event_loop::BackgroundTask,
    files,
    panes::{Panes, write_dump},
    replay,
    settings::Settings,
};

/// How long `dump-screen` waits for a past state, and the pause between its checks.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);
const LOAD_POLL: Duration = Duration::from_millis(10);
/// How many of the newest recordings are searched, and how many bytes of records and of screens in each.
const MAX_SESSIONS: usize = 16;
const MAX_SEARCHED_BYTES: usize = 4 << 20;
const NO_TRACK: &str = "this pane has no recording";

/// Writes a private file atomically.
pub(super) fn write_whole<T>(path: &Path, write: impl FnOnce(&mut BufWriter<&File>) -> io::Result<T>) -> Result<T> {
    let attempt = || {
        let staged = StagedFile::create(unique_path(path))?;
        let mut out = BufWriter::new(staged.file());
        let result = write(&mut out)?;
        out.into_inner()?;
        staged.commit(path, Fsync::File).map(|()| result)
    };
    attempt().map_err(|e| format!("{}: {e}", path.display()).into())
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
fn report(path: &Path, redacted: u64, omissions: Option<String>) -> Result<String> {
    let written = format!("{} is written, {}", path.display(), qd_redact::summary(redacted));
    match omissions {
        Some(cause) => Err(format!("{written}, but it is incomplete: {cause}").into()),
        None => Ok(written + "\n"),
    }
}

/// Returns the path of a new export.
pub(crate) fn export_path(file: &str, settings: &Settings) -> Result<PathBuf> {
    let path = settings.options().cwd.clone().unwrap_or_default().join(file);
    if files::exists(&path).map_err(|error| Error::Write(path.clone(), error))? {
        return Err(format!("{} already exists", path.display()).into());
    }
    Ok(path)
}

/// Returns the action that replays a session's recording from a timestamp, in a new tab.
pub(crate) fn replay_action(session: &str, at: Timestamp, settings: &Settings) -> Result<Action> {
    let exe = std::env::current_exe().map_err(|e| format!("cannot find qd's own binary: {e}"))?;
    let (file, at) = (
        qd_recorder::recording_path(&settings.options().state_dir, session),
        at.to_string(),
    );
    let argv = [
        &exe.to_string_lossy(),
        "--nested",
        "replay",
        "--at",
        &at,
        &file.to_string_lossy(),
    ];
    let spec = Some(PaneSpec {
        on_exit: OnExit::Close,
        ..PaneSpec::command(argv.map(str::to_owned).into())
    });
    Ok(Action::NewTab {
        name: Some(format!("past of {session}")),
        cwd: None,
        spec,
    })
}

/// Returns the task that saves a filter as a view, which is usable in every pane and command.
pub(crate) fn save_view(filter: Option<String>, name: &str, settings: &Settings) -> Result<BackgroundTask> {
    let filter = filter
        .filter(|filter| !filter.is_empty())
        .ok_or("there is no filter to save")?;
    let file = qd_config::view_file(&settings.user_state_dir(), name)?;
    let message = format!("saved as {name}; @ in a pane applies it\n");
    Ok(Box::new(move || {
        let _failure_shows_below = file.parent().map(qd_os::private::create_dir_all);
        write_whole(&file, |out| out.write_all(filter.as_bytes())).map(|()| message)
    }))
}

/// Runs `dump-screen` for a pane with a history. `request` is repeated until the session responds with the text, as it
/// does once the state at the time cursor has loaded.
pub(crate) fn await_dump(
    request: impl Fn(mpsc::Sender<Result<Option<String>>>),
    path: Option<String>,
) -> Result<String> {
    let deadline = Instant::now() + LOAD_TIMEOUT;
    while Instant::now() < deadline {
        let (reply, text) = mpsc::channel();
        request(reply);
        match text.recv().map_err(|_| "the session has ended")?? {
            Some(text) => return write_dump(text, path),
            None => std::thread::sleep(LOAD_POLL),
        }
    }
    Err("loading the pane's history timed out".into())
}

impl Records {
    /// Returns the task that runs `dump-screen` in a replay, at the time cursor.
    pub(crate) fn dump(&self, pane: PaneId, path: Option<String>) -> Result<BackgroundTask> {
        let (recording, track) = (self.recording()?, self.track(pane).ok_or(NO_TRACK)?);
        let at = self.cursor.get().unwrap_or(self.present().at);
        Ok(Box::new(move || {
            write_dump(RecordedScreen::play(&recording.open()?, track, at).screen_text(), path)
        }))
    }

    /// Returns the recorded text that no open pane has: other sessions, earlier ones of this name, and closed panes.
    pub(crate) fn past_sessions(&self, settings: &Settings, chrome: &mut Chrome) -> Arc<dyn Source> {
        let text = |(name, _): (String, _)| {
            let path = qd_recorder::recording_path(&settings.options().state_dir, &name);
            let own = name == settings.name();
            let to = if own {
                Timestamp(0).after(settings.created())
            } else {
                Timestamp(i64::MAX)
            };
            let open: Vec<_> = self.tracks.values().filter(|_| own).map(|open| open.track).collect();
            Text::later(name.clone(), format!("recording of {name}"), move || {
                let lines = Reader::open(&path)
                    .and_then(|reader| export::text(&reader, to, MAX_SEARCHED_BYTES, |track| !open.contains(&track)))
                    .unwrap_or_default();
                let bytes = lines.iter().flat_map(|(_, line)| line.bytes().chain(*b"\n")).collect();
                (bytes, lines.iter().map(|(at, _)| at.0.cast_unsigned()).collect())
            })
        };
        let state = settings.options().state_dir.clone();
        let recorded = files::with_path(state.join("recordings"), move |_| Ok(qd_recorder::sessions(&state)));
        let recorded =
            recorded.inspect_err(|error| chrome.report(Level::Warn, format!("recordings are not searched: {error}")));
        let recorded = recorded.unwrap_or_default().into_iter().take(MAX_SESSIONS);
        Arc::new(Texts::new(Kind::Recorded, recorded.map(text).collect()))
    }

    /// Returns the layout with each pane's track and without commands.
    fn recorded_layout(&self, redaction: &Redaction, live: &Model) -> String {
        let mut model = live.clone();
        for info in live.panes() {
            if live.is_bar(info.id) {
                // Plugin bars are not recorded, so the replay gets the built-in ones.
                model.describe(info.id, PaneSpec::plugin("tab-bar", [].into()));
            } else if let Some(track) = self.track(info.id) {
                let spec = replay::spec(
                    &info.spec.kind,
                    self.source_of(info.id),
                    &redacted_label(info, redaction.redactor()),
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
        let mut layout = qd_mux::LayoutSpec {
            tabs: model.dump_layout().tabs,
            ..Default::default()
        };
        redact_layout(&mut layout, Some(redaction.redactor()));
        let layout = qd_config::write_layout(&layout);
        let redacted = redaction.redactor().text(&layout);
        if qd_config::parse_layout(&redacted, replay::LAYOUT).is_ok() {
            redacted.into_owned()
        } else {
            String::new()
        }
    }

    /// Returns the task that exports a time range in the format of the path's extension.
    pub(crate) fn export(
        &self,
        pane: PaneId,
        path: PathBuf,
        (from, to): (Option<&str>, Option<&str>),
        model: &Model,
        panes: &Panes,
        settings: &Settings,
    ) -> Result<BackgroundTask> {
        let now = self.present();
        let read = |text: &str| TimeSpec::parse(text, &now).map_err(|e| format!("{text}: {e}"));
        let has_start = from.is_some() || matches!(self.position(), Cursor::Range(..));
        let (from, to) = match (from, to, self.position()) {
            (None, None, Cursor::Range(from, to)) => (from, to),
            _ => (
                read(from.unwrap_or("1h"))?.start(now.at),
                read(to.unwrap_or("now"))?.end(now.at),
            ),
        };
        if from > to {
            return Err("--from is later than --to".into());
        }
        let rules = redaction(settings).map_err(Error::refused)?;
        let work: BackgroundTask = match path.extension().and_then(|e| e.to_str()) {
            Some("har") => {
                let har = panes
                    .pane(pane)
                    .and_then(|pane| pane.recordable().har(from, to))
                    .ok_or("only a proxy pane has flows")?;
                Box::new(move || {
                    let bytes = har()?;
                    write_whole(&path, |out| out.write_all(&bytes))?;
                    let har: HarSummary = serde_json::from_slice(&bytes).map_err(Error::refused)?;
                    report(&path, har.log.redacted, None)
                })
            }
            Some("cast") if panes.has_history(pane) => {
                return Err("this pane's screen is not recorded: export its history as a bundle (.qdb)".into());
            }
            Some("cast") => {
                let (recording, track) = (self.recording()?, self.track(pane).ok_or(NO_TRACK)?);
                Box::new(move || {
                    let reader = recording.open()?;
                    let count = write_whole(&path, |out| export::asciicast(&reader, track, from, to, &rules, out))?;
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
                    let count = write_whole(&path, |out| export::json_lines(&reader, &query, &rules, out))?;
                    report(&path, count, omissions(&recording, &reader))
                })
            }
            Some("qdb") => {
                let logs = self.log_excerpts(has_start.then_some(from), to, panes);
                let write = self.bundle_writer(from, to, logs, BundleScreens::All, model, settings)?;
                Box::new(move || write(&path))
            }
            _ => {
                return Err(
                    "unsupported file extension: expected .qdb (incident bundle), .cast (asciicast), .jsonl or .har"
                        .into(),
                );
            }
        };
        Ok(work)
    }

    /// Returns the last lines of the recorded log panes, by source. Only lines that arrive in a pane become records.
    pub(super) fn log_excerpts(
        &self,
        from: Option<Timestamp>,
        to: Timestamp,
        panes: &Panes,
    ) -> BTreeMap<String, LogExcerpts> {
        let recorded = panes
            .iter()
            .filter(|(id, slot)| slot.is_alive() && !self.is_left_out(*id));
        let all = recorded.map(|(id, slot)| {
            let excerpts = slot.pane().recordable().log_excerpts(from, to);
            (self.source_of(id).to_owned(), excerpts)
        });
        all.filter(|(_, excerpts)| !excerpts.is_empty()).collect()
    }

    /// Returns a function that writes a time range as a bundle, on any thread.
    pub(super) fn bundle_writer(
        &self,
        from: Timestamp,
        to: Timestamp,
        logs: BTreeMap<String, LogExcerpts>,
        screens: BundleScreens,
        model: &Model,
        settings: &Settings,
    ) -> Result<impl Fn(&Path) -> Result<String> + Send + use<>> {
        let rules = redaction(settings).map_err(Error::refused)?;
        let (recording, name, files) = (
            self.recording()?,
            settings.name().to_owned(),
            self.bundle_files(&rules, model, settings),
        );
        // The recording does not store a track's kind, so one that only an earlier server saw is left out too.
        let engines = self.is_engine_track.iter().filter(|(_, is_engine)| **is_engine);
        let tracks = (screens == BundleScreens::Engines).then(|| Vec::from_iter(engines.map(|(track, _)| *track)));
        let streams = settings.fronts().exported_streams();
        Ok(move |path: &Path| {
            let redact = |text: &str| rules.redactor().text(text).into_owned();
            let redact_all = |excerpts: &LogExcerpts| {
                serde_json::Value::from_iter(excerpts.iter().map(|(name, text)| (redact(name), redact(text))))
            };
            let mut files = files.clone();
            if !logs.is_empty() {
                let json = serde_json::Value::from_iter(
                    logs.iter()
                        .map(|(source, excerpts)| (redact(source), redact_all(excerpts))),
                );
                files.push((LOG_EXCERPTS_FILE, json.to_string().into_bytes()));
            }
            let mut about = vec![("session", name.clone())];
            about.extend(tracks.is_some().then(|| ("terminals", "left out".to_owned())));
            let extra = bundle::Attachments {
                about: &about,
                files: &files,
                tracks: tracks.as_deref(),
            };
            let reader = recording.open()?;
            let count = bundle::write(&reader, from, to, &extra, &streams, &rules, path).map_err(Error::refused)?;
            report(path, count, omissions(&recording, &reader))
        })
    }

    /// Returns the redacted files that a bundle carries besides the recording.
    fn bundle_files(&self, redaction: &Redaction, live: &Model, settings: &Settings) -> Vec<(&'static str, Vec<u8>)> {
        let mut layout = live.dump_layout();
        redact_layout(&mut layout, Some(redaction.redactor()));
        let mut config = settings.config().clone();
        // A rule may itself be the secret.
        config
            .env
            .values_mut()
            .chain(&mut config.redact)
            .for_each(|value| "[redacted]".clone_into(value));
        let redact = |text: String| redaction.redactor().text(&text).into_owned().into_bytes();
        vec![
            (replay::LAYOUT, self.recorded_layout(redaction, live).into_bytes()),
            ("layout.kdl", redact(qd_config::write_layout(&layout))),
            ("config.kdl", redact(qd_config::dump(&config, settings.keymap()))),
        ]
    }
}

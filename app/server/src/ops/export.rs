//! The recording for others: incident bundles, panes as asciicast, JSON lines and HAR, and past sessions as text to search.

use std::{
    fs::File,
    io::{self, BufWriter, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    sync::Arc,
    time::UNIX_EPOCH,
};

use qd_core::{Cursor, Timestamp, When};
use qd_mux::{Action, OnExit, PaneId, PaneSpec};
use qd_recorder::{Query, Reader, Redaction, bundle, export};
use qd_search_live::{Kind, Source, Text, Texts};

use super::replay;
use crate::session::Session;

/// The recordings that are searched, the newest first, and the bytes of records and of screens of each.
const SESSIONS: usize = 16;
const SEARCHED: usize = 4 << 20;

/// Writes a file that only this person can read, whole or not at all.
pub(super) fn write_whole(
    path: &Path,
    write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>,
) -> Result<(), String> {
    let new = path.with_added_extension(format!("{}.new", std::process::id()));
    let attempt = || {
        let mut out = BufWriter::new(File::options().write(true).create_new(true).mode(0o600).open(&new)?);
        write(&mut out)?;
        out.into_inner()?.sync_all()?;
        std::fs::rename(&new, path)
    };
    attempt().map_err(|e| {
        let _ = std::fs::remove_file(&new);
        format!("{}: {e}", path.display())
    })
}

/// What the recordings have that no pane of this session does: other sessions, earlier ones of its name, closed panes.
pub(crate) fn past_sessions(session: &Session) -> Arc<dyn Source> {
    let text = |(name, _): (String, _)| {
        let path = qd_recorder::place(&session.options.state_dir, &name);
        let own = name == session.name;
        let to = if own {
            Timestamp(0).after(session.created.duration_since(UNIX_EPOCH).unwrap_or_default())
        } else {
            Timestamp(i64::MAX)
        };
        let open: Vec<_> = session
            .slots
            .keys()
            .filter(|_| own)
            .filter_map(|id| session.track(*id))
            .collect();
        Text::later(name.clone(), format!("recording of {name}"), move || {
            let lines = Reader::open(&path)
                .and_then(|reader| export::text(&reader, to, SEARCHED, |track| !open.contains(&track)))
                .unwrap_or_default();
            let bytes = lines.iter().flat_map(|(_, line)| line.bytes().chain([b'\n'])).collect();
            (bytes, lines.iter().map(|(at, _)| at.0.cast_unsigned()).collect())
        })
    };
    let recorded = qd_recorder::sessions(&session.options.state_dir)
        .into_iter()
        .take(SESSIONS);
    Arc::new(Texts::new(Kind::Recorded, recorded.map(text).collect()))
}

impl Session {
    /// Replays a session's recording at a moment, in a new tab.
    pub(crate) fn open_recorded(&mut self, session: &str, at: Timestamp) -> Result<(), String> {
        let exe = std::env::current_exe().map_err(|e| format!("qd could not find its own binary: {e}"))?;
        let file = qd_recorder::place(&self.options.state_dir, session);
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

    /// The layout with each pane's track, and nothing in it that would run.
    fn recorded_layout(&self, redaction: &Redaction) -> String {
        let mut model = self.model.clone();
        for info in self.model.panes() {
            if let Some(track) = self.track(info.id) {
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
        qd_config::write_layout(&qd_mux::LayoutSpec {
            tabs: model.dump_layout().tabs,
            ..Default::default()
        })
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
            return Err(format!("{} is there already", path.display()));
        }
        self.record_now();
        let now = self.present();
        let read = |text: &str| When::parse(text, &now).map_err(|e| format!("{text}: {e}"));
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
        let said = format!("{} is written\n", path.display());
        let work: Box<dyn FnOnce() -> Result<(), String> + Send> = match path.extension().and_then(|e| e.to_str()) {
            Some("har") => {
                let har = self
                    .slots
                    .get(&pane)
                    .and_then(|s| s.pane.har(from, to))
                    .ok_or("only a proxy pane has flows")?;
                Box::new(move || har().and_then(|bytes| write_whole(&path, |out| out.write_all(&bytes))))
            }
            Some("cast") => {
                let (recording, track) = (self.recording()?, self.track(pane).ok_or("this pane has no tape")?);
                Box::new(move || {
                    recording
                        .open()
                        .and_then(|r| write_whole(&path, |out| export::asciicast(&r, track, from, to, out)))
                })
            }
            Some("jsonl") => {
                let (recording, query) = (
                    self.recording()?,
                    Query {
                        from,
                        to,
                        ..Query::of_source(self.source_of(pane))
                    },
                );
                Box::new(move || {
                    recording
                        .open()
                        .and_then(|r| write_whole(&path, |out| export::json_lines(&r, &query, out)))
                })
            }
            Some("qdb") => {
                let (recording, name, files) = (self.recording()?, self.name.clone(), self.bundle_files()?);
                Box::new(move || {
                    let extra = bundle::Extra {
                        about: &[("session", name)],
                        files: &files,
                    };
                    bundle::write(&recording.open()?, from, to, &extra, &path).map_err(|e| e.to_string())
                })
            }
            _ => {
                return Err(
                    "the file's name says what it is: .qdb (incident bundle), .cast (asciicast), .jsonl or .har"
                        .to_owned(),
                );
            }
        };
        self.ops.slow = Some(Box::new(move || work().map(|()| said)));
        Ok(())
    }

    /// What a bundle carries beside the recording, with secrets covered.
    fn bundle_files(&self) -> Result<Vec<(&'static str, Vec<u8>)>, String> {
        let redaction = Redaction::with(self.config.redact.iter().map(String::as_str)).map_err(|e| e.to_string())?;
        let mut config = self.config.clone();
        // A rule may be the very secret.
        config
            .env
            .values_mut()
            .chain(&mut config.redact)
            .for_each(|value| "[redacted]".clone_into(value));
        let covered = |text: String| redaction.text(&text).into_owned().into_bytes();
        Ok(vec![
            (replay::LAYOUT, self.recorded_layout(&redaction).into_bytes()),
            (
                "layout.kdl",
                covered(qd_config::write_layout(&self.model.dump_layout())),
            ),
            ("config.kdl", covered(qd_config::dump(&config, &self.keymap))),
        ])
    }
}

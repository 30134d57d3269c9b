//! Loads the state of a server at a past time. All of it blocks.

use std::{error::Error, sync::Arc, time::Duration};

use parking_lot::Mutex;
use qd_core::Timestamp;
use qd_database::{
    history::{Entry, History, SEGMENT_PERIOD, ServerName},
    model::Snapshot,
};
use qd_pane::Recording;

use super::ServerData;
use crate::recording::STREAM;

/// The time before the cursor that is read from a recording, for the chart of the load.
const LOAD_PERIOD: Duration = Duration::from_secs(600);
/// No earlier segment is read once the entries take this much memory.
const MAX_READ_BYTES: usize = 64 << 20;
const NO_SAMPLE: &str = "The server was not sampled at this time.";

/// The way to choose among the servers of a recording.
#[derive(Clone)]
pub(super) enum ServerChoice {
    /// The one with this [`ServerName::key`].
    Key(String),
    /// The one that this title of a pane names. The tab that a replay adds for the stream names none, and gets any.
    Title(String),
}

impl ServerChoice {
    fn choose<'a>(&self, mut servers: impl Iterator<Item = &'a ServerName>) -> Option<&'a ServerName> {
        match self {
            Self::Key(key) => servers.find(|server| server.key == *key),
            // The key keeps the choice the same while the cursor moves.
            Self::Title(title) if title == STREAM.name => servers.max_by_key(|server| &server.key),
            Self::Title(title) => servers
                .filter(|server| is_named_in(title, &server.shown))
                .max_by_key(|server| (server.shown.len(), &server.key)),
        }
    }
}

/// Returns whether a part of a title is the name, and not another that only contains it.
fn is_named_in(title: &str, name: &str) -> bool {
    let mut rests = title.split(" \u{25b8} ").filter_map(|part| part.strip_prefix(name));
    rests.any(|rest| rest.is_empty() || rest.starts_with(' '))
}

/// The state at a time, with the history that leads up to it.
#[derive(Clone, Default)]
pub(super) struct Past {
    pub(super) data: ServerData,
    /// The server's name, if it is from a recording.
    pub(super) name: String,
    /// The time of the sample, or else that of the cursor.
    pub(super) time: Timestamp,
    pub(super) history: Arc<Mutex<History>>,
}

/// Returns the recorded entries of all servers that lead up to a time. Beyond `max_bytes`, the oldest are left out.
fn read_entries(recording: &Recording, at: Timestamp, max_bytes: usize) -> Result<Vec<Entry>, Box<dyn Error>> {
    let reader = recording.open()?;
    let start = at.before(LOAD_PERIOD + SEGMENT_PERIOD);
    let mut segments = reader.stream_segments(STREAM.name)?;
    segments.retain(|segment| segment.last >= start && segment.first <= at);
    let mut entries = Vec::new();
    let mut total_bytes = 0;
    for segment in segments.iter().rev() {
        for (time, bytes) in reader.stream_entries(segment)?.into_iter().rev() {
            if time <= at {
                let entry = Entry::parse(time, bytes)?;
                total_bytes += entry.memory_bytes();
                entries.push(entry);
            }
        }
        if total_bytes >= max_bytes {
            break;
        }
    }
    entries.reverse();
    Ok(entries)
}

impl Past {
    pub(super) fn from_notice(notice: String) -> Self {
        let data = ServerData {
            notice: Some(notice),
            ..ServerData::default()
        };
        Self {
            data,
            ..Self::default()
        }
    }

    pub(super) fn from_history(history: Arc<Mutex<History>>, at: Timestamp) -> Self {
        // Drawing takes the same lock.
        let excerpt = history.lock().excerpt(at);
        let (snapshot, notice) = match excerpt.at(at) {
            Ok(Some(snapshot)) => (Some(snapshot), None),
            Ok(None) => (None, Some(NO_SAMPLE.to_owned())),
            Err(error) => (None, Some(format!("cannot load the history: {error}"))),
        };
        Self {
            time: snapshot.as_ref().map_or(at, |snapshot: &Snapshot| snapshot.time),
            data: ServerData {
                snapshot: Arc::new(snapshot.unwrap_or_default()),
                notice,
            },
            name: String::new(),
            history,
        }
    }

    pub(super) fn from_recording(recording: &Recording, choice: &ServerChoice, at: Timestamp) -> Self {
        let entries = match read_entries(recording, at, MAX_READ_BYTES) {
            Ok(entries) => entries,
            Err(error) => return Self::from_notice(format!("cannot load the history: {error}")),
        };
        let Some(server) = choice
            .choose(entries.iter().filter_map(Entry::keyframe_server))
            .cloned()
        else {
            return Self::from_notice(NO_SAMPLE.to_owned());
        };
        let mut history = History::default();
        for entry in entries {
            // The other entries of another server continue no segment that the history has.
            if entry.keyframe_server().is_none_or(|own| *own == server) {
                history.push(entry);
            }
        }
        Self {
            name: server.shown,
            ..Self::from_history(Arc::new(Mutex::new(history)), at)
        }
    }
}

#[cfg(test)]
mod tests {
    use qd_database::{
        error::Reading,
        history::Encoder,
        model::{ClientAddress, Session},
    };
    use qd_recorder::{Reader, Recorder, Redaction, Settings, bundle};
    use qd_redact::Redactor;

    use super::*;

    fn blocker(past: &Past) -> Option<(u64, String)> {
        let Reading::Read(_, sessions) = &past.data.snapshot.sessions else {
            return None;
        };
        sessions
            .first()
            .map(|session| (session.id, session.client.label.clone()))
    }

    /// Records three minutes of two servers, each with one session whose ID tells the server and the second.
    fn record(path: &std::path::Path, start: Timestamp) -> Recording {
        let recorder = Recorder::open(path, Settings::default()).unwrap();
        let mut servers = [("orders", 1000, 0), ("billing", 2000, 25)].map(|(name, first_id, first_second)| {
            let name = ServerName {
                key: format!("{name}.service"),
                shown: name.to_owned(),
            };
            (Encoder::new(name), first_id, first_second)
        });
        for second in 0..180 {
            let time = start.after(Duration::from_secs(second));
            for (encoder, first_id, _) in servers.iter_mut().filter(|(.., first)| second >= *first) {
                let session = Session {
                    id: *first_id + second,
                    is_active: true,
                    client: ClientAddress {
                        label: "acme".to_owned(),
                        ..ClientAddress::default()
                    },
                    ..Session::default()
                };
                let snapshot = Snapshot {
                    time,
                    sessions: Reading::Read(time, Arc::new(vec![session])),
                    ..Snapshot::default()
                };
                let entry = encoder.encode(&snapshot, &Redactor::default()).unwrap();
                recorder.append(STREAM.name, time, &entry.bytes, entry.keyframe_server().is_some());
            }
        }
        Recording {
            path: path.to_owned(),
            writer: Some(Arc::new(recorder)),
            end: None,
        }
    }

    #[test]
    fn a_title_gets_no_other_server() {
        let servers = ["orders", "orders-new"].map(|name| ServerName {
            key: name.to_owned(),
            shown: name.to_owned(),
        });
        for (title, expected) in [
            ("store \u{25b8} orders \u{25b8} shop", Some("orders")),
            ("store \u{25b8} orders-old", None),
            ("store \u{25b8} billing", None),
            ("db", Some("orders-new")),
        ] {
            let chosen = ServerChoice::Title(title.to_owned()).choose(servers.iter());
            assert_eq!(chosen.map(|server| server.key.as_str()), expected, "{title}");
        }
    }

    #[test]
    fn the_newest_entries_are_read_within_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let start = qd_kit::now().at.before(Duration::from_secs(300));
        let recording = record(&dir.path().join("session.db"), start);
        let end = start.after(Duration::from_secs(180));
        let [all, newest] = [MAX_READ_BYTES, 1].map(|max_bytes| read_entries(&recording, end, max_bytes).unwrap());
        assert!(newest.len() < all.len() / 2 && newest[0].keyframe_server().is_some());
        assert_eq!(newest.last().unwrap().bytes, all.last().unwrap().bytes);
    }

    #[test]
    fn a_recording_and_its_bundle_have_each_servers_sessions_at_the_cursor() {
        let dir = tempfile::tempdir().unwrap();
        let start = Timestamp(qd_kit::now().at.0 / 1_000_000_000 * 1_000_000_000).before(Duration::from_secs(300));
        let at = |second| start.after(Duration::from_secs(second));
        let recording = record(&dir.path().join("session.db"), start);
        let orders = ServerChoice::Key("orders.service".to_owned());
        let billing = ServerChoice::Title("store \u{25b8} billing".to_owned());
        for second in [30, 60, 90, 179] {
            let load = |choice| blocker(&Past::from_recording(&recording, choice, at(second)));
            assert_eq!(load(&orders), Some((1000 + second, "acme".to_owned())));
            assert_eq!(load(&billing), Some((2000 + second, "acme".to_owned())));
        }
        let later = Past::from_recording(&recording, &orders, at(200));
        assert_eq!((blocker(&later), later.data.notice.as_deref()), (None, Some(NO_SAMPLE)));

        let exported = Recording {
            path: dir.path().join("incident.qdb"),
            writer: None,
            end: None,
        };
        let reader = Reader::open(&recording.path).unwrap();
        let rules = Redaction::with(["acme"]).unwrap();
        let extra = bundle::Attachments::default();
        bundle::write(&reader, at(0), at(179), &extra, &[STREAM], &rules, &exported.path).unwrap();
        let past = Past::from_recording(&exported, &billing, at(150));
        assert_eq!(blocker(&past), Some((2150, qd_redact::MARKER.to_owned())));
        assert_eq!(past.name, "billing");
    }
}

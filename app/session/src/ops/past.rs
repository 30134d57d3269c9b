//! Recordings of past sessions as text to search.

use std::{sync::Arc, time::UNIX_EPOCH};

use qd_core::Timestamp;
use qd_recorder::{Reader, export};
use qd_search_live::{Kind, Source, Text, Texts};

use crate::session::Session;

/// How many of the newest recordings are searched, and how many bytes of records and of screens in each.
const MAX_SESSIONS: usize = 16;
const MAX_SEARCHED_BYTES: usize = 4 << 20;

/// Returns the recorded text that no open pane has: other sessions, earlier ones of this name, and closed panes.
pub(crate) fn past_sessions(session: &Session) -> Arc<dyn Source> {
    let text = |(name, _): (String, _)| {
        let path = qd_recorder::recording_path(&session.options.state_dir, &name);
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
                .and_then(|reader| export::text(&reader, to, MAX_SEARCHED_BYTES, |track| !open.contains(&track)))
                .unwrap_or_default();
            let bytes = lines.iter().flat_map(|(_, line)| line.bytes().chain([b'\n'])).collect();
            (bytes, lines.iter().map(|(at, _)| at.0.cast_unsigned()).collect())
        })
    };
    let recorded = qd_recorder::sessions(&session.options.state_dir)
        .into_iter()
        .take(MAX_SESSIONS);
    Arc::new(Texts::new(Kind::Recorded, recorded.map(text).collect()))
}

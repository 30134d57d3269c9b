//! Draws the pane on made-up samples.

mod endings;
mod exports;
mod sessions;
mod states;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::Timestamp;
use qd_database::{
    DatabaseError,
    connection::{LocalServer, Login, Target},
    control::{EndOutcome, EndReport, EndRequest, Ending},
    error::Reading,
    model::{
        ConnectionUse, LinkKind, Origin, Pool, Product, Progress, Replication, ReplicationLink, ServerInfo, Session,
        SessionStamp, Snapshot, StatementLoad, StatementSource, Statements, TableStats, Tables,
    },
    monitor::{Command, Reply},
    statement::{Dialect, Statement},
    verdict::{Fault, Health, Verdict},
};
use qd_frame::{ColorDepth, Frame};
use qd_kit::{Focus, PaneEvent, ResourcePane, TimeCursor, verbs::VerbSupport};
use qd_mux::PaneSpec;
use qd_pane::{Pane, view::pane_spec};
use qd_tty::{Chord, InputEvent, KeyEvent, Size};
use qd_ui::{Glyphs, ResolvedTheme, Theme};

use super::{commands::sudo_pane, named_target, view::DatabaseView};
use crate::source::Source;

/// The inside of a zoomed pane on a screen of 80x24.
const SMALL: Size = Size::new(78, 20);
const LITERAL: &str = "plum4711";
const START: Timestamp = Timestamp(1_700_000_000_000_000_000);

struct Console {
    pane: ResourcePane<DatabaseView>,
    time: TimeCursor,
    /// The time of the next sample.
    now: Timestamp,
}

impl Console {
    fn new() -> Self {
        Self::with_target(Target::Local(LocalServer {
            service: "postgresql@main.service".to_owned(),
            name: "postgresql-main".to_owned(),
            ..LocalServer::default()
        }))
    }

    fn with_target(target: Target) -> Self {
        let view = DatabaseView::new(Source::without_monitor(target), None, true);
        let time = TimeCursor::default();
        let mut pane = ResourcePane::new(view, time.clone(), Arc::new(|| {}));
        pane.cx.set_verb_support(VerbSupport::new(String::new, |_| None));
        Self { pane, time, now: START }
    }

    /// Publishes the next second's sample, and returns the screen.
    fn sample(&mut self, snapshot: Snapshot) -> String {
        self.pane.view.source.publish(Snapshot {
            time: self.now,
            ..snapshot
        });
        self.now = self.now.after(Duration::from_secs(1));
        self.draw()
    }

    fn draw_at(&mut self, size: Size) -> String {
        let theme = ResolvedTheme::new(&Theme::builtin("nord").unwrap(), ColorDepth::True, Glyphs::Unicode);
        let mut frame = Frame::new(size);
        let area = frame.area();
        self.pane.draw(&mut frame, area, &theme, Focus::Focused);
        frame.to_text()
    }

    fn draw(&mut self) -> String {
        self.draw_at(SMALL)
    }

    /// Presses keys, separated by blanks, and returns the screen. A word that is not a key is pasted.
    fn press(&mut self, keys: &str) -> String {
        for word in keys.split(' ') {
            self.pane.input(&match word.parse::<Chord>() {
                Ok(chord) => InputEvent::Key(KeyEvent::new(chord.key, chord.mods)),
                Err(_) => InputEvent::Paste(word.as_bytes().to_vec()),
            });
        }
        self.draw()
    }

    fn wait_for(&mut self, text: &str) -> String {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let screen = self.draw();
            if screen.contains(text) {
                return screen;
            }
            assert!(Instant::now() < deadline, "no `{text}` in:\n{screen}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn selected(&self) -> &str {
        &self.pane.cx.selected_row().unwrap().key
    }

    fn keys(&self) -> Vec<&str> {
        self.pane.cx.rows().iter().map(|row| row.key.as_str()).collect()
    }

    /// Returns the pane that the last action has opened.
    fn opened(&mut self) -> PaneSpec {
        let opened = |event| match event {
            PaneEvent::Do(action) => qd_pane::guard::opened_pane(&action).cloned(),
            _ => None,
        };
        self.pane.take_events().into_iter().find_map(opened).unwrap()
    }
}

/// Asserts that a screen has these texts in this order, however many blanks are between their words.
#[track_caller]
fn assert_shows(screen: &str, texts: &[&str]) {
    let words = Vec::from_iter(screen.split_whitespace()).join(" ");
    let mut rest = words.as_str();
    for text in texts {
        let found = rest.split_once(text);
        assert!(found.is_some(), "no `{text}` in:\n{screen}");
        rest = found.unwrap().1;
    }
}

fn idle(id: u64, client: &str) -> Session {
    Session {
        id,
        stamp: SessionStamp {
            session: format!("start-{id}"),
            ..SessionStamp::default()
        },
        user: "app".to_owned(),
        database: "shop".to_owned(),
        origin: Some(Origin {
            name: client.to_owned(),
            service: Some(format!("{client}.service")),
            process: None,
        }),
        ..Session::default()
    }
}

fn active(id: u64, client: &str, sql: &str, seconds: f64) -> Session {
    Session {
        is_active: true,
        statement: Statement::new(sql, Dialect::Postgres),
        literal_text: Some(sql.into()),
        seconds,
        transaction_seconds: Some(seconds),
        ..idle(id, client)
    }
}

fn waiting(session: Session, blocker: u64) -> Session {
    Session {
        wait: "Lock:relation".to_owned(),
        locked_object: Some("orders".to_owned()),
        blockers: vec![blocker],
        ..session
    }
}

fn healthy(sessions: Vec<Session>) -> Snapshot {
    Snapshot {
        server: Some(ServerInfo {
            version: "18.1".to_owned(),
            ..ServerInfo::default()
        }),
        verdict: Verdict {
            health: Health::Healthy,
            headline: "healthy".to_owned(),
            ..Verdict::default()
        },
        connections: Some(ConnectionUse {
            used: sessions.len() as u64,
            limit: 100,
        }),
        sessions: Reading::Read(START, Arc::new(sessions)),
        ..Snapshot::default()
    }
}

fn chain_sessions() -> Vec<Session> {
    let mut blocker = active(4211, "report", &format!("update orders set note = '{LITERAL}'"), 360.0);
    blocker.is_active = false;
    blocker.user = "batch".to_owned();
    blocker.stamp.transaction = Some("first".to_owned());
    let migration = waiting(active(4290, "migrate", "alter table orders add note text", 48.0), 4211);
    let reader = |id| {
        waiting(
            active(id, "shop", &format!("select id from orders where id = {id}"), 44.0),
            4290,
        )
    };
    let mut sessions = vec![idle(1, "shop"), idle(2, "receipts"), idle(3, "shop")];
    sessions.extend((4301..4305).map(reader));
    sessions.extend([migration, blocker]);
    sessions
}

fn locked(sessions: Vec<Session>) -> Snapshot {
    let mut fault = Fault {
        session: Some(4211),
        health: Health::Failing,
        ..Fault::default()
    };
    fault.condition.summary = "sessions wait behind 4211".to_owned().into();
    Snapshot {
        verdict: Verdict {
            health: Health::Failing,
            headline: "5 sessions wait for a lock".to_owned(),
            faults: vec![fault],
            ..Verdict::default()
        },
        ..healthy(sessions)
    }
}

fn failed(error: &DatabaseError) -> Snapshot {
    Snapshot {
        verdict: Verdict {
            headline: format!("cannot tell: {error}"),
            error: Some(error.clone()),
            ..Verdict::default()
        },
        sessions: Reading::Failed(error.clone()),
        statements: Reading::Failed(error.clone()),
        replication: Reading::Failed(error.clone()),
        tables: Reading::Failed(error.clone()),
        ..Snapshot::default()
    }
}

fn locked_console() -> Console {
    let mut console = Console::new();
    console.sample(locked(chain_sessions()));
    console
}

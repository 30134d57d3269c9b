//! Lists the user's sessions for plugins, and prepares one for a client that moves there.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use qd_mux::PaneId;
use qd_plugin_protocol::session::{PaneInfo, SessionInfo, TabInfo};
use qd_proto::{ClientMsg, Purpose, ServerMsg};
use qd_sockets::{SocketDir, check_name, greet};

use super::{Plugins, running};
use crate::{
    error::Result,
    invocation::action_request,
    panes::Panes,
    persist::{Archive, now},
    settings::Settings,
};

/// How often the list is read while a plugin that shows it has the focus.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How often plugins that read the list get this session's age while a client is attached, which wakes the loop anyway.
/// zjstatus up to 0.23 has no timer, and redraws its clock only for these updates.
const AGE_INTERVAL: Duration = Duration::from_secs(5);
/// A session that takes longer to respond is listed without details.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The last listing of sessions and layouts.
#[derive(Default)]
pub(super) struct SessionList {
    others: Vec<SessionInfo>,
    pub(super) layouts: Vec<String>,
    own_age: Duration,
    /// When it was read, and whether it is being read again.
    read_at: Option<Instant>,
    is_reading: bool,
}

fn request(sockets: &SocketDir, name: &str, purpose: Purpose) -> Option<ServerMsg> {
    let mut stream = sockets.connect(name).ok()?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).ok()?;
    greet(&mut stream).ok()?;
    qd_proto::write_msg(&mut stream, &ClientMsg::Open(purpose)).ok()?;
    qd_proto::read_msg(&mut stream).ok()?
}

/// Returns the tabs and panes of another session.
fn tabs_of(sockets: &SocketDir, name: &str) -> Option<Vec<TabInfo>> {
    #[derive(serde::Deserialize)]
    struct Row {
        id: u32,
        tab_id: u32,
        tab_name: String,
        title: String,
        focused: bool,
    }
    let ServerMsg::Action(reply) = request(sockets, name, action_request(&["list-panes", "--json"]))? else {
        return None;
    };
    let rows: Vec<Row> = serde_json::from_str(&reply.output).ok()?;
    let pane = |row: &Row| PaneInfo {
        id: row.id,
        title: row.title.clone(),
        is_focused: row.focused,
        is_selectable: true,
        ..PaneInfo::default()
    };
    let tab = |rows: &[Row]| TabInfo {
        id: rows[0].tab_id,
        name: rows[0].tab_name.clone(),
        is_active: rows.iter().any(|row| row.focused),
        panes: rows.iter().map(pane).collect(),
        ..TabInfo::default()
    };
    Some(rows.chunk_by(|a, b| a.tab_id == b.tab_id).map(tab).collect())
}

fn other_sessions(sockets: &SocketDir, archive: &Archive, own_name: &str) -> Vec<SessionInfo> {
    let age = |since: u64| Duration::from_secs(now().saturating_sub(since));
    let running = sockets.names().unwrap_or_default();
    let mut sessions = Vec::new();
    for name in running.iter().filter(|name| *name != own_name) {
        let mut session = SessionInfo {
            name: name.clone(),
            is_running: true,
            ..SessionInfo::default()
        };
        if let Some(ServerMsg::Info(info)) = request(sockets, name, Purpose::Info) {
            (session.clients, session.age) = (info.clients, age(info.created));
            // An action would make a session that still waits for its first client open its layout.
            if info.tabs > 0 {
                session.tabs = tabs_of(sockets, name).unwrap_or_default();
            }
        }
        sessions.push(session);
    }
    let saved = archive.all().into_iter().filter(|(name, _)| !running.contains(name));
    sessions.extend(saved.map(|(name, saved)| SessionInfo {
        name,
        age: age(saved.saved),
        ..SessionInfo::default()
    }));
    sessions
}

fn layout_names(dir: &Path) -> Vec<String> {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let own = files.filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".kdl")?.to_owned()));
    let builtin = qd_config::builtin_layouts().iter().map(|name| (*name).to_owned());
    let names = std::collections::BTreeSet::from_iter(own.filter(|name| !name.ends_with(".swap")).chain(builtin));
    names.into_iter().collect()
}

/// Starts a session without a client.
fn create_session(name: &str, layout: Option<&str>, cwd: &Path) -> Result<()> {
    let output = Command::new("/proc/self/exe")
        .args(layout.map(|layout| format!("--layout={layout}")))
        .args(["attach", "--create-background", name])
        .current_dir(cwd)
        .env_remove("QD_SESSION")
        .env_remove("QD_PANE_ID")
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("cannot create the session {name}: {error}"))?;
    let error = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        Ok(())
    } else {
        Err(error.trim().into())
    }
}

/// Returns background work that finds or creates a session and returns its name. `focus` is an action to run there.
pub(crate) fn prepare_session(
    name: Option<String>,
    focus: Option<[String; 2]>,
    (layout, cwd): (Option<String>, PathBuf),
    archive: Archive,
    sockets: SocketDir,
) -> Result<impl FnOnce() -> Result<String>> {
    name.as_deref().map_or(Ok(()), check_name)?;
    Ok(move || {
        let running = sockets.names().unwrap_or_default();
        let is_free = |name: &String| !running.contains(name) && archive.newest(name).is_none();
        let name = name
            .or_else(|| (1..u32::MAX).map(|number| format!("session-{number}")).find(is_free))
            .unwrap_or_default();
        if is_free(&name) {
            create_session(&name, layout.as_deref(), &cwd)?;
        } else if let Some([verb, target]) = &focus {
            request(&sockets, &name, action_request(&[verb, target]));
        }
        Ok(name)
    })
}

/// The other sessions and the layouts.
type Listing = (Vec<SessionInfo>, Vec<String>);

impl Plugins {
    /// Returns the time until the list must be read: once for any plugin that wants it, and again only while a user has
    /// such a plugin focused.
    pub(crate) fn listing_due(
        &mut self,
        focused: Option<PaneId>,
        has_user: bool,
        panes: &Panes,
        settings: &Settings,
    ) -> Option<Duration> {
        let mut readers = running(panes).filter(|(_, plugin)| plugin.wants_sessions()).peekable();
        readers.peek()?;
        let (list, age) = (&mut self.sessions, settings.age());
        if has_user && age.abs_diff(list.own_age) >= AGE_INTERVAL {
            (list.own_age, self.chrome) = (age, 0);
        }
        let is_watched = has_user && readers.any(|(pane, _)| Some(pane) == focused);
        let wait = list.read_at.map(|time| REFRESH_INTERVAL.saturating_sub(time.elapsed()));
        (!list.is_reading && (wait.is_none() || is_watched)).then(|| wait.unwrap_or_default())
    }

    /// Returns background work that reads the list, for [`Plugins::finish_listing`].
    pub(crate) fn start_listing(
        &mut self,
        archive: Archive,
        settings: &Settings,
    ) -> impl FnOnce() -> Result<Listing> + use<> {
        self.sessions.is_reading = true;
        let (sockets, name) = (settings.sockets().clone(), settings.name().to_owned());
        let layout_dir = settings.layout_dir();
        move || Ok((other_sessions(&sockets, &archive, &name), layout_names(&layout_dir)))
    }

    pub(crate) fn finish_listing(&mut self, result: Result<Listing>, settings: &Settings) {
        let (others, layouts) = result.unwrap_or_default();
        self.sessions = SessionList {
            others,
            layouts,
            own_age: settings.age(),
            read_at: Some(Instant::now()),
            is_reading: false,
        };
        self.chrome = 0;
    }

    pub(super) fn session_infos(&self, name: &str, clients: usize) -> Vec<SessionInfo> {
        let list = &self.sessions;
        let own = SessionInfo {
            name: name.to_owned(),
            is_running: true,
            clients: u32::try_from(clients).unwrap_or(u32::MAX),
            age: list.own_age,
            tabs: Vec::new(),
        };
        let others = list.others.iter().filter(|other| other.name != name);
        others.cloned().chain([own]).collect()
    }

    /// Deletes one saved session, or all. Running sessions keep their saved state.
    pub(crate) fn delete_saved_sessions(&self, name: Option<&str>, archive: &Archive) {
        let saved = self.sessions.others.iter().filter(|other| !other.is_running);
        for session in saved.filter(|session| name.is_none_or(|name| name == session.name)) {
            archive.forget(&session.name);
        }
    }
}

//! Lists the user's sessions for plugins, and moves a client to one of them.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use qd_plugin::{PaneInfo, SessionInfo, TabInfo};
use qd_proto::{ActionRequest, ClientMsg, CreateMode, Purpose, ServerMsg};
use qd_sockets::{SocketDir, check_name, greet};

use crate::{
    archive::{Archive, now},
    client::Client,
    messages::Level,
    session::Session,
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

fn action(words: &[&str]) -> Purpose {
    let words = words.iter().map(|word| (*word).to_owned()).collect();
    Purpose::Action(ActionRequest {
        words,
        cwd: None,
        from_pane: None,
    })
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
    let ServerMsg::Action(reply) = request(sockets, name, action(&["list-panes", "--json"]))? else {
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
            session.tabs = (info.tabs > 0)
                .then(|| tabs_of(sockets, name))
                .flatten()
                .unwrap_or_default();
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
fn create_session(name: &str, layout: Option<&str>, cwd: &Path) -> Result<(), String> {
    let mut command = Command::new("/proc/self/exe");
    command
        .args(layout.map(|layout| format!("--layout={layout}")))
        .args(["attach", "--create-background", name]);
    command
        .current_dir(cwd)
        .env_remove("QD_SESSION")
        .env_remove("QD_PANE_ID")
        .stdin(Stdio::null());
    let output = command
        .output()
        .map_err(|error| format!("cannot create the session {name}: {error}"))?;
    let error = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        Ok(())
    } else {
        Err(error.trim().to_owned())
    }
}

impl Session {
    /// Reads the list once for any plugin that wants it, and again only while a user has such a plugin focused.
    pub(super) fn sessions_due(&mut self) -> Option<Duration> {
        let readers = Vec::from_iter(
            self.plugins()
                .filter(|(_, plugin)| plugin.wants_sessions())
                .map(|(pane, _)| pane),
        );
        let is_watched = self.last_typist.is_some() && self.model.focused().is_some_and(|pane| readers.contains(&pane));
        let list = &mut self.plugins.sessions;
        let age = self.created.elapsed().unwrap_or_default();
        if !readers.is_empty() && self.last_typist.is_some() && age.abs_diff(list.own_age) >= AGE_INTERVAL {
            (list.own_age, self.plugins.chrome) = (age, 0);
        }
        if readers.is_empty() || list.is_reading || list.read_at.is_some() && !is_watched {
            return None;
        }
        if let Some(wait) = list
            .read_at
            .and_then(|time| REFRESH_INTERVAL.checked_sub(time.elapsed()))
        {
            return Some(wait);
        }
        list.is_reading = true;
        let (sockets, archive) = (self.options.sockets.clone(), self.archiving.archive().clone());
        let (name, layout_dir) = (self.name.clone(), self.layout_dir());
        let read = move || Ok((other_sessions(&sockets, &archive, &name), layout_names(&layout_dir)));
        self.in_background(read, |session, result| {
            let (others, layouts) = result.unwrap_or_default();
            let own_age = session.created.elapsed().unwrap_or_default();
            session.plugins.sessions = SessionList {
                others,
                layouts,
                own_age,
                read_at: Some(Instant::now()),
                is_reading: false,
            };
            session.plugins.chrome = 0;
        });
        None
    }

    pub(super) fn session_infos(&self) -> Vec<SessionInfo> {
        let list = &self.plugins.sessions;
        let own = SessionInfo {
            name: self.name.clone(),
            is_running: true,
            clients: self.info().clients,
            age: list.own_age,
            tabs: Vec::new(),
        };
        list.others
            .iter()
            .filter(|other| other.name != self.name)
            .cloned()
            .chain([own])
            .collect()
    }

    /// Deletes one saved session, or all. Running sessions keep their saved state.
    pub(super) fn delete_saved_sessions(&mut self, name: Option<&str>) {
        let saved = self.plugins.sessions.others.iter().filter(|other| !other.is_running);
        for session in saved.filter(|session| name.is_none_or(|name| name == session.name)) {
            self.archiving.archive().forget(&session.name);
        }
    }

    pub(super) fn detach_others(&mut self, client: Option<u32>) {
        let others = self
            .clients
            .values()
            .filter(|other| Client::is_attached(other) && Some(other.id) != client);
        for other in Vec::from_iter(others.map(|other| other.id)) {
            self.detach_client(other, "another client took the session over");
            self.after_client(other, false);
        }
    }

    /// Moves a client to a session, which is restored or created if necessary. `focus` is an action to run there first.
    pub(super) fn switch_session(
        &mut self,
        client: u32,
        name: Option<String>,
        focus: Option<[String; 2]>,
        layout: Option<String>,
        cwd: Option<PathBuf>,
    ) -> Result<(), String> {
        name.as_deref()
            .map_or(Ok(()), check_name)
            .map_err(|error| error.to_string())?;
        let (sockets, archive) = (self.options.sockets.clone(), self.archiving.archive().clone());
        let cwd = cwd.unwrap_or_else(|| self.focused_dir());
        let prepare = move || {
            let running = sockets.names().unwrap_or_default();
            let is_free = |name: &String| !running.contains(name) && archive.newest(name).is_none();
            let name = name
                .or_else(|| (1..u32::MAX).map(|number| format!("session-{number}")).find(is_free))
                .unwrap_or_default();
            if is_free(&name) {
                create_session(&name, layout.as_deref(), &cwd)?;
            } else if let Some([verb, target]) = &focus {
                request(&sockets, &name, action(&[verb, target]));
            }
            Ok((client, name))
        };
        self.in_background(prepare, |session, result| match result {
            Ok((_, name)) if name == session.name => {}
            Ok((client, name)) => session.switch_client(client, &name, CreateMode::Past),
            Err(error) => session.report(Level::Error, &error),
        });
        Ok(())
    }
}

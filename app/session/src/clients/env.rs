//! The variables that programs get from clients. Per-connection variables (`DISPLAY`, …) are refreshed from each client
//! that attaches. `SSH_AUTH_SOCK` is a link, which follows the agent of a connected client.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use qd_sockets::{SocketDir, durable_dir};

use super::Clients;
use crate::{files, panes::AGENT_VARIABLE, process::shell_command, settings::Settings};

const MAX_SOCKET_PATH: usize = 107;

/// Environment variables by name. `None` means unset.
pub(crate) type Variables = Vec<(String, Option<String>)>;

/// The link to an agent's socket. It is removed when the session ends.
#[derive(Debug)]
pub(super) struct AgentLink {
    /// The possible locations. The first outlives a logout.
    candidates: [PathBuf; 2],
    /// The location, which never changes once programs have it in their environment.
    path: Option<PathBuf>,
}

impl AgentLink {
    pub(super) fn new(settings: &Settings) -> Self {
        let options = settings.options();
        let file = format!("{}.agent", settings.storage_name());
        Self {
            candidates: [
                durable_dir(&options.state_dir).join(&file),
                options.sockets.path().join(file),
            ],
            path: None,
        }
    }

    /// Points the link at `agent`, and creates it again if it was removed.
    fn point_at(&mut self, agent: &Path) {
        if self.path.iter().chain(&self.candidates).any(|link| link == agent) {
            return;
        }
        match &self.path {
            Some(link) => {
                if let Err(e) = replace_link(link, agent) {
                    tracing::warn!("cannot link {} to the SSH agent: {e}", link.display());
                }
            }
            None => {
                let mut short = self
                    .candidates
                    .iter()
                    .filter(|link| link.as_os_str().len() <= MAX_SOCKET_PATH);
                self.path = short.find(|link| replace_link(link, agent).is_ok()).cloned();
                self.path.as_deref().inspect(|link| qd_ssh::set_agent(link));
            }
        }
    }
}

impl Drop for AgentLink {
    fn drop(&mut self) {
        if let Some(link) = &self.path {
            let _ = files::with_path(link, |link| fs::remove_file(link));
        }
    }
}

fn replace_link(link: &Path, target: &Path) -> io::Result<()> {
    let target = target.to_owned();
    files::with_path(link, move |link| write_link(link, &target))
}

fn write_link(link: &Path, target: &Path) -> io::Result<()> {
    SocketDir::open(link.parent().unwrap_or(link)).map_err(io::Error::other)?;
    let new = link.with_extension("agent.new");
    let _ = fs::remove_file(&new);
    match symlink(target, &new) {
        Ok(()) => fs::rename(&new, link),
        // On a full disk, the old link's inode makes room for the new one.
        Err(_) => fs::remove_file(link).and_then(|()| symlink(target, link)),
    }
}

impl Clients {
    /// Returns the variables that came from clients.
    pub(crate) fn variables(&self) -> Variables {
        let link = self
            .agent
            .path
            .iter()
            .map(|path| (AGENT_VARIABLE.to_owned(), Some(path.to_string_lossy().into_owned())));
        self.variables.clone().into_iter().chain(link).collect()
    }

    /// Restores the previous server's variables.
    pub(crate) fn restore_variables(&mut self, variables: Variables) {
        self.variables.extend(variables);
        self.agent.path = self.variables.remove(AGENT_VARIABLE).flatten().map(PathBuf::from);
        self.agent.path.as_deref().inspect(|link| qd_ssh::set_agent(link));
    }

    /// Refreshes the configured variables from a client's, and records its agent. A bridge sends them on a second
    /// connection of the same process.
    pub(crate) fn update_variables(&mut self, id: u32, variables: &Variables, settings: &Settings) {
        let is_wanted = |name: &String| name != AGENT_VARIABLE && settings.config().update_environment.contains(name);
        self.variables
            .extend(variables.iter().filter(|(name, _)| is_wanted(name)).cloned());
        let Some((_, Some(agent))) = variables.iter().find(|(name, _)| name == AGENT_VARIABLE) else {
            return;
        };
        let pid = self.get(id).and_then(|client| client.pid);
        for client in self
            .all
            .values_mut()
            .filter(|client| client.id == id || pid.is_some() && client.pid == pid)
        {
            client.agent = Some(agent.into());
        }
    }

    /// Points the link at the agent that this server was started with.
    pub(crate) fn link_own_agent(&mut self) {
        if let Some(agent) = std::env::var_os(AGENT_VARIABLE) {
            self.agent.point_at(agent.as_ref());
        }
    }

    /// Points the link at the agent of the client that typed last, or else of the newest client whose agent exists.
    pub(crate) fn follow_agent(&mut self) {
        let last_typist = self.last_typist.and_then(|id| self.all.get(&id));
        let agents = last_typist
            .into_iter()
            .chain(self.all.values().rev())
            .filter(|client| client.is_interactive())
            .filter_map(|client| client.agent.as_deref());
        if let Some(agent) = agents.min_by_key(|agent| !files::exists(agent).unwrap_or(false)) {
            self.agent.point_at(agent);
        }
    }

    /// Copies text to the clipboard, with OSC 52 on every interactive client and with `copy_command`.
    pub(crate) fn copy(&mut self, text: &str, settings: &Settings) {
        use base64::Engine as _;
        let code = base64::engine::general_purpose::STANDARD.encode(text.as_bytes());
        for client in self.all.values_mut().filter(|client| client.is_interactive()) {
            client.push_extra(format!("\x1b]52;c;{code}\x07").as_bytes());
        }
        if let Some(command) = &settings.config().copy_command {
            shell_command::run(command, &[], &self.variables(), text.as_bytes().to_vec());
        }
    }

    /// Returns the command that opens URLs: the configured one, or else the desktop's.
    pub(crate) fn url_opener<'a>(&self, settings: &'a Settings) -> Option<&'a str> {
        let is_set = |name: &str| {
            self.variables
                .get(name)
                .map_or_else(|| std::env::var_os(name).is_some(), Option::is_some)
        };
        let has_display = ["WAYLAND_DISPLAY", "DISPLAY"].into_iter().any(is_set);
        settings
            .config()
            .open_command
            .as_deref()
            .or(has_display.then_some("xdg-open"))
    }
}

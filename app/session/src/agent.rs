//! `SSH_AUTH_SOCK` in a session's programs is a link, which follows the agent of a connected client.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use qd_proto::AttachMode;
use qd_sockets::{SocketDir, durable_dir};

use crate::{
    client::Stage,
    session::{Options, Session},
};

pub(crate) const AGENT_VARIABLE: &str = "SSH_AUTH_SOCK";
const MAX_SOCKET_PATH: usize = 107;

/// The link to an agent's socket. It is removed when the session ends.
#[derive(Debug)]
pub(crate) struct AgentLink {
    /// The possible locations. The first outlives a logout.
    candidates: [PathBuf; 2],
    /// The location, which never changes once programs have it in their environment.
    pub(crate) path: Option<PathBuf>,
}

impl AgentLink {
    pub(crate) fn new(options: &Options) -> Self {
        let file = format!("{}.agent", options.name);
        Self {
            candidates: [
                durable_dir(&options.state_dir).join(&file),
                options.sockets.path().join(file),
            ],
            path: None,
        }
    }

    /// Points the link at `agent`, and creates it again if it was removed.
    pub(crate) fn point_at(&mut self, agent: &Path) {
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
            }
        }
    }
}

impl Drop for AgentLink {
    fn drop(&mut self) {
        if let Some(link) = &self.path {
            let _ = fs::remove_file(link);
        }
    }
}

fn replace_link(link: &Path, target: &Path) -> io::Result<()> {
    SocketDir::open(link.parent().unwrap_or(link)).map_err(io::Error::other)?;
    let new = link.with_extension("agent.new");
    let _ = fs::remove_file(&new);
    match symlink(target, &new) {
        Ok(()) => fs::rename(&new, link),
        // On a full disk, the old link's inode makes room for the new one.
        Err(_) => fs::remove_file(link).and_then(|()| symlink(target, link)),
    }
}

impl Session {
    /// Records the agent among a client's variables. A bridge sends them on a second connection of the same process.
    pub(crate) fn record_agent(&mut self, id: u32, vars: &[(String, Option<String>)]) {
        let Some((_, Some(agent))) = vars.iter().find(|(name, _)| name == AGENT_VARIABLE) else {
            return;
        };
        let pid = self.clients.get(&id).and_then(|client| client.pid);
        for (other, client) in &mut self.clients {
            if *other == id || (pid.is_some() && client.pid == pid) {
                client.agent = Some(agent.into());
            }
        }
    }

    /// Points the link at the agent of the client that typed last, or else of the newest client whose agent exists.
    pub(crate) fn follow_agent(&mut self) {
        let last_typist = self.last_typist.and_then(|id| self.clients.get(&id));
        let agents = last_typist
            .into_iter()
            .chain(self.clients.values().rev())
            .filter(|client| client.stage == Stage::Attached(AttachMode::Interactive))
            .filter_map(|client| client.agent.as_deref());
        if let Some(agent) = agents.min_by_key(|agent| !agent.exists()) {
            self.env.agent.point_at(agent);
        }
    }
}

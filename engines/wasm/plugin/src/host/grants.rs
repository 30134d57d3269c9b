//! Permission checks, prompts and stored grants.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use qd_os::atomic::{self, Fsync};
use qd_plugin_protocol::{
    Permission::{self, *},
    session::PermissionRequest,
};
use serde::{Deserialize, Serialize};

use super::run::Run;
use crate::mailbox::{Prompt, WAITING};

const FORMAT_VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct GrantFile {
    version: u32,
    path: String,
    sha256: String,
    permissions: Vec<String>,
}

/// The permissions of one run.
pub(crate) struct Grants {
    path: PathBuf,
    content_hash: String,
    file: PathBuf,
    decisions: Mutex<Decisions>,
    /// Held during a prompt, since workers may ask too.
    prompting: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Decisions {
    granted: BTreeSet<Permission>,
    denied: BTreeSet<Permission>,
    has_requested: bool,
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes))
}

/// Returns what a built-in plugin of this name needs, so that it causes one prompt and not several.
fn usual_permissions(path: &Path) -> &'static [Permission] {
    match path.file_stem().and_then(|name| name.to_str()).unwrap_or_default() {
        "strider" => &[
            OpenFiles,
            OpenTerminalsOrPlugins,
            ReadCliPipes,
            MessageAndLaunchOtherPlugins,
            FullHdAccess,
        ],
        "session-manager" => &[
            ReadApplicationState,
            ChangeApplicationState,
            MessageAndLaunchOtherPlugins,
        ],
        "tab-bar" | "compact-bar" | "status-bar" | "about" | "configuration" | "layout-manager" | "multiple-select"
        | "plugin-manager" | "share" => &[ReadApplicationState, ChangeApplicationState],
        _ => &[],
    }
}

impl Grants {
    pub(crate) fn new(path: PathBuf, content: &[u8], file: PathBuf) -> Self {
        let grants = Self {
            path,
            content_hash: sha256(content),
            file,
            decisions: Mutex::default(),
            prompting: tokio::sync::Mutex::default(),
        };
        grants.decisions.lock().granted = grants.stored();
        grants
    }

    fn stored(&self) -> BTreeSet<Permission> {
        let text = std::fs::read(&self.file).unwrap_or_default();
        let file = serde_json::from_slice::<GrantFile>(&text).ok();
        let file = file.filter(|file| file.version == FORMAT_VERSION && file.sha256 == self.content_hash);
        let names = file.map(|file| file.permissions).unwrap_or_default();
        let all = Permission::ALL.iter().copied();
        all.filter(|known| names.iter().any(|name| name == known.name()))
            .collect()
    }

    fn store(&self, added: &[Permission]) -> io::Result<()> {
        let mut permissions = self.stored();
        permissions.extend(added);
        let content = GrantFile {
            version: FORMAT_VERSION,
            path: self.path.to_string_lossy().into_owned(),
            sha256: self.content_hash.clone(),
            permissions: permissions.iter().map(|known| known.name().to_owned()).collect(),
        };
        let dir = self.file.parent().ok_or(io::ErrorKind::NotFound)?;
        qd_os::private::create_dir_all(dir)?;
        let text = serde_json::to_vec(&content)?;
        atomic::write(&self.file, atomic::unique_path(&self.file), &text, Fsync::Skip)
    }

    /// Returns whether the plugin could change the user's files by other means than `/host`.
    pub(crate) fn may_write_files(&self) -> bool {
        let granted = &self.decisions.lock().granted;
        let powers = [FullHdAccess, RunCommands, WriteToStdin, ChangeApplicationState];
        powers.iter().any(|power| granted.contains(power))
    }
}

impl Run {
    /// Returns whether the plugin has a permission, after a prompt if it has never requested any.
    pub(crate) async fn is_permitted(&self, permission: Option<Permission>) -> bool {
        let Some(permission) = permission else { return true };
        {
            let decisions = self.grants.decisions.lock();
            let is_granted = decisions.granted.contains(&permission);
            if is_granted || decisions.has_requested || decisions.denied.contains(&permission) {
                return is_granted;
            }
        }
        self.ask([usual_permissions(&self.grants.path), &[permission]].concat())
            .await;
        self.grants.decisions.lock().granted.contains(&permission)
    }

    /// Handles the plugin's own request. Returns whether it now has all these permissions.
    pub(crate) async fn request_permissions(&self, permissions: Vec<Permission>) -> bool {
        self.grants.decisions.lock().has_requested = true;
        self.ask(permissions.clone()).await;
        let granted = &self.grants.decisions.lock().granted;
        permissions.iter().all(|permission| granted.contains(permission))
    }

    /// Prompts for those of the permissions that are neither granted nor denied.
    async fn ask(&self, mut permissions: Vec<Permission>) {
        let (grants, _prompting) = (&self.grants, self.grants.prompting.lock().await);
        let stored = grants.stored();
        {
            let mut decisions = grants.decisions.lock();
            decisions.granted.extend(stored);
            permissions.retain(|known| !decisions.granted.contains(known) && !decisions.denied.contains(known));
        }
        if permissions.is_empty() {
            return;
        }
        permissions.sort_unstable();
        permissions.dedup();
        let (answer, receiver) = tokio::sync::oneshot::channel();
        {
            let mut waiting = WAITING.lock();
            waiting.retain(|other| other.strong_count() > 0 && other.as_ptr() != Arc::as_ptr(&self.mailbox));
            waiting.push(Arc::downgrade(&self.mailbox));
        }
        self.mailbox.state.lock().prompt = Some(Prompt {
            request: PermissionRequest {
                path: grants.path.clone(),
                permissions: permissions.clone(),
            },
            content_hash: grants.content_hash.clone(),
            answer,
        });
        (self.mailbox.wake)();
        if receiver.await != Ok(true) {
            return grants.decisions.lock().denied.extend(permissions);
        }
        if let Err(error) = grants.store(&permissions) {
            (self.log).warn_once(format!("cannot write {}: {error}", grants.file.display()));
        }
        grants.decisions.lock().granted.extend(permissions);
    }
}

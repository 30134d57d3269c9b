//! The defaults for connections in `ansible.cfg` and in Ansible's environment variables.

use std::{
    collections::{BTreeMap, BTreeSet},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use super::{Result, invalid, read_text};

const FILE_NAME: &str = "ansible.cfg";
const CONFIG_VARIABLE: &str = "ANSIBLE_CONFIG";
/// The variables that name the files from which Ansible reads the passwords of vaults.
const VAULT_VARIABLES: [&str; 2] = ["ANSIBLE_VAULT_PASSWORD_FILE", "ANSIBLE_VAULT_IDENTITY_LIST"];
/// Each setting's section and key, and the inventory's variable that overrides it.
const SETTINGS: [(&str, &str, &str); 9] = [
    ("defaults", "remote_user", "ansible_user"),
    ("defaults", "remote_port", "ansible_port"),
    ("defaults", "private_key_file", "ansible_private_key_file"),
    ("defaults", "transport", "ansible_connection"),
    ("privilege_escalation", "become_user", "ansible_become_user"),
    ("ssh_connection", "ssh_args", "ansible_ssh_args"),
    ("ssh_connection", "ssh_common_args", "ansible_ssh_common_args"),
    ("ssh_connection", "ssh_extra_args", "ansible_ssh_extra_args"),
    ("ssh_connection", "ssh_executable", "ansible_ssh_executable"),
];

/// The sections and keys that change how Ansible logs in or gains privileges, and that qd does not apply.
const IGNORED_SETTINGS: [(&str, &str); 6] = [
    ("defaults", "ask_pass"),
    ("defaults", "connection_password_file"),
    ("defaults", "timeout"),
    ("privilege_escalation", "become"),
    ("privilege_escalation", "become_method"),
    ("ssh_connection", "retries"),
];

/// Returns whether Ansible reads a value as false.
pub(super) fn is_false(text: &str) -> bool {
    ["false", "no", "off", "n", "f", "0"].contains(&text.trim().to_lowercase().as_str())
}

/// A value, with its origin for messages.
#[derive(Clone)]
pub(super) struct Setting {
    pub(super) text: String,
    pub(super) origin: String,
}

/// Settings by the names of the variables that override them.
pub(super) type Defaults = BTreeMap<&'static str, Setting>;

/// The directory and the environment in which Ansible would run.
#[derive(Debug, Clone)]
pub struct AnsibleContext {
    /// The working directory.
    pub directory: PathBuf,
    /// `HOME`, `ANSIBLE_CONFIG` and the variables for connections, such as `ANSIBLE_REMOTE_USER`.
    pub variables: BTreeMap<String, String>,
}

fn variable_name(key: &str) -> String {
    format!("ANSIBLE_{}", key.to_uppercase())
}

impl AnsibleContext {
    /// Creates a context with the variables of this process.
    pub fn from_env(directory: PathBuf) -> Self {
        let names = SETTINGS.iter().map(|(_, key, _)| variable_name(key));
        let names = names.chain(
            ["HOME", CONFIG_VARIABLE]
                .into_iter()
                .chain(VAULT_VARIABLES)
                .map(str::to_owned),
        );
        let variables = names.filter_map(|name| std::env::var(&name).ok().map(|value| (name, value)));
        Self {
            directory,
            variables: variables.collect(),
        }
    }

    /// Makes one of Ansible's programs read the same configuration.
    pub(super) fn apply_to(&self, command: &mut Command) {
        command.current_dir(self.directory.join("."));
        command.env_remove(CONFIG_VARIABLE).envs(&self.variables);
    }

    /// Returns the first file in Ansible's order. Files are not merged.
    fn find_file(&self, warnings: &mut BTreeSet<String>) -> Option<PathBuf> {
        // Ansible falls back if this file is missing, which would log in with another project's settings.
        if let Some(named) = self.variables.get(CONFIG_VARIABLE).filter(|path| !path.is_empty()) {
            let path = self.directory.join(qd_os::path::expand(named));
            return Some(if path.is_dir() { path.join(FILE_NAME) } else { path });
        }
        let local = self.directory.join(FILE_NAME);
        if local.exists() {
            // Any user could have put a `ProxyCommand` there.
            if (self.directory.join(".").metadata()).is_ok_and(|info| info.permissions().mode() & 0o002 == 0) {
                return Some(local);
            }
            warnings.insert(format!(
                "{} is ignored, because its directory is world-writable; set {CONFIG_VARIABLE} to use it",
                local.display()
            ));
        }
        let own = self
            .variables
            .get("HOME")
            .map(|home| Path::new(home).join(".ansible.cfg"));
        let mut paths = own.into_iter().chain(["/etc/ansible/ansible.cfg".into()]);
        paths.find(|path| rustix::fs::access(path, rustix::fs::Access::READ_OK).is_ok())
    }

    pub(super) fn read_defaults(&self, warnings: &mut BTreeSet<String>) -> Result<Defaults> {
        let file = self.find_file(warnings);
        let entries = file.as_deref().map(read_entries).transpose()?.unwrap_or_default();
        for ((section, key), text) in &entries {
            // Host keys are always checked, so here only false is without effect.
            let is_ignored = if key == "host_key_checking" {
                is_false(text)
            } else {
                IGNORED_SETTINGS.contains(&(section.as_str(), key.as_str())) && !is_false(text)
            };
            if let Some(file) = file.as_ref().filter(|_| is_ignored) {
                warnings.insert(format!("{key} of {} is unsupported and has no effect", file.display()));
            }
        }
        let setting = |(section, key, variable): (&str, &str, &'static str)| {
            let name = variable_name(key);
            let (text, origin, base) = if let Some(text) = self.variables.get(&name) {
                (text.as_str(), name, self.directory.as_path())
            } else {
                let find = |section: &str| entries.get(&(section.to_owned(), key.to_owned()));
                let (text, file) = (find(section).or_else(|| find("DEFAULT"))?, file.as_ref()?);
                (
                    unquote(text.trim()),
                    format!("{key} of {}", file.display()),
                    file.parent()?,
                )
            };
            let text = if key == "private_key_file" && !text.is_empty() {
                base.join(qd_os::path::expand(text)).display().to_string()
            } else {
                text.to_owned()
            };
            Some((variable, Setting { text, origin }))
        };
        Ok(SETTINGS.into_iter().filter_map(setting).collect())
    }
}

fn unquote(text: &str) -> &str {
    let inner = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    inner('"').or_else(|| inner('\'')).unwrap_or(text)
}

/// Returns the values by section and key, as Python's `configparser` reads them. Only `;` starts a comment after a value.
fn read_entries(path: &Path) -> Result<BTreeMap<(String, String), String>> {
    let (text, mut entries) = (read_text(path)?, BTreeMap::<_, String>::new());
    let (mut section, mut last_key, mut last_indent) = (None, None, 0);
    for (index, whole) in text.lines().enumerate() {
        let fail = |reason: &str| invalid(path, Some(index + 1), reason);
        let mut semicolons = whole.match_indices(';').map(|(at, _)| &whole[..at]);
        let line = semicolons
            .find(|before| before.ends_with(char::is_whitespace))
            .unwrap_or(whole)
            .trim();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        let indent = whole.len() - whole.trim_start().len();
        if let Some(value) = last_key
            .as_ref()
            .filter(|_| indent > last_indent)
            .and_then(|key| entries.get_mut(key))
        {
            value.extend([" ", line]);
        } else if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.rsplit_once(']')) {
            (section, last_key) = (Some(name), None);
        } else {
            let section = section.ok_or_else(|| fail("expected a section such as [defaults]"))?;
            let (key, value) = line
                .split_once(['=', ':'])
                .ok_or_else(|| fail("expected KEY = VALUE"))?;
            let key = (section.to_owned(), key.trim().to_lowercase());
            if entries.insert(key.clone(), value.to_owned()).is_some() {
                return Err(fail(&format!("`{}` is set twice in [{section}]", key.1)));
            }
            (last_key, last_indent) = (Some(key), indent);
        }
    }
    Ok(entries)
}

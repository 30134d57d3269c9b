//! Keeps a session alive where systemd-logind kills a login's processes at logout (`KillUserProcesses`).
//!
//! The holder then starts in a scope of its own. A user's scope ends with the last login unless lingering is enabled. That
//! changes the account permanently, so it is left to the user. See logind.conf(5) and systemd-run(1).

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

/// Configuration directories, the one with the highest priority last.
const CONFIG_DIRS: [&str; 4] = [
    "/usr/lib/systemd",
    "/usr/local/lib/systemd",
    "/run/systemd",
    "/etc/systemd",
];
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The settings of logind that decide whose processes are killed.
#[derive(Debug, Default)]
struct KillPolicy {
    enabled: bool,
    only: Vec<String>,
    excluded: Option<Vec<String>>,
}

impl KillPolicy {
    fn load() -> Self {
        let dirs = CONFIG_DIRS.map(Path::new);
        let main = dirs
            .iter()
            .rev()
            .map(|dir| dir.join("logind.conf"))
            .find(|file| file.exists());
        let drop_ins: BTreeMap<_, _> = dirs
            .iter()
            .flat_map(|dir| fs::read_dir(dir.join("logind.conf.d")).into_iter().flatten().flatten())
            .map(|entry| (entry.file_name(), entry.path()))
            .filter(|(_, path)| path.extension().is_some_and(|e| e == "conf"))
            .collect();
        let files = main.into_iter().chain(drop_ins.into_values());
        let texts: Vec<String> = files.filter_map(|file| fs::read_to_string(file).ok()).collect();
        Self::parse(&texts.join("\n"))
    }

    fn parse(text: &str) -> Self {
        let mut policy = Self::default();
        let mut explicit = None;
        for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
            let value = value.trim();
            let assign = |list: &mut Vec<String>| match value {
                "" => list.clear(),
                _ => list.extend(value.split_whitespace().map(str::to_owned)),
            };
            match key.trim() {
                "KillUserProcesses" => {
                    explicit = Some(["1", "yes", "y", "true", "t", "on"].contains(&value.to_lowercase().as_str()));
                }
                "KillOnlyUsers" => assign(&mut policy.only),
                "KillExcludeUsers" => assign(policy.excluded.get_or_insert_default()),
                _ => {}
            }
        }
        policy.enabled = explicit.unwrap_or_else(kills_by_default);
        policy
    }

    fn kills(&self, user: &str) -> bool {
        let has_user = |list: &Vec<String>| list.iter().any(|name| name == user);
        let is_excluded = self.excluded.as_ref().map_or(user == "root", has_user);
        !is_excluded
            && if self.only.is_empty() {
                self.enabled
            } else {
                has_user(&self.only)
            }
    }
}

/// Asks logind for the default that the distribution compiled in.
fn kills_by_default() -> bool {
    let mut busctl = Command::new("busctl");
    busctl.args(["get-property", "org.freedesktop.login1", "/org/freedesktop/login1"]);
    busctl.args(["org.freedesktop.login1.Manager", "KillUserProcesses"]);
    is_in_login_scope()
        && super::probe::output(with_local_path(&mut busctl), PROBE_TIMEOUT).is_some_and(|text| text == "b true")
}

/// Removes the directories on network and FUSE mounts from a command's `PATH`, because searching them may hang.
fn with_local_path(command: &mut Command) -> &mut Command {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_local = |dir: &PathBuf| qd_os::blocking::remote_mount(dir).is_none();
    let (local, remote): (Vec<_>, Vec<_>) = std::env::split_paths(&path).partition(is_local);
    match std::env::join_paths(local) {
        Ok(local) if !remote.is_empty() => command.env("PATH", local),
        _ => command,
    }
}

fn control_groups() -> String {
    fs::read_to_string("/proc/self/cgroup").unwrap_or_default()
}

fn is_in_login_scope() -> bool {
    control_groups().contains(".slice/session-")
}

fn user_name() -> String {
    std::env::var("LOGNAME")
        .or_else(|_| std::env::var("USER"))
        .unwrap_or_default()
}

/// Returns a `systemd-run` command that runs its arguments outside this login, if that is needed and works.
#[must_use]
pub fn scope_command() -> Option<Command> {
    let is_root = rustix::process::geteuid().is_root();
    let command = || {
        let mut command = Command::new("systemd-run");
        command.args((!is_root).then_some("--user"));
        command.args(["--scope", "--quiet", "--description=Quarterdeck", "--"]);
        command
    };
    let policy = KillPolicy::load();
    // Under sudo, root's processes belong to another user's login.
    let is_needed = policy.kills(&user_name()) || (is_root && (policy.enabled || !policy.only.is_empty()));
    (is_needed && super::probe::output(command().arg("true"), PROBE_TIMEOUT).is_some()).then(command)
}

fn linger_warning() -> Option<&'static str> {
    let lingers = Path::new("/var/lib/systemd/linger").join(user_name()).is_file();
    (!lingers).then_some("systemd ends sessions at your last logout; to keep them, run: loginctl enable-linger")
}

const NO_SCOPE: &str =
    "systemd ends sessions at logout (KillUserProcesses), and `systemd-run --user --scope` does not work here";

/// Returns why a session that is started from this login would end at logout.
#[must_use]
pub fn login_warning() -> Option<&'static str> {
    match scope_command() {
        Some(_) if rustix::process::geteuid().is_root() => None,
        Some(_) => linger_warning(),
        None => KillPolicy::load().kills(&user_name()).then_some(NO_SCOPE),
    }
}

/// Returns why this process will be killed at logout.
pub(crate) fn process_warning() -> Option<&'static str> {
    let groups = control_groups();
    if groups.contains("/user@") && groups.contains("/run-") {
        return linger_warning();
    }
    (is_in_login_scope() && KillPolicy::load().kills(&user_name())).then_some(NO_SCOPE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_policy_follows_logind_conf() {
        for (text, kills_app, kills_root) in [
            ("#KillUserProcesses=no\nKillUserProcesses = On", true, false),
            ("KillUserProcesses=yes\nKillUserProcesses=no", false, false),
            ("KillUserProcesses=1\nKillExcludeUsers=web app", false, true),
            (
                "KillUserProcesses=1\nKillExcludeUsers=app\nKillExcludeUsers=",
                true,
                true,
            ),
            ("KillUserProcesses=no\nKillOnlyUsers=app", true, false),
            ("KillUserProcesses=yes\nKillOnlyUsers=web", false, false),
        ] {
            let policy = KillPolicy::parse(text);
            assert_eq!(
                (policy.kills("app"), policy.kills("root")),
                (kills_app, kills_root),
                "{text}"
            );
        }
    }
}

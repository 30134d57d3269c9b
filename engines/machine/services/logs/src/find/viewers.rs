//! Recognises the output of qd's viewing commands, which repeats the requests and errors of other programs.

use qd_host_model::Process;

/// The options before a command that take a value.
const VALUE_OPTIONS: [&str; 5] = ["-s", "--session", "--config", "-l", "--layout"];
/// The commands that only print, with their shortcuts.
const VIEWERS: &str = "why host kernel fleet traffic probe kube search diagnostics records subscribe top htop btop ps \
    findings problems issues errors alerts health check diagnose report status grep egrep fgrep rg dmesg tail less log \
    journal journalctl events requests http k8s kubectl kubernetes get describe redis redis-cli valkey valkey-cli etcd \
    etcdctl";
/// The commands of `qd logs` that run a pipeline. Any other word is a viewing command or the name of a log.
const PIPELINE_COMMANDS: [&str; 6] = ["run", "replay", "validate", "test", "vrl", "graph"];

/// Returns whether a process is a command of qd that only prints what it observes.
pub(super) fn is_viewer(process: &Process) -> bool {
    let mut words = process.info.command.iter().flatten().map(String::as_str);
    if words.next().and_then(|path| path.rsplit('/').next()) != Some("qd") {
        return false;
    }
    let subcommands = loop {
        match words.next().unwrap_or_default() {
            option if VALUE_OPTIONS.contains(&option) => drop(words.next()),
            option if option.starts_with('-') => {}
            command if VIEWERS.split(' ').any(|viewer| viewer == command) => return true,
            "logs" => loop {
                match words.next().unwrap_or_default() {
                    option if VALUE_OPTIONS.contains(&option) => drop(words.next()),
                    option if option.starts_with('-') => {}
                    word => return !PIPELINE_COMMANDS.contains(&word),
                }
            },
            "proxy" => break "stat tap top routes endpoints har",
            "kv" => break "get scan watch export status health members regions redis valkey",
            "vm" | "container" | "docker" | "podman" => break "logs console ls ps inspect",
            _ => return false,
        }
    };
    // A word after an option is either its value or the subcommand.
    let mut follows_option = false;
    for word in words {
        let is_viewing = subcommands.split(' ').any(|subcommand| subcommand == word);
        if is_viewing || !follows_option && !word.starts_with('-') {
            return is_viewing;
        }
        follows_option = word.starts_with('-');
    }
    false
}

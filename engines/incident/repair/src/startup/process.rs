//! Reads a service's start from its running process.
//!
//! The process's user can change its arguments and variables at will, so they are used only with that user's rights.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use qd_host_model::ProcessId;
use qd_inspect::ProcessDir;
use qd_os::process::Field;
use qd_services::settings::is_config;

use super::{Account, Argument, Difference, Environment, ProgramName, Startup, StartupError, UnitView};

/// The entry of the auxiliary vector with the effective user ID at the program's start.
const AT_EUID: usize = 12;
/// The entry of the auxiliary vector that is set if a program gained rights at its start.
const AT_SECURE: usize = 23;

fn status_words<'a>(status: &'a str, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.unwrap_or_default().split_whitespace()
}

fn capabilities(status: &str, name: &str) -> Option<u64> {
    u64::from_str_radix(status_words(status, name).next()?, 16).ok()
}

/// Returns whether a process has exactly the rights of a user.
pub(super) fn is_plain_process_of(pid: u32, uid: u32) -> bool {
    let credentials = ProcessDir::new(pid).credentials();
    credentials.is_some_and(|own| own.uid == uid && own.capabilities == 0)
}

fn auxiliary_value(process: &ProcessDir, kind: usize) -> Option<usize> {
    let vector = process.read("auxv").ok()?;
    let (words, _) = vector.as_chunks::<{ size_of::<usize>() }>();
    let mut entries = words.as_chunks::<2>().0.iter();
    let entry = entries.find(|entry| usize::from_ne_bytes(entry[0]) == kind)?;
    Some(usize::from_ne_bytes(entry[1]))
}

fn is_setuid(process: &ProcessDir) -> bool {
    auxiliary_value(process, AT_SECURE).is_some_and(|value| value != 0)
}

/// Returns whether a process has another root directory or user namespace than this one.
fn is_confined(process: &ProcessDir) -> bool {
    let identity = |path: &str| fs::metadata(path).ok().map(|root| (root.dev(), root.ino()));
    identity(&process.root_path("/")) != identity("/") || process.foreign_namespace("user").is_some()
}

/// Recovers the arguments from a title such as `nginx: master process nginx -g daemon off;`.
///
/// A title has lost its quotes, so all the words between two options count as one value.
fn arguments_in_title(title: &str, program: &ProgramName) -> Option<Vec<String>> {
    // sshd appends its state, as in `[listener] 0 of 10-100 startups`.
    let title = title.split(" [").next()?;
    let mut words = title.split_whitespace().skip(1);
    if !words.any(|word| program.is_name(word)) {
        let file = title.split([' ', '(', ')']).find(|word| is_config(word))?;
        return Some(vec![program.file_option.clone()?, file.to_owned()]);
    }
    let mut arguments: Vec<String> = Vec::new();
    for word in words {
        match arguments.last_mut() {
            Some(value) if !value.starts_with('-') && !word.starts_with('-') => value.extend([" ", word]),
            _ => arguments.push(word.to_owned()),
        }
    }
    Some(arguments)
}

/// Returns the arguments in the command line of a server's process, unless a title has replaced them.
pub(crate) fn server_arguments(words: &[String], program: &ProgramName) -> Option<Vec<String>> {
    let (first, arguments) = words.split_first()?;
    if first.ends_with(':') || first.contains(' ') {
        arguments_in_title(&words.join(" "), program)
    } else {
        Some(arguments.to_vec())
    }
}

fn command(process: &ProcessDir, program: &ProgramName) -> Option<Vec<String>> {
    // After an upgrade, the next start runs the new file of that path.
    let executable = process.executable()?.trim_end_matches(" (deleted)").to_owned();
    Some([vec![executable], server_arguments(&process.command(), program)?].concat())
}

/// Returns whether an argument is a path from the directory in which the process was started, and which it has left.
fn has_stale_path(process: &ProcessDir, command: &[String], directory: &str) -> bool {
    let exists_in = |directory: &str, word: &String| Path::new(directory).join(word).exists();
    process.variable("PWD").is_some_and(|first| {
        let mut words = command.iter();
        words.any(|word| exists_in(&first, word) && !exists_in(directory, word))
    })
}

pub(super) fn read(id: ProcessId, program: &ProgramName) -> Result<Startup, StartupError> {
    let process = ProcessDir::new(id.pid);
    let status = process.text("status");
    let ids = |name| Vec::from_iter(status_words(&status, name).flat_map(str::parse::<u32>));
    let ([uid, ..], [gid, ..]) = (&ids("Uid")[..], &ids("Gid")[..]) else {
        return Err(StartupError::Unknown);
    };
    let directory = process.cwd().ok_or(StartupError::Unknown)?;
    // The user who has started a setuid program chose its arguments, whichever ID it has taken since.
    if is_confined(&process) || *uid == 0 && is_setuid(&process) {
        return Err(StartupError::Confined);
    }
    let account = Account {
        gid: *gid,
        groups: ids("Groups"),
        capabilities: capabilities(&status, "CapAmb").unwrap_or(0),
        ..Account::from_uid(Some(*uid))
    };
    let mut environment = Environment::standard(&account);
    environment.read_process(&process);
    let command = command(&process, program).unwrap_or_default();
    let has_changed_user = auxiliary_value(&process, AT_EUID) != Some(*uid as usize);
    let mut differences = Vec::from_iter(has_changed_user.then_some(Difference::DroppedRights));
    differences.extend(has_stale_path(&process, &command, &directory).then_some(Difference::Arguments));
    // All of this may have come from a later process with the same pid.
    if process.stat().and_then(|stat| stat.get(Field::StartTime)) != Some(id.start_ticks) {
        return Err(StartupError::Unknown);
    }
    Ok(Startup {
        account,
        environment,
        directory,
        has_own_arguments: !command.is_empty(),
        command: command.into_iter().map(Argument::literal).collect(),
        is_from_process: true,
        view: UnitView::default(),
        definition_files: Vec::new(),
        preparation: String::new(),
        differences,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(test: &str, title: &str) -> Option<Vec<String>> {
        let program = ProgramName {
            product: test.to_owned(),
            test: test.to_owned(),
            file_option: Some("-y".to_owned()),
        };
        arguments_in_title(title, &program)
    }

    #[test]
    fn arguments_are_recovered_from_a_title() {
        assert_eq!(
            arguments(
                "nginx",
                "nginx: master process /usr/sbin/nginx -g daemon on; master_process on; -c n.conf"
            )
            .unwrap(),
            ["-g", "daemon on; master_process on;", "-c", "n.conf"]
        );
        assert_eq!(
            arguments("sshd", "sshd: /usr/sbin/sshd -D [listener] 0 of 10-100 startups").unwrap(),
            ["-D"]
        );
        assert_eq!(
            arguments("php-fpm", "php-fpm: master process (/etc/php/fpm.conf)").unwrap(),
            ["-y", "/etc/php/fpm.conf"]
        );
        assert_eq!(arguments("nginx", "nginx: worker process"), None);
    }
}

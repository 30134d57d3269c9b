//! Finds the cron jobs that cron ignores, misreads or cannot run. An entity's instance has the job's file and line.

use std::{fs, ops::RangeInclusive, os::unix::fs::MetadataExt};

use qd_core::Timestamp;
use qd_diagnosis::{Entity, EntityKind, text};
use qd_host_model::{
    Sample, is_runtime,
    postmortem::{Postmortem, ServiceState},
};
use qd_inspect::config::words;
use qd_os::text::shell_quote;
use qd_services::settings::{ConfigReader, Launch, setting_lines};

use super::{
    paths::{exec_fault, is_missing, missing},
    records,
};
use crate::inventory::is_listed;

pub(super) const PREFIX: &str = "cron:";
const FILES: [&str; 5] = [
    "/etc/crontab",
    "/etc/cron.d/*",
    "/etc/cron.*ly/*",
    "/var/spool/cron/crontabs/*",
    "/var/spool/cron/*",
];
const LEFTOVERS: [&str; 8] = ["/.", ".dpkg-", ".rpm", ".bak", ".old", ".orig", ".disabled", "~"];
const BUILTINS: &str =
    "cd command test if for while until case exec export set umask ulimit source eval time type trap";
/// The name and the largest value of each field of a schedule.
const FIELDS: [(&str, u32); 5] = [
    ("minute", 59),
    ("hour", 23),
    ("day-of-month", 31),
    ("month", 12),
    ("day-of-week", 7),
];

/// A crontab, or a script that run-parts runs.
struct CronFile {
    path: String,
    text: String,
    mode: u32,
    owner: u32,
}

fn files(sample: &Sample) -> Vec<CronFile> {
    let (mut reader, mut found) = (ConfigReader::new(sample, std::process::id(), "/"), Vec::new());
    for pattern in FILES {
        reader.read(pattern, &mut |path, text| {
            if let Ok(info) = fs::metadata(path)
                && !LEFTOVERS.iter().any(|it| path.contains(it))
            {
                found.push(CronFile {
                    path: path.to_owned(),
                    text: text.to_owned(),
                    mode: info.mode() & 0o7777,
                    owner: info.uid(),
                });
            }
        });
    }
    found
}

fn stem(path: &str) -> &str {
    path.rsplit('/')
        .next()
        .and_then(|it| it.split('.').next())
        .unwrap_or(path)
}

impl CronFile {
    fn is_system(&self) -> bool {
        self.path.starts_with("/etc/")
    }

    fn is_script(&self) -> bool {
        self.path.contains("ly/")
    }

    /// Returns each job's line with its number.
    fn jobs(&self) -> Vec<(usize, &str)> {
        if self.is_script() {
            return vec![(1, &self.path)];
        }
        let lines = (1..).zip(self.text.split('\n').map(str::trim_start));
        lines
            .filter(|it| it.1.starts_with(|c: char| c.is_ascii_digit() || "*@".contains(c)))
            .collect()
    }

    /// Returns the words after a job's schedule.
    fn operands<'a>(&self, line: &'a str) -> impl Iterator<Item = &'a str> + use<'a> {
        let count = if line.starts_with('@') { 1 } else { FIELDS.len() };
        line.split_whitespace().skip(if self.is_script() { 0 } else { count })
    }

    /// Returns the reason why the whole file is ignored. Debian's cron is stricter than cronie.
    fn fault(&self, is_debian: bool) -> Option<String> {
        let name = self.path.rsplit('/').next()?;
        let reason = if is_debian && self.is_system() && name.contains('.') {
            "its file name contains a dot".to_owned()
        } else if self.is_script() {
            return None;
        } else if self.is_system() && self.owner != 0 {
            "it has the wrong owner, which must be root".to_owned()
        } else if self.mode & 0o022 != 0 {
            format!("it has the insecure mode {:04o} (group or other writable)", self.mode)
        } else if is_debian && !self.is_system() && self.mode != 0o600 {
            format!("it has the insecure mode {:04o} (expected 0600)", self.mode)
        } else if self.jobs().last()?.0 > self.text.matches('\n').count() {
            "its last line is missing the newline".to_owned()
        } else {
            self.jobs()
                .iter()
                .filter(|it| is_debian && !it.1.starts_with('@'))
                .find_map(|(number, line)| {
                    let is_bad = |word: &str, max| {
                        let mut values = word
                            .split([',', '-'])
                            .filter_map(|it| it.split('/').next()?.parse::<u32>().ok());
                        values.any(|it| it > max) || word.starts_with('/') || word == "root"
                    };
                    let (word, (field, _)) = line
                        .split_whitespace()
                        .zip(FIELDS)
                        .find(|(word, field)| is_bad(word, field.1))?;
                    Some(format!("line {number} has the bad {field} `{word}`"))
                })?
        };
        Some(format!("cron ignores {}, as {reason}", self.path))
    }

    fn job_fault(&self, sample: &Sample, line: &str) -> Option<String> {
        let (path, mut operands) = (&self.path, self.operands(line));
        if self.is_script() {
            return exec_fault(sample, path, true);
        } else if line.ends_with('\r') {
            return Some(format!("{path} has Windows (CRLF) line endings"));
        } else if self.is_system() {
            let user = operands.next()?;
            if user.contains('/') || is_runtime(user) && user != "node" || is_listed(user, "cd find curl flock") {
                return Some(format!(
                    "the user field is missing in {path}, so `{user}` is a bad username"
                ));
            }
        }
        // Text after a % is the command's input, which is deliberate unless it is part of a format.
        let code = line.split(" #").next()?.replace(r"\%", "");
        if let Some((before, _)) = code.split_once('%')
            && (before.ends_with('+') || ['"', '\'', '`'].iter().any(|it| before.matches(*it).count() % 2 == 1))
        {
            return Some(format!(
                "an unescaped % (percent sign) in {path} cuts its command short"
            ));
        }
        let program = operands.find(|it| !it.contains('='))?;
        let is_plain = |word: &str| word.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
        if !is_plain(program) || is_listed(program, BUILTINS) {
            return None;
        }
        let output = code
            .split('>')
            .skip(1)
            .find_map(|it| words(it).next()?.rsplit_once('/'));
        let output = output.filter(|it| it.0.starts_with('/') && is_plain(it.0) && !code.contains("mkdir"));
        let own = self
            .text
            .lines()
            .find_map(|it| it.strip_prefix("PATH")?.trim().strip_prefix('='));
        let environment = fs::read_to_string("/etc/environment").unwrap_or_default();
        let search = own
            .or(environment.lines().find_map(|it| it.strip_prefix("PATH=")))
            .unwrap_or("/usr/bin:/bin");
        let search = search.trim_matches([' ', '"', '\'']);
        if !program.contains('/')
            && !code.contains("PATH=")
            && search
                .split(':')
                .all(|it| is_missing(sample, &format!("{it}/{program}")))
        {
            return Some(format!("the command {program} is not found in cron's PATH, {search}"));
        }
        exec_fault(sample, program, true)
            .or_else(|| Some(format!("its output directory {}", missing(sample, output?.0)?)))
    }

    fn instance(&self, line: usize) -> String {
        format!("{PREFIX}{}:{line}", self.path)
    }
}

/// Returns the cron jobs whose file or script has a name, or else all.
#[must_use]
pub fn cron_jobs(sample: &Sample, name: Option<&str>) -> Vec<Entity> {
    let mut found = Vec::new();
    for file in files(sample) {
        for (number, line) in file.jobs() {
            let command = file
                .operands(line)
                .skip(file.is_system().into())
                .take_while(|it| !it.contains('>'));
            let programs = command
                .enumerate()
                .filter(|(index, word)| *index == 0 || word.contains('/'))
                .map(|it| it.1);
            let own = Some(file.path.as_str()).filter(|it| it.starts_with("/etc/cron."));
            let mut names = own
                .into_iter()
                .chain(programs)
                .map(stem)
                .filter(|it| !is_runtime(it) && !is_listed(it, BUILTINS));
            if let Some(own) = names.find(|it| !it.is_empty() && name.is_none_or(|name| stem(name) == *it)) {
                let mut entity = Entity::new(EntityKind::Program, own);
                entity.instance = file.instance(number);
                found.push(entity);
            }
        }
    }
    found
}

/// Returns whether a command or script has a line that stops a unit.
fn stops_unit(script: &str, unit: &str) -> bool {
    let name = unit.trim_end_matches(".service");
    let mut commands = setting_lines(script).flat_map(|line| line.split([';', '&', '|']));
    commands.any(|command| {
        let names_unit = words(command).any(|word| word == unit || word.rsplit('/').next() == Some(name));
        names_unit && words(command).any(|word| word == "stop")
    })
}

/// Describes the job that cron started within `period`, and whose command or script stops a unit.
///
/// The crontabs choose the scripts that are read. Cron's log only confirms that a job ran.
pub(super) fn stopping_job(sample: &Sample, unit: &str, period: RangeInclusive<Timestamp>) -> Option<String> {
    let logged = ["CRON", "CROND"].map(|name| records::system_lines(sample, name, &["syslog", "cron.log", "cron"]));
    let runs = Vec::from_iter(logged.iter().flatten().filter(|line| period.contains(&line.time)));
    if runs.is_empty() {
        return None;
    }
    let mut reader = ConfigReader::new(sample, std::process::id(), "/");
    for file in files(sample).iter().filter(|file| !file.is_script()) {
        for (number, line) in file.jobs() {
            let operands = Vec::from_iter(file.operands(line).skip(file.is_system().into()));
            let command = operands.join(" ");
            // Cron logs a command only up to its first `%`.
            let start = format!("CMD ({}", command.split(['%', '\\']).next().unwrap_or_default());
            if !runs.iter().any(|run| run.message.text.contains(&start)) {
                continue;
            }
            let mut culprit = stops_unit(&command, unit).then(|| stem(&file.path).to_owned());
            let arguments = operands.iter().take_while(|word| !word.contains('>'));
            for script in arguments.filter(|word| word.starts_with('/') && !word.contains('*')) {
                reader.read(script, &mut |path, text| {
                    if stops_unit(text, unit) {
                        culprit = Some(stem(path).to_owned());
                    }
                });
            }
            if let Some(name) = culprit {
                return Some(format!(
                    "the cron job {name} ({}:{number}) ran then and stops it, and it was not started again",
                    file.path
                ));
            }
        }
    }
    None
}

pub(super) fn examine(sample: &Sample, job: &Entity) -> Option<Postmortem> {
    let all = files(sample);
    let (file, (number, line)) = all.iter().find_map(|file| {
        Some((
            file,
            file.jobs().into_iter().find(|it| file.instance(it.0) == job.instance)?,
        ))
    })?;
    let has_daemon =
        sample.process_by_pid(1).is_none() || sample.processes.iter().any(|it| is_listed(&it.info.name, "cron crond"));
    let launch = Launch {
        name: job.name.clone(),
        command: format!("sh {line}"),
        directory: "/".to_owned(),
        unit_files: vec![file.path.clone()],
        ..Launch::default()
    };
    let mut found = Postmortem {
        entity: job.clone(),
        reason: (file
            .fault(!is_missing(sample, "/usr/sbin/cron"))
            .or_else(|| file.job_fault(sample, line)))
        .or_else(|| (!has_daemon).then(|| "the cron daemon is not running".to_owned())),
        notes: vec![format!("The job is on line {number} of {}.", file.path)],
        logs: records::file_logs(sample, &launch, Timestamp(i64::MAX), sample.time),
        command: format!("cat -A {}", shell_quote(&file.path)),
        ..Postmortem::default()
    };
    (found.state, found.summary) = if found.reason.is_some() {
        (ServiceState::Failed, text!("The cron job {subject} cannot run"))
    } else if found
        .logs
        .iter()
        .any(|it| it.last_lines.last().is_some_and(|it| it.is_error))
    {
        (ServiceState::Failed, text!("The cron job {subject} reports an error"))
    } else {
        (
            ServiceState::Healthy,
            text!("The cron job {subject} is set up correctly; cron does not record its results"),
        )
    };
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_stops_only_the_unit_that_its_stop_command_names() {
        for (script, expected) in [
            ("#!/bin/sh\nsystemctl stop shop\ntar c /srv", true),
            ("/etc/init.d/shop stop && sync", true),
            ("systemctl stop shop.service", true),
            ("# systemctl stop shop", false),
            ("systemctl stop shop-mail; systemctl reload shop", false),
        ] {
            assert_eq!(stops_unit(script, "shop.service"), expected, "{script}");
        }
    }

    #[test]
    fn mistakes_are_told_from_valid_jobs() {
        #[rustfmt::skip]
        let cases = [
            ("a", 0o644, "*/90 1-23 * * 7 root date +\\%F >/dev/null\n# end", None),
            ("a", 0o644, "@daily root [ -x /no/a ] && /no/a\n", None),
            ("a", 0o644, "@daily root cat%input\n", None),
            ("a.sh", 0o644, "@daily root true\n", Some("a dot")),
            ("a", 0o664, "@daily root true\n", Some("mode 0664")),
            ("a", 0o644, "@daily root true", Some("newline")),
            ("a", 0o644, "0 24 * * * root true\n", Some("bad hour")),
            ("a", 0o644, "0 3 * * * /bin/true\n", Some("user field")),
            ("a", 0o644, "@daily root touch $(date +%F)\n", Some("unescaped %")),
            ("a", 0o644, "PATH=/no\n@daily root date\n", Some("PATH, /no")),
            ("a", 0o644, "@daily root date >> /no/a.log\n", Some("/no does not exist")),
        ];
        for (name, mode, text, expected) in cases {
            let file = CronFile {
                path: format!("/etc/cron.d/{name}"),
                text: text.to_owned(),
                mode,
                owner: 0,
            };
            let fault = file
                .fault(true)
                .or(file.job_fault(&Sample::default(), file.jobs()[0].1));
            let matches = fault.as_ref().map(|it| expected.is_some_and(|part| it.contains(part)));
            assert_eq!(matches, expected.map(|_| true), "{text}: {fault:?}");
        }
    }
}

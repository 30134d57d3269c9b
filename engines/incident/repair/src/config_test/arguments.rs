//! Builds a test's arguments from the catalogue's command and the server's own.

use qd_catalog::Program;
use qd_os::text::shell_quote;
use serde::{Deserialize, Serialize};

use super::{
    job::Outcome,
    verdict::{self, Obstacle, Untested, Verdict},
};
use crate::startup::Argument;

/// The statuses of a process that a signal has ended.
const SIGNAL_STATUSES: std::ops::RangeInclusive<i32> = 129..=159;
/// An old version's test may lack an option of its server, as that of Caddy 2.6 lacks `--envfile`.
const UNKNOWN_OPTION_ERROR: &str = "unknown flag: --";

/// The catalogue's `test`. It is sent to the helper, which does not read this user's catalogue.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct TestCommand {
    /// The arguments after the executable.
    arguments: Vec<String>,
    options: Vec<String>,
    file_options: Vec<String>,
    pub(super) takes_all_arguments: bool,
    pub(super) needs_arguments: bool,
    error_text: Option<String>,
    success_text: Option<String>,
}

/// Returns each of these options that a command line has, with its value.
fn find_options<'a>(options: &'a [String], server: &[Argument]) -> Vec<(&'a str, Argument)> {
    let mut found = Vec::new();
    for (index, word) in server.iter().enumerate() {
        for option in options {
            let is_short = option.len() == 2;
            let attached = match word.value.strip_prefix(option.as_str()) {
                Some("") => {
                    found.extend(server.get(index + 1).map(|value| (option.as_str(), value.clone())));
                    continue;
                }
                Some(rest) => rest.strip_prefix('=').or(is_short.then_some(rest)),
                None => None,
            };
            found.extend(attached.map(|value| {
                let value = Argument {
                    value: value.to_owned(),
                    written: word.written.clone(),
                };
                (option.as_str(), value)
            }));
        }
    }
    found
}

impl TestCommand {
    pub(super) fn from_program(program: &Program) -> Self {
        Self {
            arguments: program.test_command.iter().skip(1).cloned().collect(),
            options: program.test_options.clone(),
            file_options: program.test_file_options.clone(),
            takes_all_arguments: program.test_takes_all_arguments,
            needs_arguments: program.test_needs_arguments,
            error_text: program.test_error_text.clone(),
            success_text: program.test_success_text.clone(),
        }
    }

    /// Judges its outcome. If the catalogue has the text of its errors or success, that decides instead of the status.
    pub(super) fn judge(&self, outcome: &Outcome, gaps: &[Untested]) -> Verdict {
        if self
            .success_text
            .as_ref()
            .is_some_and(|text| outcome.output.contains(text))
        {
            let passed = Outcome {
                status: 0,
                ..outcome.clone()
            };
            return verdict::judge(&passed, gaps);
        }
        let has_error_text = self.error_text.as_ref().map(|text| outcome.output.contains(text));
        let lacks_option = !self.takes_all_arguments && outcome.output.contains(UNKNOWN_OPTION_ERROR);
        match (verdict::judge(outcome, gaps), has_error_text) {
            (Verdict::Invalid(status), _) if SIGNAL_STATUSES.contains(&status) => {
                Verdict::NotRun(Obstacle::Failed("the test has crashed".to_owned()))
            }
            (Verdict::Invalid(_), _) if lacks_option => Verdict::NotRun(Obstacle::Lacks(Untested::Arguments)),
            (Verdict::Valid | Verdict::Partial(_), Some(true)) => Verdict::Invalid(0),
            (Verdict::Invalid(_), Some(false)) => Verdict::NotRun(Obstacle::Failed(
                "the test failed before it had read the settings".to_owned(),
            )),
            (verdict, _) => verdict,
        }
    }

    /// Returns whether the server's arguments matter to the test.
    pub(super) fn takes_arguments(&self) -> bool {
        self.takes_all_arguments || !self.options.is_empty() || !self.file_options.is_empty()
    }

    /// Returns the catalogue's arguments without the options that the server has too.
    fn own_arguments(&self, server: &[Argument]) -> Vec<Argument> {
        let mut own = self.arguments.clone();
        for (option, _) in find_options(&self.options, server) {
            if let Some(index) = own.iter().position(|word| word == option) {
                own.drain(index..own.len().min(index + 2));
            }
        }
        own.into_iter().map(Argument::literal).collect()
    }

    /// Returns its arguments for a server that has these. `is_server` is whether the test runs the server's executable.
    pub(super) fn arguments(&self, server: &[Argument], is_server: bool) -> Vec<Argument> {
        if is_server && self.takes_all_arguments {
            self.with_all(server)
        } else {
            self.with_listed(server)
        }
    }

    /// Returns the arguments for the server's own executable: all of the server's, and the test's flags.
    fn with_all(&self, server: &[Argument]) -> Vec<Argument> {
        // HAProxy takes every word after `--` for a file.
        let end = server.iter().position(|word| word.value == "--");
        let (options, operands) = server.split_at(end.unwrap_or(server.len()));
        [options, &self.own_arguments(server), operands].concat()
    }

    /// Returns the test's arguments with those of the server that the catalogue lists.
    fn with_listed(&self, server: &[Argument]) -> Vec<Argument> {
        let mut arguments = self.own_arguments(server);
        for (option, value) in find_options(&self.options, server) {
            // GNU's long options with an optional value, such as dnsmasq's `--conf-file`, need the `=`.
            let joined = format!("{option}={}", value.value);
            match server.iter().find(|word| word.value == joined) {
                Some(word) => arguments.push(word.clone()),
                None => arguments.extend([Argument::literal(option), value]),
            }
        }
        if let Some((_, file)) = find_options(&self.file_options, server).pop() {
            arguments.pop_if(|usual| usual.value.starts_with('/'));
            arguments.push(file);
        }
        arguments
    }
}

/// Returns a command line with its variables unexpanded and its secrets redacted.
pub(super) fn display(command: &[Argument]) -> String {
    let mut command = command.to_vec();
    command.dedup_by(|word, previous| word.written.is_some() && word.written == previous.written);
    let text = |word: &Argument| word.written.clone().unwrap_or_else(|| word.value.clone());
    let redacted = qd_redact::Redactor::configured().arguments(&Vec::from_iter(command.iter().map(text)));
    let shown = command.iter().zip(redacted).map(|(word, text)| match word.written {
        Some(_) => text,
        None => shell_quote(&text).to_string(),
    });
    Vec::from_iter(shown).join(" ")
}

#[cfg(test)]
mod tests {
    use qd_catalog::Catalog;

    use super::*;

    fn test(program: &str, server: &str) -> String {
        let command = TestCommand::from_program(Catalog::current().by_name(program).unwrap());
        let server = Vec::from_iter(server.split_whitespace().map(Argument::literal));
        display(&command.arguments(&server, true))
    }

    #[test]
    fn the_test_reads_the_files_that_the_server_uses() {
        for (program, server, expected) in [
            ("nginx", "-p /srv -c n.conf", "-p /srv -c n.conf -t"),
            ("haproxy", "-W -f a.cfg -f conf.d", "-W -f a.cfg -f conf.d -c"),
            ("haproxy", "-f a.cfg -- b.cfg", "-f a.cfg -c -- b.cfg"),
            ("haproxy", "", "-c -f /etc/haproxy/haproxy.cfg"),
            (
                "caddy",
                "run --environ --config=/srv/Caddyfile",
                "validate --config=/srv/Caddyfile",
            ),
            ("unbound", "-d -c/srv/u.conf", "/srv/u.conf"),
            ("prometheus", "--config.file=/srv/p.yml", "check config /srv/p.yml"),
        ] {
            assert_eq!(test(program, server), expected);
        }
    }

    #[test]
    fn a_variable_is_shown_by_its_name() {
        let expanded = |value: &str| Argument {
            value: value.to_owned(),
            written: Some("$OPTIONS".to_owned()),
        };
        let command = [Argument::literal("a b"), expanded("--peer"), expanded("10.0.0.1")];
        assert_eq!(display(&command), "'a b' $OPTIONS");
    }
}

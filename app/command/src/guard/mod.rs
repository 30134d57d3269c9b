//! The guards `qd --read-only` and `qd --redact` on the command line. They prevent mistakes, and are no sandbox.
//!
//! `table.rs` classifies the commands, [`qd_pane::guard`] the session's actions and the kinds of panes, and
//! [`qd_kit::View::access`] the actions of a pane.

mod table;

use clap::{ArgMatches, parser::ValueSource};
pub use qd_kit::guard::{Access, READ_ONLY_VARIABLE, REDACT_VARIABLE, is_read_only, is_redacting, refusal};

use crate::Failure;

/// The effect of `--redact` on a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// Its output is redacted.
    Redacted,
    /// It is refused, because its output must be exact.
    Exact,
    /// It is refused, because it draws on the terminal or hands it to another program.
    Interactive,
    /// It speaks a protocol and redacts by itself where that is needed, so its output passes unaltered.
    Protocol,
}

/// The classification of some subcommands of one parent. An argument is named by its long flag, or else by its ID.
#[derive(Debug, Clone, Copy)]
pub struct Rule {
    /// The parent's words without `qd`.
    pub parent: &'static str,
    /// The subcommands, separated by blanks. `.` is the parent without a subcommand.
    pub names: &'static str,
    /// What they do without any of the arguments below.
    pub access: Access,
    /// The effect of `--redact` without any of [`Rule::exact_with`].
    pub output: Output,
    /// The arguments with which a reading command changes something or runs a command.
    pub changes_with: &'static [&'static str],
    /// The arguments with which a changing command only reads.
    pub reads_with: &'static [&'static str],
    /// The arguments with which the output must be exact.
    pub exact_with: &'static [&'static str],
}

impl Rule {
    /// Returns the words of each command, without `qd`.
    pub fn paths(&self) -> impl Iterator<Item = String> {
        self.names.split_whitespace().map(|name| match name {
            "." => self.parent.to_owned(),
            _ => format!("{} {name}", self.parent).trim_start().to_owned(),
        })
    }
}

/// Returns all rules, including those for commands that this build lacks.
#[must_use]
pub fn rules() -> &'static [Rule] {
    table::RULES
}

/// Returns the rule of a command. `path` has its words without `qd`.
#[must_use]
pub fn rule(path: &str) -> Option<&'static Rule> {
    rules().iter().find(|rule| rule.paths().any(|known| known == path))
}

/// Returns the argument of a command that a [`Rule`] names.
#[must_use]
pub fn find_argument<'a>(command: &'a clap::Command, name: &str) -> Option<&'a clap::Arg> {
    let mut all = command.get_arguments();
    all.find(|arg| arg.get_long().unwrap_or(arg.get_id().as_str()) == name)
}

/// Returns whether either guard is on.
#[must_use]
pub fn is_guarded() -> bool {
    is_read_only() || is_redacting()
}

/// Returns the flags that give another qd the guards of this one.
pub fn flags() -> impl Iterator<Item = &'static str> {
    let all = [(is_read_only(), "--read-only"), (is_redacting(), "--redact")];
    all.into_iter().filter_map(|(is_on, flag)| is_on.then_some(flag))
}

/// Fails under `--read-only`. `subject` is a command or action that changes something, in backquotes.
pub fn check_change(subject: &str) -> Result<(), Failure> {
    if is_read_only() {
        return Err(Failure::usage(refusal(subject)));
    }
    Ok(())
}

/// Fails under `--redact` if an output of this kind cannot be redacted.
pub fn check_output(subject: &str, output: Output) -> Result<(), Failure> {
    let reason = match output {
        Output::Exact => "its output must be exact, so it cannot be redacted",
        Output::Interactive => "an interactive screen cannot be redacted",
        Output::Redacted | Output::Protocol => return Ok(()),
    };
    if is_redacting() {
        let text = format!("{subject} is refused by --redact ({REDACT_VARIABLE}): {reason}");
        return Err(Failure::usage(text));
    }
    Ok(())
}

/// Applies the guards to a command, and returns how its output is treated. `spelling` returns an argument as it is
/// written, if the command line has it.
pub fn check_path(path: &str, spelling: impl Fn(&str) -> Option<String>) -> Result<Output, Failure> {
    let command = format!("qd {path}");
    let command = command.trim_end();
    let Some(rule) = rule(path) else {
        let flag = flags().next();
        let refuse = |flag| Failure::usage(format!("`{command}` is refused by {flag}: it is not classified"));
        return flag.map(refuse).map_or(Ok(Output::Exact), Err);
    };
    let given = |names: &[&str]| names.iter().find_map(|name| spelling(name));
    if rule.access != Access::Read && given(rule.reads_with).is_none() {
        check_change(&format!("`{command}`"))?;
    }
    if let Some(argument) = given(rule.changes_with) {
        check_change(&format!("`{command} {argument}`"))?;
    }
    if let Some(argument) = given(rule.exact_with) {
        check_output(&format!("`{command} {argument}`"), Output::Exact)?;
    }
    check_output(&format!("`{command}`"), rule.output)?;
    Ok(rule.output)
}

/// Like [`check_path`], for a command line that `parser` has accepted.
pub fn check_matches(parser: &clap::Command, matches: &ArgMatches) -> Result<Output, Failure> {
    // A flag may belong to a parent, as in `qd fleet --install findings`.
    let mut levels = vec![(parser, matches)];
    let mut path = Vec::new();
    let (mut command, mut matches) = (parser, matches);
    while let Some((name, inner)) = matches.subcommand() {
        path.push(name);
        let Some(subcommand) = command.find_subcommand(name) else {
            return check_path("(unknown)", |_| None);
        };
        (command, matches) = (subcommand, inner);
        levels.push((command, matches));
    }
    check_path(&path.join(" "), |name| {
        levels.iter().find_map(|(command, matches)| {
            let arg = find_argument(command, name)?;
            let source = matches.value_source(arg.get_id().as_str())?;
            (source != ValueSource::DefaultValue).then(|| spell(arg))
        })
    })
}

fn spell(arg: &clap::Arg) -> String {
    match (arg.get_long(), arg.get_short()) {
        (Some(long), _) => format!("--{long}"),
        (None, Some(short)) => format!("-{short}"),
        (None, None) => arg.get_id().as_str().to_uppercase(),
    }
}

//! Runs `check` in the mode that its flags and configuration select.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::PathBuf,
};

use clap::FromArgMatches;
use colored::Colorize;
use notify::{RecursiveMode, Watcher};
use ruff::{
    ExitStatus,
    args::{CheckCommand, GlobalConfigArgs},
};
use ruff_linter::{SuppressionKind, notify_user};

use crate::{
    fix,
    options::{LOG_FLAGS, Options},
    read_only::{self, Refusal},
    replace::SourceWriter,
    setup::set_up_ruff,
    sources::Project,
    suppress,
};

const PANIC_MESSAGE: &str = "Panic during linting indicates a bug in Ruff. If you could open an issue at:\n\n\
    https://github.com/astral-sh/ruff/issues/new?title=%5BLinter%20panic%5D\n\n...with the relevant file contents, \
    the `pyproject.toml` settings, and the stack trace above, we'd be very appreciative!\n";

pub(crate) fn run(options: Options<'_>, refusal: Option<Refusal>) -> anyhow::Result<ExitStatus> {
    set_up_ruff(options.command_line(&["version"], &[LOG_FLAGS]))?;
    let project = Project::load(options)?;
    let settings = &project.config.settings;
    for (id, kind) in [
        ("add_noqa", SuppressionKind::Noqa),
        ("add_ignore", SuppressionKind::Ignore),
    ] {
        if let Some(reason) = options.values(id).next() {
            open_output(options)?;
            return suppress::run(&project, kind, reason);
        }
    }
    if !settings.fix && !settings.fix_only {
        let command = CheckCommand::from_arg_matches(options.0)?;
        return ruff::check(command, GlobalConfigArgs::from_arg_matches(options.0)?);
    }
    // The configuration file can ask for fixes too.
    read_only::check(refusal, Some("check --fix"))?;
    if options.is_set("watch") {
        return watch(project);
    }
    let mut output = BufWriter::new(open_output(options)?);
    let report = fix::run(&project, &SourceWriter::new(&[])?)?;
    report.print(&mut output, options, settings)?;
    output.flush()?;
    let has_findings = !settings.fix_only && !report.findings.is_empty();
    Ok(if options.is_set("exit_zero") {
        ExitStatus::Success
    } else if report.findings.iter().any(|finding| finding.severity().is_fatal()) {
        log::error!("{PANIC_MESSAGE}");
        ExitStatus::Error
    } else if has_findings || (options.is_set("exit_non_zero_on_fix") && !report.fixes.is_empty()) {
        ExitStatus::Failure
    } else {
        ExitStatus::Success
    })
}

fn open_output(options: Options<'_>) -> io::Result<Box<dyn Write>> {
    let Some(path) = options.0.get_one::<PathBuf>("output_file") else {
        return Ok(Box::new(io::stdout()));
    };
    colored::control::set_override(false);
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    Ok(Box::new(File::create(path)?))
}

/// Fixes the project after each change of a source or configuration file. Returns only on an error.
fn watch(mut project: Project<'_>) -> anyhow::Result<ExitStatus> {
    let (options, (sender, events)) = (project.options, std::sync::mpsc::channel());
    let mut watcher = notify::recommended_watcher(sender)?;
    let paths: Vec<_> = options.paths().into_iter().chain(project.config.path.clone()).collect();
    for path in &paths {
        watcher.watch(path, RecursiveMode::Recursive)?;
    }
    let writer = SourceWriter::new(&options.paths())?;
    let announce = |message: &str| {
        if !options.is_quiet() {
            notify_user!("{message}");
        }
    };
    let mut heading = "Starting linter in watch mode...\n";
    loop {
        clearscreen::clear()?;
        announce(std::mem::replace(&mut heading, "File change detected...\n"));
        let report = fix::run(&project, &writer)?;
        let count = crate::report::counted(report.findings.len(), "error");
        let gap = if report.findings.is_empty() { "" } else { "\n" };
        announce(&format!("Found {count}. Watching for file changes.{gap}"));
        if !report.findings.is_empty() && !options.is_set("silent") {
            let mut output = BufWriter::new(io::stdout());
            report.print_findings(&mut output, &project.config.settings)?;
            output.flush()?;
        }
        loop {
            let event = events.recv()??;
            let is_change = !event.kind.is_access() && !event.kind.is_other();
            let affects = |end: &str| event.paths.iter().any(|path| path.extension() == Some(end.as_ref()));
            if is_change && affects("toml") {
                project = Project::load(options)?;
            }
            if is_change && ["toml", "py", "pyi", "pyw", "ipynb"].into_iter().any(affects) {
                break;
            }
        }
    }
}

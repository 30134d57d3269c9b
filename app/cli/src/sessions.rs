//! zellij's commands on whole sessions: `kill-all-sessions`, `delete-session`, `delete-all-sessions` and `options`.

use qd_command::{Cli, Failure, output::print, session};
use qd_pane::Refused;
use qd_session::Archive;

use crate::{connect, kill::kill};

fn confirm(question: &str, yes: bool) -> Result<(), Failure> {
    if yes { Ok(()) } else { qd_command::confirm(question) }
}

fn running() -> Result<Vec<String>, Failure> {
    session::sockets().names().map_err(Failure::from)
}

pub(crate) fn kill_all(yes: bool) -> Result<(), Failure> {
    let names = running()?;
    if names.is_empty() {
        return Err(Failure::failed("no session is running"));
    }
    confirm(&format!("Stop {} and all programs in them?", names.join(", ")), yes)?;
    kill(names)
}

pub(crate) fn delete(name: &str, force: bool) -> Result<(), Failure> {
    qd_sockets::check_name(name).map_err(Failure::usage)?;
    let archive = Archive::new(&session::paths().state_dir);
    if running()?.iter().any(|session| session == name) {
        if !force {
            return Err(Failure::failed(format!(
                "the session {name} is running; use --force to stop it first"
            )));
        }
        kill(vec![name.to_owned()])?;
    } else if archive.newest(name).is_none() {
        return Err(Failure::failed(format!("saved session {name} not found")));
    }
    archive.forget(name);
    match archive.newest(name) {
        Some(_) => Err(Failure::failed(format!("cannot delete the saved session {name}"))),
        None => Ok(()),
    }
}

pub(crate) fn delete_all(yes: bool, force: bool) -> Result<(), Failure> {
    let running = running()?;
    let saved = Archive::new(&session::paths().state_dir)
        .all()
        .into_iter()
        .map(|(name, _)| name);
    let mut names: Vec<String> = saved.filter(|name| !running.contains(name)).collect();
    if force {
        names.extend(running);
    }
    if !names.is_empty() {
        confirm(&format!("Delete {}?", names.join(", ")), yes)?;
    }
    names.iter().try_for_each(|name| delete(name, force))
}

/// Options that need more than one value, and so a configuration file.
const BLOCK_OPTIONS: &[&str] = &["env", "hooks", "logs"];

fn options_help() -> String {
    let mut text =
        "Start a session with options that override the configuration.\n\nUsage: qd options [--OPTION VALUE]...\n\n"
            .to_owned();
    let options = qd_config::options().filter(|(name, _)| !BLOCK_OPTIONS.contains(name));
    for (name, doc) in [("session_name", "Name of the session.")].into_iter().chain(options) {
        text.push_str(&format!("  --{}\n      {doc}\n", name.replace('_', "-")));
    }
    text
}

/// Checks that the theme, layout or shell that an option names exists. The session would fall back to a default.
fn check_exists(cli: &Cli, loaded: &qd_config::LoadedConfig, option: &str, value: &str) -> Result<(), Refused> {
    match option {
        "theme" | "theme-light" | "theme-dark" => qd_session::configured_theme(&loaded.config, value).map(drop)?,
        "default-layout" => {
            let dir = qd_session::layout_dir(&loaded.config, &session::paths().layout_dir());
            qd_session::check_layout(cli.fronts, Some(value), &dir, loaded)?;
        }
        "default-shell" if value.contains('/') && !qd_os::path::expand(value).exists() => {
            return Err(Refused(format!("{value} does not exist")));
        }
        _ => {}
    }
    Ok(())
}

pub(crate) fn start_with_options(cli: &Cli, words: &[String]) -> Result<(), Failure> {
    let (mut cli, mut text) = (cli.clone(), String::new());
    let mut given = Vec::new();
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        if matches!(word, "-h" | "--help") {
            print(&options_help());
            return Ok(());
        }
        let unexpected = || Failure::usage(format!("expected an option, found {word}"));
        let flag = word.strip_prefix("--").ok_or_else(unexpected)?;
        let (name, value) = flag
            .split_once('=')
            .or_else(|| Some((flag, words.next()?)))
            .ok_or_else(|| Failure::usage(format!("{word} needs a value")))?;
        if name == "session-name" {
            cli.session = Some(value.to_owned());
            continue;
        }
        let line = qd_config::option_line(name, value);
        let mut checked = qd_config::parse("", "options");
        if let Err(findings) = checked.override_options(&line) {
            let messages: Vec<_> = findings.iter().map(|finding| finding.message.as_str()).collect();
            return Err(Failure::usage(format!("--{name}: {}", messages.join("; "))));
        }
        text.push_str(&line);
        given.push((name, value));
    }
    let name = cli.session.as_deref().unwrap_or(session::DEFAULT_SESSION);
    if running()?.iter().any(|session| session == name) {
        return Err(Failure::failed(format!(
            "the session {name} is running, and options apply to a new session; name one with --session-name"
        )));
    }
    cli.options = Some(text);
    let loaded = connect::load_config(&cli)?;
    for (name, value) in given {
        check_exists(&cli, &loaded, name, value).map_err(|error| Failure::usage(format!("--{name}: {error}")))?;
    }
    connect::open(&cli)
}

//! The session manager, which lists running and saved sessions and can switch to, rename, end, delete and create them.
//! Requests to other servers run on other threads.

use std::path::Path;

use qd_kit::format::age;
use qd_proto::{CreateMode, Purpose as Request, ServerMsg};
use qd_ui::{Confirm, ConfirmKind, PickItem, Verb};

use super::{item, picker, prompts};
use crate::{
    chrome::{Chrome, Level, OpenOverlay, Purpose},
    files,
    persist::{Archive, now},
    settings::Settings,
};

/// The prefixes of the rows' IDs, before a session's name.
const RUNNING_PREFIX: &str = "runs ";
const SAVED_PREFIX: &str = "was ";

/// Reads one group of sessions from `dir` on another thread. If that stalls, the group is reported as missing.
fn read_list<T: Send + 'static>(
    group: &str,
    dir: &Path,
    chrome: &mut Chrome,
    read: impl FnOnce() -> Vec<T> + Send + 'static,
) -> Vec<T> {
    files::run(dir, read).unwrap_or_else(|error| {
        chrome.report(Level::Warn, format!("cannot list the {group} sessions: {error}"));
        Vec::new()
    })
}

/// Returns the list. `summary` describes this session.
pub(crate) fn list(summary: &[String], archive: &Archive, settings: &Settings, chrome: &mut Chrome) -> OpenOverlay {
    let (sockets, archive) = (settings.sockets().clone(), archive.clone());
    let running = read_list("running", settings.sockets().path(), chrome, move || {
        sockets.names().unwrap_or_default()
    });
    let saved = read_list("saved", &settings.options().state_dir, chrome, move || archive.all());
    let row = |prefix: &str, name: &str, detail: String, group: &str, lines: &[String]| PickItem {
        group: group.to_owned(),
        preview: Some(lines.join("\n")),
        ..item(format!("{prefix}{name}"), name, detail)
    };
    let mut items = Vec::new();
    for name in &running {
        if name != settings.name() {
            let own = saved.iter().find(|(other, _)| other == name);
            let lines = own.map_or(&[][..], |(_, saved)| &saved.summary);
            items.push(row(RUNNING_PREFIX, name, String::new(), "running", lines));
        } else if !settings.is_welcome() {
            items.push(row(RUNNING_PREFIX, name, "this one".to_owned(), "running", summary));
        }
    }
    for (name, saved) in saved.iter().filter(|(name, _)| !running.contains(name)) {
        let how = if saved.ended { "ended" } else { "lost" };
        let detail = format!("{how} {} ago", age(now().saturating_sub(saved.saved)));
        items.push(row(SAVED_PREFIX, name, detail, "saved", &saved.summary));
    }
    items.push(item("new", "new session", "asks for a name"));
    let verbs = [('n', "new"), ('r', "rename"), ('D', "end")].map(|(key, label)| Verb {
        key,
        label: label.to_owned(),
    });
    Purpose::Session.with(picker("sessions", items).with_enter("switch").with_verbs(verbs.into()))
}

/// Handles a choice in the list. Returns the session to switch to, if that was chosen.
pub(crate) fn choose<'a>(
    id: &'a str,
    verb: Option<char>,
    own_name: &str,
    chrome: &mut Chrome,
) -> Option<(&'a str, CreateMode)> {
    let running = id.strip_prefix(RUNNING_PREFIX);
    let mut confirm = |question: String, detail: &str, purpose: Purpose| {
        chrome.open(purpose.with(Confirm::new(question, detail, ConfirmKind::YesNo)));
    };
    match (verb, running.or(id.strip_prefix(SAVED_PREFIX))) {
        (Some('n'), _) | (None, None) => {
            chrome.open(prompts::prompt("new session: ", "", "create", Purpose::NewSession))
        }
        (Some('r'), Some(name)) if running.is_some() => chrome.open(prompts::rename_session(name)),
        (Some('r'), _) => chrome.toast(Level::Info, "only a running session can be renamed"),
        (Some(_), Some(name)) if running.is_some() => confirm(
            format!("End the session {name} and everything in it?"),
            "Its tabs stay in the list.",
            Purpose::EndSession(name.to_owned()),
        ),
        (Some(_), Some(name)) => confirm(
            format!("Forget the session {name}?"),
            "It cannot be restored afterwards.",
            Purpose::ForgetSession(name.to_owned()),
        ),
        (Some(_), None) => {}
        (None, Some(name)) if name == own_name => chrome.toast(Level::Info, "already in this session"),
        (None, Some(name)) if running.is_some() => return Some((name, CreateMode::No)),
        (None, Some(name)) => return Some((name, CreateMode::Past)),
    }
    None
}

/// Sends a request to another session's server in the background.
pub(crate) fn send_request(name: &str, request: Request, settings: &Settings, chrome: &mut Chrome) {
    let (sockets, name) = (settings.sockets().clone(), name.to_owned());
    let ask = move || match sockets.ask(&name, request) {
        Ok(ServerMsg::Action(reply)) if reply.status != 0 => tracing::warn!("{name}: {}", reply.error),
        Ok(_) => {}
        Err(e) => tracing::warn!("{name}: {e}"),
    };
    if std::thread::Builder::new().name("qd-ask".into()).spawn(ask).is_err() {
        chrome.toast(Level::Error, "cannot start a thread to contact the other session");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_session_is_restored_or_forgotten_but_not_renamed() {
        let mut chrome = Chrome::new();
        assert_eq!(
            choose("was old", None, "own", &mut chrome),
            Some(("old", CreateMode::Past))
        );
        assert_eq!(choose("was old", Some('r'), "own", &mut chrome), None);
        assert!(chrome.has_toasts() && !chrome.has_overlay());
        assert_eq!(choose("was old", Some('D'), "own", &mut chrome), None);
        assert!(matches!(chrome.pop().unwrap().purpose, Purpose::ForgetSession(name) if name == "old"));
    }
}

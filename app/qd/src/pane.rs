//! Decides whether an engine runs in a pane or headless, and opens the pane.

use std::io::IsTerminal;

use crate::{
    Failure,
    cli::{AttachArgs, Cli},
    connect, control,
};

/// Half of a lower pane is too small for an engine's view.
const MIN_SPLIT_ROWS: u64 = 14;

/// Returns true if a command was run on a session's terminal without `--headless`.
pub(crate) fn should_open(headless: bool) -> bool {
    !headless && connect::current_session().is_some() && std::io::stdout().is_terminal()
}

/// Joins the values of a list setting. An empty list leaves the setting out.
pub(crate) fn list_setting(values: &[String], separator: &str) -> Option<String> {
    Some(values.join(separator)).filter(|text| !text.is_empty())
}

/// Returns whether a user's pane should get its own tab, because the focused pane is low. Scripts always get a split.
fn needs_tab(session: &str) -> bool {
    let is_low = |pane: &serde_json::Value| {
        pane["focused"] == true && pane["rows"].as_u64().is_some_and(|rows| rows < MIN_SPLIT_ROWS)
    };
    let panes = || control::list_panes(&connect::sockets().ok()?, session).ok();
    std::io::stdout().is_terminal() && panes().is_some_and(|panes| panes.iter().any(is_low))
}

/// Returns the start of the action that opens a pane: a split, or a tab that is called `name` or else `kind`.
pub(crate) fn placement(session: &str, kind: &str, name: Option<&str>, direction: Option<&str>) -> Vec<String> {
    let mut words = Vec::new();
    if direction.is_none() && needs_tab(session) {
        words.extend(["new-tab".to_owned(), format!("--name={}", name.unwrap_or(kind))]);
        words.extend(name.map(|name| format!("--pane-name={name}")));
    } else {
        words.push("new-pane".to_owned());
        words.extend(name.map(|name| format!("--name={name}")));
        words.extend(direction.map(|side| format!("--direction={side}")));
    }
    words
}

/// Returns the action that opens an engine pane with the settings that have a value.
pub(crate) fn open_action(
    session: &str,
    kind: &str,
    settings: &[(&str, Option<String>)],
    name: Option<&str>,
    direction: Option<&str>,
) -> Vec<String> {
    let mut words = placement(session, kind, name, direction);
    words.push(format!("--kind={kind}"));
    words.extend(
        settings
            .iter()
            .filter_map(|(key, value)| Some(format!("--arg={key}={}", value.as_ref()?))),
    );
    words
}

/// Opens an engine pane with the settings that have a value. Outside a session, also creates one and attaches to it.
pub(crate) fn open(
    cli: &Cli,
    kind: &str,
    settings: &[(&str, Option<String>)],
    name: Option<&str>,
    direction: Option<&str>,
) -> Result<(), Failure> {
    let (mut cli, current) = (cli.clone(), connect::current_session());
    let is_outside = current.is_none();
    let session = cli
        .session
        .get_or_insert_with(|| current.unwrap_or_else(|| connect::DEFAULT_SESSION.to_owned()))
        .clone();
    if is_outside {
        connect::ensure(&cli, &session)?;
    }
    crate::action::run(&cli, open_action(&session, kind, settings, name, direction))?;
    if is_outside {
        connect::attach(&cli, &AttachArgs::default())?;
    }
    Ok(())
}

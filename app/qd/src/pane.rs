//! Decides whether an engine runs in a pane or headless, and opens the pane.

use std::io::IsTerminal;

use crate::{
    Failure,
    cli::{AttachArgs, Cli},
    connect,
};

/// Returns true if a command was run on a session's terminal without `--headless`.
pub(crate) fn should_open(headless: bool) -> bool {
    !headless && connect::current_session().is_some() && std::io::stdout().is_terminal()
}

/// Joins the values of a list setting. An empty list leaves the setting out.
pub(crate) fn list_setting(values: &[String], separator: &str) -> Option<String> {
    Some(values.join(separator)).filter(|text| !text.is_empty())
}

/// Opens an engine pane with the settings that have a value. Outside a session, also creates one and attaches to it.
pub(crate) fn open(
    cli: &Cli,
    kind: &str,
    settings: &[(&str, Option<String>)],
    name: Option<&str>,
    direction: Option<&str>,
) -> Result<(), Failure> {
    let mut words = vec!["new-pane".to_owned(), format!("--kind={kind}")];
    words.extend(
        settings
            .iter()
            .filter_map(|(key, value)| Some(format!("--arg={key}={}", value.as_ref()?))),
    );
    words.extend(name.map(|name| format!("--name={name}")));
    words.extend(direction.map(|side| format!("--direction={side}")));
    if connect::current_session().is_some() {
        return connect::action(cli, words);
    }
    let mut cli = cli.clone();
    let session = cli
        .session
        .get_or_insert_with(|| connect::DEFAULT_SESSION.to_owned())
        .clone();
    connect::ensure(&cli, &session)?;
    connect::action(&cli, words)?;
    connect::attach(&cli, &AttachArgs::default())
}

//! Decides whether an engine runs in a pane or headless, and opens the pane.

use std::io::IsTerminal;

use qd_mux::{Direction, PaneSpec, side_for_view};
use qd_tty::Size;

use crate::{
    Cli, Failure, control,
    guard::{self, Output},
    session,
};

const NO_TOOLS: &str = "full-screen views are unsupported in this program";
/// The processes and threads of a tool's client, server, recorder and engine.
const TOOL_TASKS: u64 = 20;

/// Starts and attaches to sessions. The program supplies it, so that fronts do not depend on the server or the client.
pub trait Launcher: std::fmt::Debug + Sync {
    /// Creates a session in the background unless it is running.
    fn ensure(&self, cli: &Cli, name: &str) -> Result<(), Failure>;

    /// Attaches this terminal to the session that `cli` names.
    fn attach(&self, cli: &Cli) -> Result<(), Failure>;

    /// Shows one view on this terminal, outside any session, until the user quits it.
    fn run_tool(&self, _cli: &Cli, _spec: PaneSpec) -> Result<(), Failure> {
        Err(Failure::failed(NO_TOOLS))
    }
}

/// Returns true if a command was run on a session's terminal without `--headless`. Under a guard, a command leaves the
/// session as it is.
pub fn should_open(headless: bool) -> bool {
    !headless && !guard::is_guarded() && session::current_session().is_some() && std::io::stdout().is_terminal()
}

/// Joins the values of a list setting. An empty list leaves the setting out.
pub fn list_setting(values: &[String], separator: &str) -> Option<String> {
    Some(values.join(separator)).filter(|text| !text.is_empty())
}

/// Returns the `filter` setting. An empty filter leaves it out.
pub fn filter_setting(filter: &qd_core::Filter) -> (&'static str, Option<String>) {
    ("filter", (!filter.is_empty()).then(|| filter.to_string()))
}

/// Returns the size of the focused pane if a user would split it. Scripts always get a split, of any size.
fn size_to_split(session: &str) -> Option<Size> {
    if !std::io::stdout().is_terminal() {
        return None;
    }
    let panes = control::list_panes(&session::sockets(), session).ok()?;
    let pane = panes.iter().find(|pane| pane["focused"] == true)?;
    let length = |name: &str| u16::try_from(pane[name].as_u64()?).ok();
    Some(Size::new(length("columns")?, length("rows")?))
}

/// Returns the start of the action that opens a pane: a split, or a tab that is called `name` or else `kind`.
pub fn placement(session: &str, kind: &str, name: Option<&str>, direction: Option<&str>) -> Vec<String> {
    let mut words = Vec::new();
    let side = direction
        .is_none()
        .then(|| size_to_split(session))
        .flatten()
        .map(side_for_view);
    // Without a direction, a wide pane is split to the right and the tab keeps its arrangement.
    let direction = direction.or((side == Some(Some(Direction::Down))).then_some("down"));
    if side == Some(None) {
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
pub fn open_action(
    session: &str,
    kind: &str,
    settings: &[(&str, Option<String>)],
    name: Option<&str>,
    direction: Option<&str>,
) -> Vec<String> {
    let mut words = placement(session, kind, name, direction);
    words.push(format!("--kind={kind}"));
    let to_flag = |(key, value): &(&str, Option<String>)| Some(format!("--arg={key}={}", value.as_ref()?));
    words.extend(settings.iter().filter_map(to_flag));
    words
}

/// Opens an engine pane with the settings that have a value. Outside a session, also creates one and attaches to it.
/// Under a guard it is [`open_tool`], which changes no session.
pub fn open(
    cli: &Cli,
    kind: &str,
    settings: &[(&str, Option<String>)],
    name: Option<&str>,
    direction: Option<&str>,
) -> Result<(), Failure> {
    if guard::is_guarded() {
        return open_tool(cli, kind, settings);
    }
    let (mut cli, current) = (cli.clone(), session::current_session());
    let launcher = cli.launcher.filter(|_| current.is_none());
    let session = cli
        .session
        .get_or_insert_with(|| current.unwrap_or_else(|| session::DEFAULT_SESSION.to_owned()))
        .clone();
    if let Some(launcher) = launcher {
        launcher.ensure(&cli, &session)?;
    }
    crate::action::run(&cli, open_action(&session, kind, settings, name, direction))?;
    launcher.map_or(Ok(()), |launcher| launcher.attach(&cli))
}

/// Returns the limit that leaves too few processes and threads for [`open_tool`], if there is one.
pub fn tool_shortage() -> Option<qd_os::tasks::TaskShortage> {
    qd_os::tasks::fewer_than(TOOL_TASKS)
}

/// Shows one view full screen on this terminal until `q`, and leaves nothing running. Fails with the view's error if it
/// cannot be opened.
pub fn open_tool(cli: &Cli, kind: &str, settings: &[(&str, Option<String>)]) -> Result<(), Failure> {
    guard::check_output(&format!("the {kind} view"), Output::Interactive)?;
    let to_option = |(key, value): &(&str, Option<String>)| Some(((*key).to_owned(), value.clone()?));
    let spec = PaneSpec {
        kind: kind.to_owned(),
        args: settings.iter().filter_map(to_option).collect(),
        ..PaneSpec::default()
    };
    cli.launcher
        .ok_or_else(|| Failure::failed(NO_TOOLS))?
        .run_tool(cli, spec)
}

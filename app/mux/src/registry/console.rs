//! The registry's entries on time, the recording, pipes and alerts.

use super::{
    Arg, ArgKind, Category, Command,
    table::{flag, may, must, plain, with},
};
use crate::{
    action::Action,
    console::{ConsoleOp, Rule, RuleKind},
    parse::Given,
};

const fn setting(name: &'static str, doc: &'static str) -> Arg {
    flag(name, None, ArgKind::Text, doc)
}

pub(crate) const PIPE: &[Arg] = &[
    must("to", ArgKind::Text, "A pane's name, file:PATH or exec:COMMAND."),
    setting("from", "A pane's name; the focused pane unless said."),
    setting("filter", "Only records that match this."),
    setting("key", "The key to write, with {field} for a record's field."),
    setting("value", "The value or line to write, in the same way."),
    setting("prefix", "The keys whose values are a proxy's endpoints."),
    setting("cluster", "The proxy's cluster that gets them."),
];

pub(crate) const ALERT: &[Arg] = &[
    must("name", ArgKind::Text, "What it is called."),
    setting("filter", "Which records count."),
    setting("above", "It fires above this: 5, 10/s or 5%."),
    setting("below", "It fires below this."),
    setting("of", "Which records a share is of."),
    setting("within", "The window; 1m unless said."),
];

const EXPORT: &[Arg] = &[
    must(
        "file",
        ArgKind::Path,
        "NAME.qdb for the session; .cast, .jsonl or .har for the pane.",
    ),
    setting("from", "Where it begins: the time cursor's range, else an hour ago."),
    setting("to", "Where it ends: the time cursor's range, else now."),
];

fn rule(kind: RuleKind, given: &Given<'_>) -> Action {
    let all = kind.settings();
    let flags = all
        .iter()
        .filter_map(|a| Some((a.name.to_owned(), given.flag(a.name)?.to_owned())));
    let settings = flags.chain([(all[0].name.to_owned(), given.text())]).collect();
    ConsoleOp::Add(Rule { kind, settings }).into()
}

fn export(given: &Given<'_>) -> Action {
    let [from, to] = ["from", "to"].map(|name| given.flag(name).map(str::to_owned));
    ConsoleOp::Export {
        path: given.text(),
        from,
        to,
    }
    .into()
}

pub(super) fn console() -> Vec<Command> {
    let bare = |op: ConsoleOp, doc| plain(Category::Console, op.name(), op.into(), doc);
    let given = |name, args, read, doc| with(Category::Console, name, args, read, doc);
    vec![
        given(
            "add-pipe",
            PIPE,
            |g| Ok(rule(RuleKind::Pipe, g)),
            "Pipe a pane's records or keys somewhere.",
        ),
        given(
            "add-alert",
            ALERT,
            |g| Ok(rule(RuleKind::Alert, g)),
            "Declare an alert.",
        ),
        given(
            "export",
            EXPORT,
            |g| Ok(export(g)),
            "Write an incident bundle, or a pane as asciicast, JSON lines or HAR.",
        ),
        given(
            "timeline",
            const { &[may("filter", ArgKind::Text, "Only records that match this.")] },
            |g| Ok(ConsoleOp::Timeline(g.text()).into()),
            "Open the timeline of all records.",
        ),
        given(
            "time",
            const {
                &[must(
                    "time",
                    ArgKind::Text,
                    "A time such as 12:03:41 or 5m (ago), two joined by .., or live.",
                )]
            },
            |g| Ok(ConsoleOp::Time(g.text()).into()),
            "Move the time cursor of all panes.",
        ),
        given(
            "note",
            const { &[must("text", ArgKind::Text, "The note.")] },
            |g| Ok(ConsoleOp::Note(g.text()).into()),
            "Put a note into the recording, at this moment.",
        ),
        given(
            "filter",
            const { &[may("filter", ArgKind::Text, "The filter; none takes it away.")] },
            |g| Ok(ConsoleOp::Filter(g.text()).into()),
            "Set the pane's filter.",
        ),
        given(
            "save-view",
            const { &[must("name", ArgKind::Text, "The name.")] },
            |g| Ok(ConsoleOp::SaveView(g.text()).into()),
            "Save the pane's filter under a name, for every pane and --view.",
        ),
        given(
            "remove-pipe",
            const { &[must("number", ArgKind::Text, "Its number, as pipes shows it.")] },
            |g| Ok(ConsoleOp::RemovePipe(g.text()).into()),
            "Take a pipe away.",
        ),
        given(
            "remove-alert",
            const { &[must("name", ArgKind::Text, "Its name.")] },
            |g| Ok(ConsoleOp::RemoveAlert(g.text()).into()),
            "Take an alert away.",
        ),
        bare(ConsoleOp::Around, "Show what every pane did around the time cursor."),
        bare(ConsoleOp::TimeMenu, "Open the time menu."),
        bare(ConsoleOp::TimePrompt, "Ask for a time to move all panes to."),
        bare(
            ConsoleOp::Back,
            "Go back to the pane and the time before the last jump.",
        ),
        bare(
            ConsoleOp::GoToAlert,
            "Show the record behind the newest alert, and what happened around it.",
        ),
        bare(ConsoleOp::NotePrompt, "Ask for a note."),
        bare(
            ConsoleOp::Pipes,
            "Show pipes, alerts and the recorder, with their counts.",
        ),
        bare(ConsoleOp::PipePicker, "Choose where to pipe the pane's records."),
        bare(
            ConsoleOp::ToggleRecording,
            "Leave the pane out of the recording, or take it in again.",
        ),
        bare(ConsoleOp::ViewPicker, "Choose a saved filter for the pane."),
        bare(ConsoleOp::TourNext, "Show the next hint of the tour, or begin it."),
        bare(ConsoleOp::TourSkip, "End the tour."),
        bare(
            ConsoleOp::Status,
            "Write pipes, alerts, the recorder and the time cursor as JSON.",
        ),
    ]
}

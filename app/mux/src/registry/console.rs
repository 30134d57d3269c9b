//! Registry entries for the time cursor, the recording, pipes and alerts.

use super::{
    Arg, ArgKind, Category, Command,
    table::{flag, optional_arg, plain, required_arg, with},
};
use crate::{
    action::Action,
    console::{ConsoleOp, Rule, RuleKind},
    parse::ParsedArgs,
};

const fn setting(name: &'static str, doc: &'static str) -> Arg {
    flag(name, None, ArgKind::Text, doc)
}

pub(crate) const PIPE: &[Arg] = &[
    required_arg(
        "to",
        ArgKind::Text,
        "Destination: a pane name, file:PATH or exec:COMMAND.",
    ),
    setting("from", "Name of the source pane (default: the focused pane)."),
    setting("filter", "Include only records that match this filter."),
    setting(
        "key",
        "Template for the key to write; {field} inserts a record's field.",
    ),
    setting(
        "value",
        "Template for the value or line to write; {field} inserts a record's field.",
    ),
    setting("prefix", "Prefix of the keys whose values are proxy endpoints."),
    setting("cluster", "Proxy cluster that receives the endpoints."),
];

pub(crate) const ALERT: &[Arg] = &[
    required_arg("name", ArgKind::Text, "Name of the alert."),
    setting("filter", "Filter for the records to count."),
    setting("above", "Fire above this threshold, such as 5, 10/s or 5%."),
    setting("below", "Fire below this threshold."),
    setting("of", "Filter for the total that a percentage refers to."),
    setting("within", "Time window (default: 1m)."),
];

const EXPORT: &[Arg] = &[
    required_arg(
        "file",
        ArgKind::Path,
        "NAME.qdb for the session; .cast, .jsonl or .har for the pane.",
    ),
    setting(
        "from",
        "Start time (default: start of the time cursor's range, else an hour ago).",
    ),
    setting("to", "End time (default: end of the time cursor's range, else now)."),
];

fn rule(kind: RuleKind, given: &ParsedArgs<'_>) -> Action {
    let all = kind.settings();
    let flags = all
        .iter()
        .filter_map(|a| Some((a.name.to_owned(), given.flag(a.name)?.to_owned())));
    let settings = flags.chain([(all[0].name.to_owned(), given.text())]).collect();
    ConsoleOp::Add(Rule { kind, settings }).into()
}

fn export(given: &ParsedArgs<'_>) -> Action {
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
            "Pipe a pane's records or keys to a pane, file or command.",
        ),
        given("add-alert", ALERT, |g| Ok(rule(RuleKind::Alert, g)), "Add an alert."),
        given(
            "export",
            EXPORT,
            |g| Ok(export(g)),
            "Export an incident bundle, or a pane as asciicast, JSON lines or HAR.",
        ),
        given(
            "timeline",
            const {
                &[optional_arg(
                    "filter",
                    ArgKind::Text,
                    "Include only records that match this filter.",
                )]
            },
            |g| Ok(ConsoleOp::Timeline(g.text()).into()),
            "Open the timeline of all records.",
        ),
        given(
            "time",
            const {
                &[required_arg(
                    "time",
                    ArgKind::Text,
                    "A time such as 12:03:41 or 5m (ago), a range FROM..TO, or live.",
                )]
            },
            |g| Ok(ConsoleOp::Time(g.text()).into()),
            "Move the time cursor of all panes.",
        ),
        given(
            "note",
            const { &[required_arg("text", ArgKind::Text, "The note.")] },
            |g| Ok(ConsoleOp::Note(g.text()).into()),
            "Add a note to the recording at the current time.",
        ),
        given(
            "filter",
            const {
                &[optional_arg(
                    "filter",
                    ArgKind::Text,
                    "Filter expression; omit it to clear the filter.",
                )]
            },
            |g| Ok(ConsoleOp::Filter(g.text()).into()),
            "Set the pane's filter.",
        ),
        given(
            "save-view",
            const { &[required_arg("name", ArgKind::Text, "Name of the view.")] },
            |g| Ok(ConsoleOp::SaveView(g.text()).into()),
            "Save the pane's filter under a name, for every pane and --view.",
        ),
        given(
            "remove-pipe",
            const {
                &[required_arg(
                    "number",
                    ArgKind::Text,
                    "Pipe number, as shown by the pipes action.",
                )]
            },
            |g| Ok(ConsoleOp::RemovePipe(g.text()).into()),
            "Remove a pipe.",
        ),
        given(
            "remove-alert",
            const { &[required_arg("name", ArgKind::Text, "Name of the alert.")] },
            |g| Ok(ConsoleOp::RemoveAlert(g.text()).into()),
            "Remove an alert.",
        ),
        bare(ConsoleOp::Around, "Show what every pane did around the time cursor."),
        bare(ConsoleOp::TimeMenu, "Open the time menu."),
        bare(ConsoleOp::TimePrompt, "Prompt for a time to move all panes to."),
        bare(
            ConsoleOp::Back,
            "Go back to the pane and the time before the last jump.",
        ),
        bare(
            ConsoleOp::GoToAlert,
            "Show the record behind the newest alert, and what happened around it.",
        ),
        bare(ConsoleOp::NotePrompt, "Prompt for a note."),
        bare(
            ConsoleOp::Pipes,
            "Show pipes, alerts and the recorder, with their counts.",
        ),
        bare(ConsoleOp::PipePicker, "Choose where to pipe the pane's records."),
        bare(ConsoleOp::ToggleRecording, "Stop or resume recording the pane."),
        bare(ConsoleOp::ViewPicker, "Choose a saved filter for the pane."),
        bare(ConsoleOp::TourNext, "Start the tour, or show its next hint."),
        bare(ConsoleOp::TourSkip, "End the tour."),
        bare(
            ConsoleOp::Status,
            "Print pipes, alerts, the recorder and the time cursor as JSON.",
        ),
    ]
}

//! The registry's entries on how panes lie: floating, stacked, in groups, arranged by layouts. A part of the table, apart
//! for its size.

use super::{
    Arg, ArgForm, ArgKind, Category, Command, Required,
    table::{
        CLOSE, COMMAND, CWD, DIRECTIONS, HOLD, JSON, KIND, NAME, PAIRS, arg, confirm, flag, may, must, plain, switch,
        with,
    },
};
use crate::{action::Action, arrange::PaneOp, parse::arranging as read};

const SWITCH: ArgKind = ArgKind::OneOf(&["true", "false"]);

pub(super) const SUSPENDED: Arg = switch(
    "start-suspended",
    Some('s'),
    "Run the command only when Enter is pressed in its pane.",
);
pub(super) const LAYOUT: Arg = flag(
    "layout",
    Some('l'),
    ArgKind::Path,
    "A layout's name or file, to open its panes.",
);
pub(super) const LAYOUT_STRING: Arg = flag(
    "layout-string",
    None,
    ArgKind::Text,
    "A layout's text, to open its panes.",
);
const SIDE: Arg = flag(
    "direction",
    Some('d'),
    DIRECTIONS,
    "On which side of the focused pane; along its longer side unless said.",
);
const FLOATING: Arg = switch("floating", Some('f'), "Let it float over the others.");
const IN_PLACE: Arg = switch(
    "in-place",
    Some('i'),
    "Put it in the focused pane's place until it closes.",
);
const CLOSE_REPLACED: Arg = switch(
    "close-replaced-pane",
    None,
    "With --in-place: close the pane that was there.",
);
const STACKED: Arg = switch("stacked", None, "Put it on the focused pane's stack.");
const X: Arg = flag(
    "x",
    Some('x'),
    ArgKind::Measure,
    "A floating pane's first column, in cells or percent.",
);
const Y: Arg = flag(
    "y",
    Some('y'),
    ArgKind::Measure,
    "A floating pane's first row, in cells or percent.",
);
const WIDTH: Arg = flag(
    "width",
    None,
    ArgKind::Measure,
    "A floating pane's width, in cells or percent.",
);
const HEIGHT: Arg = flag(
    "height",
    None,
    ArgKind::Measure,
    "A floating pane's height, in cells or percent.",
);
const PINNED: Arg = flag(
    "pinned",
    None,
    SWITCH,
    "Whether a floating pane stays in sight when the others are hidden.",
);
const BORDERLESS: Arg = flag("borderless", None, SWITCH, "Whether it goes without a frame.");
const FG: Arg = flag("fg", None, ArgKind::Color, "The colour of its text, like #cdd6f4.");
const BG: Arg = flag("bg", None, ArgKind::Color, "The colour of its ground, like #1e1e2e.");
const UNSYNCED: Arg = switch(
    "exclude-from-sync",
    None,
    "Leave it out when all panes of the tab are typed into.",
);
const NO_FOCUS: Arg = switch("no-focus", None, "Leave the focus where it is.");
const BLOCKING: Arg = switch("blocking", Some('b'), "Wait until the pane is closed.");
const UNTIL_EXIT: Arg = switch(
    "block-until-exit",
    None,
    "Wait until its program ends, and end with its status.",
);
const UNTIL_SUCCESS: Arg = switch("block-until-exit-success", None, "Wait until its program ends well.");
const UNTIL_FAILURE: Arg = switch("block-until-exit-failure", None, "Wait until its program fails.");

pub(super) const NEW_PANE: &[Arg] = &[
    SIDE,
    flag("name", Some('n'), ArgKind::Text, "The pane's name."),
    KIND,
    CWD,
    FLOATING,
    IN_PLACE,
    CLOSE_REPLACED,
    STACKED,
    X,
    Y,
    WIDTH,
    HEIGHT,
    PINNED,
    BORDERLESS,
    FG,
    BG,
    UNSYNCED,
    CLOSE,
    HOLD,
    SUSPENDED,
    NO_FOCUS,
    BLOCKING,
    UNTIL_EXIT,
    UNTIL_SUCCESS,
    UNTIL_FAILURE,
    PAIRS,
    COMMAND,
];

const EDIT: &[Arg] = &[
    SIDE,
    flag("line-number", Some('l'), ArgKind::Number, "The line to open it at."),
    CWD,
    FLOATING,
    IN_PLACE,
    CLOSE_REPLACED,
    STACKED,
    X,
    Y,
    WIDTH,
    HEIGHT,
    PINNED,
    NO_FOCUS,
    BLOCKING,
    UNTIL_EXIT,
    UNTIL_SUCCESS,
    UNTIL_FAILURE,
    must("file", ArgKind::Path, "The file."),
];

const TAB: Arg = must("id", ArgKind::Tab, "The tab's id, as list-tabs shows it.");
const PANE: Arg = must("pane", ArgKind::Pane, "The pane's id, as list-panes shows it.");

/// The entries, those without arguments first.
pub(super) fn commands() -> Vec<Command> {
    let bare = PaneOp::ALL
        .iter()
        .map(|op| plain(op.category(), op.name(), Action::Op(*op), op.doc()));
    let mut all: Vec<Command> = bare.collect();
    all.extend(placing());
    all.extend(layouts());
    all
}

fn placing() -> Vec<Command> {
    use Category::{Floating, Layout, Panes};
    vec![
        with(
            Panes,
            "edit",
            EDIT,
            read::edit,
            "Open a file in your editor, in a new pane.",
        ),
        with(
            Floating,
            "change-floating-pane-coordinates",
            &[X, Y, WIDTH, HEIGHT, PINNED, BORDERLESS],
            read::coordinates,
            "Put a floating pane elsewhere, or give it another size.",
        ),
        with(
            Layout,
            "set-pane-borderless",
            const {
                &[switch(
                    "borderless",
                    Some('b'),
                    "Without a frame; with one unless said.",
                )]
            },
            read::borderless,
            "Give a pane a frame, or take it away.",
        ),
        with(
            Layout,
            "set-pane-frame-style",
            const { &[must("style", ArgKind::OneOf(&["full", "none"]), "The style.")] },
            read::frame_style,
            "Draw all panes with frames, or without.",
        ),
        with(
            Panes,
            "set-pane-color",
            const {
                &[
                    FG,
                    BG,
                    switch("reset", None, "Take its own colours away, as without any."),
                ]
            },
            read::color,
            "Give a pane colours of its own for text and ground that have none.",
        ),
        with(
            Layout,
            "stack-panes",
            const {
                &[arg(
                    "pane",
                    ArgKind::Pane,
                    Required::No,
                    ArgForm::Repeated,
                    "A pane's id; those that are marked unless said.",
                )]
            },
            read::stack,
            "Put panes on one stack, in the place of the first.",
        ),
        with(
            Panes,
            "join-pane",
            const { &[SIDE, PANE] },
            read::join,
            "Bring a pane from wherever it is beside the focused one.",
        ),
        with(
            Panes,
            "swap-pane",
            &[PANE],
            read::swap,
            "Let a pane trade places with another one, of any tab.",
        ),
        with(
            Panes,
            "pipe-pane",
            const {
                &[may(
                    "command",
                    ArgKind::Text,
                    "The shell's line that reads it; without one the pipe ends.",
                )]
            },
            read::pipe,
            "Give what a pane's program prints from now on to a command as well.",
        ),
    ]
}

fn layouts() -> Vec<Command> {
    use Category::{Inspect, Layout, Tabs};
    vec![
        with(
            Layout,
            "select-layout",
            const {
                &[must(
                    "name",
                    ArgKind::Text,
                    "even-horizontal, even-vertical, main-horizontal, main-vertical, tiled, stacked, or one of the layout file.",
                )]
            },
            read::select,
            "Arrange the panes of a tab.",
        ),
        confirm(with(
            Layout,
            "override-layout",
            const {
                &[
                    LAYOUT_STRING,
                    switch(
                        "retain-existing-terminal-panes",
                        None,
                        "Keep panes that the layout has no place for; they are closed unless said.",
                    ),
                    switch(
                        "apply-only-to-active-tab",
                        None,
                        "Lay its first tab over the active one, and leave the others alone.",
                    ),
                    may(
                        "layout",
                        ArgKind::Path,
                        "Its name or file; the session's own unless said.",
                    ),
                ]
            },
            read::override_layout,
            "Lay a layout over the tabs that are open; panes that fit it go on.",
        )),
        with(
            Tabs,
            "go-to-tab-by-id",
            &[TAB],
            read::go_to_tab,
            "Go to the tab with this id.",
        ),
        with(
            Tabs,
            "close-tab-by-id",
            &[TAB],
            read::close_tab,
            "Close the tab with this id and end the programs in it.",
        ),
        with(
            Tabs,
            "rename-tab-by-id",
            const { &[TAB, NAME] },
            read::rename_tab,
            "Name the tab with this id.",
        ),
        with(
            Inspect,
            "current-tab-info",
            &[JSON],
            read::current_tab,
            "Write the active tab's name and id.",
        ),
    ]
}

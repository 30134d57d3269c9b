//! Action availability for menus and the palette, which show why an action is disabled. This is advisory: the model
//! checks again when the action runs.

use crate::mode::Mode;

/// The session state that decides which actions are available. The session sets `scrolled`, `has_selection` and
/// `has_search`, and the model sets the rest.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Context {
    /// Panes in the active tab.
    pub panes: usize,
    /// Panes in the focused layer, floating or tiled.
    pub layer: usize,
    /// Number of floating panes.
    pub floats: usize,
    /// The focused pane floats.
    pub floating: bool,
    /// Number of marked panes.
    pub marked: usize,
    /// Number of tabs.
    pub tabs: usize,
    /// The kind of the focused pane.
    pub focused_kind: Option<String>,
    /// The focused pane's program has ended.
    pub focused_dead: bool,
    /// The focused pane fills the tab.
    pub fullscreen: bool,
    /// Another pane of the tab had the focus before.
    pub has_last_pane: bool,
    /// Another tab was active before.
    pub has_last_tab: bool,
    /// The mode.
    pub mode: Mode,
    /// The focused pane shows its scrollback.
    pub scrolled: bool,
    /// Something is selected.
    pub has_selection: bool,
    /// A search has been made.
    pub has_search: bool,
}

/// Checks whether an action is available. Unknown names are accepted.
///
/// # Errors
/// The reason, as a clause that can follow “cannot: ”.
pub fn enabled(action_name: &str, context: &Context) -> Result<(), &'static str> {
    let deny = |no: bool, why: &'static str| if no { Err(why) } else { Ok(()) };
    let no_pane = || deny(context.focused_kind.is_none(), "there is no pane");
    match action_name {
        "rerun-pane" => {
            no_pane()?;
            deny(!context.focused_dead, "the pane is still running")
        }
        "write" | "write-chars" | "send-keys" | "paste" | "send-leader" => {
            no_pane()?;
            deny(context.focused_dead, "the pane's program has exited")
        }
        "move-focus"
        | "focus-next-pane"
        | "focus-previous-pane"
        | "move-pane"
        | "move-pane-backwards"
        | "equalize-panes" => {
            no_pane()?;
            deny(context.layer < 2, "there is only one pane in this tab")
        }
        "break-pane" => {
            no_pane()?;
            deny(context.panes < 2, "there is only one pane in this tab")
        }
        "resize" | "toggle-stack" => {
            no_pane()?;
            let alone = context.layer < 2 && !context.floating;
            deny(alone, "there is only one pane in this tab")?;
            deny(
                action_name == "toggle-stack" && context.floating,
                "the pane is floating",
            )
        }
        "next-swap-layout" | "previous-swap-layout" | "select-layout" => {
            no_pane()?;
            let alone = context.layer < 2 && !context.floating;
            deny(alone, "there is only one pane in this tab")
        }
        "toggle-pane-embed-or-floating" => {
            no_pane()?;
            let alone = context.layer < 2 && !context.floating;
            deny(alone, "this is the tab's only tiled pane")
        }
        "toggle-pane-pinned" | "change-floating-pane-coordinates" => {
            no_pane()?;
            deny(!context.floating, "the pane is not floating")
        }
        "show-floating-panes" | "hide-floating-panes" => {
            deny(context.tabs == 0, "there is no tab")?;
            deny(context.floats == 0, "there are no floating panes")?;
            match action_name {
                "show-floating-panes" => deny(context.floating, "the floating panes are already visible"),
                _ => deny(!context.floating, "no floating pane is visible"),
            }
        }
        "stack-panes" => {
            no_pane()?;
            let few = "fewer than two panes are marked; mark panes with toggle-pane-in-group";
            deny(context.marked < 2, few)
        }
        "focus-last-pane" => {
            no_pane()?;
            deny(context.panes < 2, "there is only one pane in this tab")?;
            deny(!context.has_last_pane, "no other pane had the focus before")
        }
        "move-focus-or-tab" => {
            no_pane()?;
            deny(context.panes < 2 && context.tabs < 2, "there is only one pane")
        }
        "break-pane-left" | "break-pane-right" => {
            no_pane()?;
            deny(context.tabs < 2, "there is only one tab")
        }
        "go-to-next-tab" | "go-to-previous-tab" | "move-tab" => deny(context.tabs < 2, "there is only one tab"),
        "toggle-tab" => {
            deny(context.tabs < 2, "there is only one tab")?;
            deny(!context.has_last_tab, "no other tab was active before")
        }
        "close-tab"
        | "rename-tab"
        | "rename-tab-prompt"
        | "go-to-tab"
        | "go-to-tab-name"
        | "tab-picker"
        | "toggle-floating-panes"
        | "toggle-active-sync-tab"
        | "undo-rename-tab" => deny(context.tabs == 0, "there is no tab"),
        "close-pane"
        | "rename-pane"
        | "rename-pane-prompt"
        | "toggle-fullscreen"
        | "focus-pane-id"
        | "toggle-no-ui-fullscreen"
        | "toggle-pane-borderless"
        | "toggle-pane-in-group"
        | "edit-scrollback"
        | "undo-rename-pane"
        | "pipe-pane"
        | "set-pane-color"
        | "set-pane-borderless"
        | "swap-pane"
        | "pane-picker"
        | "dump-screen"
        | "pane-menu"
        | "clear"
        | "search"
        | "go-to-line" => no_pane(),
        "scroll-down" | "page-scroll-down" | "half-page-scroll-down" | "scroll-to-bottom" => {
            no_pane()?;
            deny(!context.scrolled, "already at the bottom")
        }
        "scroll-up" | "page-scroll-up" | "half-page-scroll-up" | "scroll-to-top" => no_pane(),
        "copy-yank" | "copy-swap-ends" => {
            no_pane()?;
            deny(context.mode != Mode::Copy, "only in copy mode")?;
            deny(!context.has_selection, "nothing is selected")
        }
        "copy-search-next" | "copy-search-previous" => {
            no_pane()?;
            deny(context.mode != Mode::Copy, "only in copy mode")?;
            deny(!context.has_search, "no active search")
        }
        "copy-hints" | "copy-last-output" => no_pane(),
        name if name.starts_with("copy-") => {
            no_pane()?;
            deny(context.mode != Mode::Copy, "only in copy mode")
        }
        _ => Ok(()),
    }
}

//! Translates an action node in a `bind` block, in our syntax (`new-pane direction="right"`) or zellij's (`NewPane
//! "Right"`), into a command line for the registry.

use crate::{
    options::{NodeError, Toggle, switch},
    tree::{Entry, Node, Value},
};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Translation {
    /// An action's name and arguments.
    Words(Vec<String>),
    /// Deliberately ignored, because another action or the prompt covers it.
    Nothing,
    /// An unsupported zellij action. The string names the unsupported part.
    Missing(String),
}

/// Translates an action node. Fails if a value is null.
pub(crate) fn translate(node: &Node) -> Result<Translation, NodeError> {
    if node.name.starts_with(|c: char| c.is_ascii_uppercase()) {
        return zellij(node);
    }
    let mut words = vec![node.name.clone()];
    for (key, entry) in node.props() {
        flag(&mut words, key, entry)?;
    }
    for child in &node.children {
        match child.args().next() {
            Some(entry) => flag(&mut words, &child.name, entry)?,
            None => words.push(format!("--{}", dashed(&child.name))),
        }
    }
    for entry in node.args() {
        words.push(word(entry)?);
    }
    Ok(Translation::Words(words))
}

fn word(entry: &Entry) -> Result<String, NodeError> {
    match &entry.value {
        Value::Null => Err(NodeError::new(&entry.span, "an action's argument must not be null")),
        value => Ok(value.word()),
    }
}

/// `key=value` as `--key value`, a switch as `--key` or nothing.
fn flag(words: &mut Vec<String>, key: &str, entry: &Entry) -> Result<(), NodeError> {
    match entry.value {
        Value::Bool(false) => {}
        Value::Bool(true) => words.push(format!("--{}", dashed(key))),
        _ => words.push(format!("--{}={}", dashed(key), word(entry)?)),
    }
    Ok(())
}

fn dashed(key: &str) -> String {
    key.replace('_', "-")
}

/// zellij actions whose arguments only need lower-casing.
const RENAMED: &[(&str, &str)] = &[
    ("BreakPane", "break-pane"),
    ("BreakPaneLeft", "break-pane-left"),
    ("BreakPaneRight", "break-pane-right"),
    ("Clear", "clear"),
    ("CloseFocus", "close-pane"),
    ("ClosePane", "close-pane"),
    ("CloseTab", "close-tab"),
    ("Copy", "copy-yank"),
    ("CopyLastCommandOutput", "copy-last-output"),
    ("Detach", "detach"),
    ("DumpLayout", "dump-layout"),
    ("EditScrollback", "edit-scrollback"),
    ("FocusLastPane", "focus-last-pane"),
    ("FocusNextPane", "focus-next-pane"),
    ("FocusPreviousPane", "focus-previous-pane"),
    ("GoToNextTab", "go-to-next-tab"),
    ("GoToPreviousTab", "go-to-previous-tab"),
    ("GoToTab", "go-to-tab"),
    ("HalfPageScrollDown", "half-page-scroll-down"),
    ("HalfPageScrollUp", "half-page-scroll-up"),
    ("HideFloatingPanes", "hide-floating-panes"),
    ("MoveFocus", "move-focus"),
    ("MoveFocusOrTab", "move-focus-or-tab"),
    ("MovePane", "move-pane"),
    ("MovePaneBackwards", "move-pane-backwards"),
    ("MoveTab", "move-tab"),
    ("NextSwapLayout", "next-swap-layout"),
    ("PageScrollDown", "page-scroll-down"),
    ("PageScrollUp", "page-scroll-up"),
    ("PreviousSwapLayout", "previous-swap-layout"),
    ("Quit", "quit"),
    ("SaveSession", "save-session"),
    ("ScrollDown", "scroll-down"),
    ("ScrollToBottom", "scroll-to-bottom"),
    ("ScrollToNextPrompt", "copy-next-prompt"),
    ("ScrollToPreviousPrompt", "copy-previous-prompt"),
    ("ScrollToTop", "scroll-to-top"),
    ("ScrollUp", "scroll-up"),
    ("SelectCommandAtScrollPosition", "copy-select-output"),
    ("SetDarkTheme", "set-dark-theme"),
    ("SetLightTheme", "set-light-theme"),
    ("ShowFloatingPanes", "show-floating-panes"),
    ("SwitchFocus", "focus-next-pane"),
    ("ToggleActiveSyncTab", "toggle-active-sync-tab"),
    ("ToggleFloatingPanes", "toggle-floating-panes"),
    ("ToggleFocusFullscreen", "toggle-fullscreen"),
    ("ToggleFocusNoUiFullscreen", "toggle-no-ui-fullscreen"),
    ("ToggleGroupMarking", "toggle-group-marking"),
    ("TogglePaneEmbedOrFloating", "toggle-pane-embed-or-floating"),
    ("TogglePaneFrames", "toggle-pane-frames"),
    ("TogglePaneInGroup", "toggle-pane-in-group"),
    ("TogglePanePinned", "toggle-pane-pinned"),
    ("ToggleTab", "toggle-tab"),
    ("ToggleTheme", "toggle-theme"),
    ("Write", "write"),
];

/// zellij actions whose arguments are kept verbatim.
const TEXT: &[(&str, &str)] = &[
    ("DumpScreen", "dump-screen"),
    ("OverrideLayout", "override-layout"),
    ("GoToTabName", "go-to-tab-name"),
    ("RenameSession", "rename-session"),
    ("WriteChars", "write-chars"),
];

/// zellij actions that edit its prompts key by key. Our prompts handle that themselves.
const PROMPTS: &[&str] = &[
    "PaneNameInput",
    "TabNameInput",
    "SearchInput",
    "UndoRenamePane",
    "UndoRenameTab",
    "NoOp",
];

const UNSUPPORTED: &[&str] = &[
    "FocusGuestSession",
    "FocusHostSession",
    "ToggleHostFullscreen",
    "ToggleMouseMode",
];

/// Unsupported zellij actions that are errors, but not typos.
const REFUSED: &[&str] = &["Confirm", "Deny", "ResizeNew"];

/// Returns all supported zellij action names, for suggestions.
pub(crate) fn zellij_names() -> impl Iterator<Item = &'static str> {
    let special = [
        "SwitchToMode",
        "NewPane",
        "NewTab",
        "Resize",
        "Run",
        "Search",
        "SearchToggleOption",
        "LaunchOrFocusPlugin",
        "LaunchPlugin",
        "MessagePlugin",
        "MessagePluginId",
        "EditFile",
        "SetPaneFrameStyle",
        "SwitchSession",
    ];
    RENAMED.iter().chain(TEXT).map(|(name, _)| *name).chain(special)
}

fn zellij(node: &Node) -> Result<Translation, NodeError> {
    let mut args = Vec::new();
    for entry in node.args() {
        args.push(word(entry)?);
    }
    let lower = || args.iter().map(|a| a.to_ascii_lowercase());
    let first = lower().next().unwrap_or_default();
    let name = node.name.as_str();
    let words = |name: &str, rest: &mut dyn Iterator<Item = String>| {
        Ok(Translation::Words(
            std::iter::once(name.to_owned()).chain(rest).collect(),
        ))
    };
    let missing = |what: String| Ok(Translation::Missing(what));
    if let Some((_, ours)) = RENAMED.iter().find(|(theirs, _)| *theirs == name) {
        return words(ours, &mut lower());
    }
    if let Some((_, ours)) = TEXT.iter().find(|(theirs, _)| *theirs == name) {
        return words(ours, &mut args.iter().cloned());
    }
    if PROMPTS.contains(&name) {
        return Ok(Translation::Nothing);
    }
    if UNSUPPORTED.contains(&name) {
        return missing(name.to_owned());
    }
    if REFUSED.contains(&name) {
        let message = format!("the zellij action “{name}” is unsupported");
        return Err(NodeError::new(&node.name_span, message));
    }
    match name {
        "SwitchToMode" => Ok(switch_to_mode(&first)),
        "Resize" => {
            let given = lower().collect::<Vec<_>>().join(" ");
            let is_change = |word: &&str| matches!(*word, "increase" | "decrease" | "+" | "-");
            let change = given.split_whitespace().find(is_change).unwrap_or("increase");
            let direction = given.split_whitespace().filter(|word| !is_change(word));
            words(
                "resize",
                &mut std::iter::once(change).chain(direction).map(str::to_owned),
            )
        }
        "NewPane" if first == "stacked" => words("new-pane", &mut ["--stacked".to_owned()].into_iter()),
        "NewPane" => {
            let mut out = vec!["new-pane".to_owned()];
            if !first.is_empty() {
                out.push(format!("--direction={first}"));
            }
            Ok(Translation::Words(out))
        }
        "NewTab" => with_block(node, "new-tab", &["name", "cwd", "layout"], Vec::new()),
        "Run" => with_block(node, "new-pane", RUN_SETTINGS, args),
        "EditFile" => {
            let made = with_block(node, "edit", RUN_SETTINGS, Vec::new())?;
            Ok(match made {
                Translation::Words(mut out) => {
                    out.extend(args);
                    Translation::Words(out)
                }
                other => other,
            })
        }
        "Search" if first == "up" => words("copy-search-previous", &mut std::iter::empty()),
        "Search" => words("copy-search-next", &mut std::iter::empty()),
        "SearchToggleOption" if first == "casesensitivity" => words("copy-toggle-case", &mut std::iter::empty()),
        "SearchToggleOption" if first == "wholeword" => words("copy-toggle-words", &mut std::iter::empty()),
        "SearchToggleOption" if first == "wrap" => words("copy-toggle-wrap", &mut std::iter::empty()),
        "SetPaneFrameStyle" if first == "titles" => missing("SetPaneFrameStyle \"titles\"".to_owned()),
        "SetPaneFrameStyle" => words("set-pane-frame-style", &mut lower()),
        "SwitchSession" => Ok(match with_block(node, "switch-session", &["name"], Vec::new())? {
            // Here the name is positional.
            Translation::Words(out) => Translation::Words(out.iter().map(|w| w.replacen("--name=", "", 1)).collect()),
            other => other,
        }),
        "SearchToggleOption" => missing(format!("SearchToggleOption \"{}\"", args.join(" "))),
        "LaunchOrFocusPlugin" if matches!(first.as_str(), "session-manager" | "zellij:session-manager") => {
            words("session-picker", &mut std::iter::empty())
        }
        "LaunchOrFocusPlugin" => Ok(plugin_action(node, "launch-or-focus-plugin", &args)),
        "LaunchPlugin" => Ok(plugin_action(node, "launch-plugin", &args)),
        "MessagePlugin" | "MessagePluginId" => Ok(plugin_action(node, "message-plugin", &args)),
        _ => words(name, &mut args.iter().cloned()),
    }
}

/// Translates a plugin action. The settings that zellij does not reserve are the plugin's configuration.
fn plugin_action(node: &Node, name: &str, args: &[String]) -> Translation {
    let flags = qd_mux::command(name).map_or(&[][..], |command| command.args);
    let mut words = vec![name.to_owned()];
    let mut settings = crate::plugins::settings(node);
    let payload = settings.remove("payload");
    if settings.get("in_place").is_some_and(|value| value == "true") && name != "message-plugin" {
        settings.remove("floating");
    }
    for (key, value) in settings {
        let flag = dashed(&key);
        match flags.iter().find(|arg| arg.name == flag).map(|arg| arg.form) {
            _ if !PLUGIN_SETTINGS.contains(&key.as_str()) => words.push(format!("--arg={key}={value}")),
            Some(qd_mux::ArgForm::Switch) if value == "true" => words.push(format!("--{flag}")),
            Some(qd_mux::ArgForm::Flag) => words.push(format!("--{flag}={value}")),
            _ => {}
        }
    }
    let positional = match node.name.as_str() {
        "MessagePlugin" | "MessagePluginId" => {
            let flag = if node.name == "MessagePlugin" { "plugin" } else { "id" };
            words.extend(args.first().map(|receiver| format!("--{flag}={receiver}")));
            payload
        }
        _ => args.first().cloned(),
    };
    words.extend(positional.into_iter().flat_map(|word| ["--".to_owned(), word]));
    Translation::Words(words)
}

/// The settings that zellij reserves in a plugin action.
const PLUGIN_SETTINGS: &[&str] = &[
    "close_replaced_pane",
    "cwd",
    "floating",
    "in_place",
    "launch_new",
    "location",
    "move_to_focused_tab",
    "name",
    "skip_cache",
    "skip_plugin_cache",
    "title",
];

/// Settings allowed in a `Run` block. Each maps to the flag of the same name.
const RUN_SETTINGS: &[&str] = &[
    "direction",
    "cwd",
    "name",
    "close_on_exit",
    "start_suspended",
    "floating",
    "in_place",
    "stacked",
    "x",
    "y",
    "width",
    "height",
    "pinned",
    "borderless",
    "line_number",
];

fn switch_to_mode(mode: &str) -> Translation {
    let word = match mode {
        "renamepane" => return Translation::Words(vec!["rename-pane-prompt".to_owned()]),
        "renametab" => return Translation::Words(vec!["rename-tab-prompt".to_owned()]),
        "entersearch" => return Translation::Words(vec!["copy-search-prompt".to_owned()]),
        "prompt" => return Translation::Missing("SwitchToMode \"Prompt\"".to_owned()),
        other => mode_word(other),
    };
    Translation::Words(vec!["switch-mode".to_owned(), word.to_owned()])
}

/// Maps a zellij mode name to ours. Other names are unchanged.
pub(crate) fn mode_word(name: &str) -> &str {
    match name {
        "normal" => "raw",
        "locked" => "lock",
        "pane" => "window",
        "scroll" | "search" => "copy",
        "tmux" => "leader",
        other => other,
    }
}

/// An action whose block holds `known` flags, followed by a command.
fn with_block(node: &Node, name: &str, known: &[&str], command: Vec<String>) -> Result<Translation, NodeError> {
    let mut words = vec![name.to_owned()];
    let blocks = node
        .children
        .iter()
        .filter_map(|c| Some((c.name.as_str(), c.args().next()?)));
    for (key, entry) in node.props().chain(blocks) {
        if known.contains(&key) {
            match (key, &entry.value) {
                ("direction", Value::Text(t)) => words.push(format!("--direction={}", t.to_ascii_lowercase())),
                ("pinned" | "borderless", Value::Bool(on)) => words.push(format!("--{key}={on}")),
                _ => flag(&mut words, key, entry)?,
            }
        } else if switch(entry).is_none_or(Toggle::is_on) {
            return Ok(Translation::Missing(format!("“{key}” of {}", node.name)));
        }
    }
    if !command.is_empty() {
        words.push("--".to_owned());
        words.extend(command);
    }
    Ok(Translation::Words(words))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{diagnostic::Report, tree};

    fn one(text: &str) -> Translation {
        let mut report = Report::new("t", text);
        let nodes = tree::parse(text, &mut report);
        assert!(report.finish().is_empty(), "{text}");
        translate(&nodes[0]).unwrap()
    }

    fn words(text: &str) -> String {
        match one(text) {
            Translation::Words(words) => words.join(" "),
            other => panic!("{text}: {other:?}"),
        }
    }

    #[test]
    fn properties_become_flags_before_the_arguments() {
        assert_eq!(
            words("new-pane \"--\" \"top\" direction=\"right\""),
            "new-pane --direction=right -- top"
        );
        assert_eq!(
            words("new-pane \"--direction\" \"right\""),
            "new-pane --direction right"
        );
        assert_eq!(
            words("new-pane close_on_exit=#true kind=\"logs\""),
            "new-pane --close-on-exit --kind=logs"
        );
        assert_eq!(words("dump-screen full=#false"), "dump-screen");
        assert_eq!(words("new-pane { direction \"down\"; }"), "new-pane --direction=down");
    }

    #[test]
    fn names_of_zellij_become_ours() {
        for (theirs, ours) in [
            ("NewPane", "new-pane"),
            ("NewPane \"Right\"", "new-pane --direction=right"),
            ("Resize \"Increase Left\"", "resize increase left"),
            ("MoveFocus \"Left\"", "move-focus left"),
            ("SwitchToMode \"Normal\"", "switch-mode raw"),
            ("SwitchToMode \"RenameTab\"", "rename-tab-prompt"),
            ("SearchToggleOption \"Wrap\"", "copy-toggle-wrap"),
            ("SwitchSession name=\"Web\"", "switch-session Web"),
            ("CopyLastCommandOutput", "copy-last-output"),
            ("GoToTab 3", "go-to-tab 3"),
            ("Write 27 91", "write 27 91"),
            ("WriteChars \"Ls\"", "write-chars Ls"),
            (
                "Run \"htop\" \"-d\" { direction \"Down\"; cwd \"/Tmp\"; }",
                "new-pane --direction=down --cwd=/Tmp -- htop -d",
            ),
            ("NewTab { name \"Logs\"; }", "new-tab --name=Logs"),
            ("NewPane \"stacked\"", "new-pane --stacked"),
            (
                "Run \"top\" { floating true; x \"10%\"; pinned false; }",
                "new-pane --floating --x=10% --pinned=false -- top",
            ),
            (
                "EditFile \"/etc/hosts\" { line_number 3; }",
                "edit --line-number=3 /etc/hosts",
            ),
            ("ToggleFloatingPanes", "toggle-floating-panes"),
            (
                "LaunchOrFocusPlugin \"session-manager\" { floating true; }",
                "session-picker",
            ),
            (
                "LaunchPlugin \"file:/A.wasm\" { floating true; skip_cache true; size 3; }",
                "launch-plugin --floating --arg=size=3 -- file:/A.wasm",
            ),
            (
                "MessagePlugin \"file:/a.wasm\" { name \"n\"; payload \"-p\"; launch_new false; }",
                "message-plugin --name=n --plugin=file:/a.wasm -- -p",
            ),
            ("MessagePluginId 4 { name \"n\"; }", "message-plugin --name=n --id=4"),
        ] {
            assert_eq!(words(theirs), ours);
        }
    }

    #[test]
    fn what_is_missing_is_named() {
        assert_eq!(
            one("ToggleMouseMode"),
            Translation::Missing("ToggleMouseMode".to_owned())
        );
        assert_eq!(
            one("Run \"x\" { skip_cache true; }"),
            Translation::Missing("“skip_cache” of Run".to_owned())
        );
        assert_eq!(one("TabNameInput 0"), Translation::Nothing);
    }
}

//! Translates a plugin's commands to the session's.

use qd_plugin_protocol::{
    self as protocol, CommandName,
    CommandName::*,
    Envelope, PaneId,
    location::same_location,
    session::{Command, InputMode, PaneContent, PipeMessage, PipeSource, Placement},
};

use super::{
    error::CommandError,
    events::{self, WatchedPane},
    keys::DIRECTIONS,
    run::Run,
};

/// The session's commands for one of the plugin's.
#[derive(Default)]
pub(crate) struct Translation {
    pub(crate) commands: Vec<Command>,
    /// Set if the plugin receives events about the pane that is opened.
    pub(crate) watched: Option<WatchedPane>,
    /// The position of the floating pane that is opened.
    pub(crate) at: Option<protocol::Coordinates>,
}

fn target(pane: Option<PaneId>) -> String {
    format!("--pane-id={}", pane.unwrap_or_default().id)
}

fn direction(value: u64) -> String {
    DIRECTIONS[value as usize % DIRECTIONS.len()].to_owned()
}

/// Returns the action of a command that has no payload, or only a pane.
fn plain_action(name: CommandName) -> Option<&'static str> {
    Some(match name {
        GoToNextTab => "go-to-next-tab",
        GoToPreviousTab => "go-to-previous-tab",
        ToggleTab => "toggle-tab",
        CloseFocusedTab => "close-tab",
        UndoRenameTab => "undo-rename-tab",
        ToggleActiveTabSync => "toggle-active-sync-tab",
        FocusNextPane => "focus-next-pane",
        FocusPreviousPane => "focus-previous-pane",
        FocusLastPane => "focus-last-pane",
        NewPane => "new-pane",
        CloseFocus => "close-pane",
        UndoRenamePane => "undo-rename-pane",
        TogglePaneFrames => "toggle-pane-frames",
        PreviousSwapLayout => "previous-swap-layout",
        NextSwapLayout => "next-swap-layout",
        ToggleFocusNoUiFullscreen => "toggle-no-ui-fullscreen",
        Detach => "detach",
        QuitZellij => "quit",
        EditScrollback | EditScrollbackForPaneWithId => "edit-scrollback",
        MovePane | MovePaneWithPaneId => "move-pane",
        ClearScreen | ClearScreenForPaneId => "clear",
        ScrollUp | ScrollUpInPaneId => "scroll-up",
        ScrollDown | ScrollDownInPaneId => "scroll-down",
        ScrollToTop | ScrollToTopInPaneId => "scroll-to-top",
        ScrollToBottom | ScrollToBottomInPaneId => "scroll-to-bottom",
        PageScrollUp | PageScrollUpInPaneId => "page-scroll-up",
        PageScrollDown | PageScrollDownInPaneId => "page-scroll-down",
        ToggleFocusFullscreen | TogglePaneIdFullscreen => "toggle-fullscreen",
        TogglePaneEmbedOrEject | TogglePaneEmbedOrEjectForPaneId => "toggle-pane-embed-or-floating",
        TogglePaneBorderless => "toggle-pane-borderless",
        _ => return None,
    })
}

/// Returns the words of `qd action` for a command. Text from the plugin follows `--` or `=`, so it is never a flag.
fn action(run: &Run, name: CommandName, command: &Envelope<'_>) -> Result<Vec<String>, CommandError> {
    macro_rules! words {
        ($($word:expr),* $(; $more:expr)?) => { [$($word.to_string()),*].into_iter()$(.chain($more))?.collect() };
    }
    let id = || command.payload::<protocol::Number>().map(|id| id.value);
    let named = || command.payload::<protocol::IdAndName>();
    let tab_id = |position: u64| {
        let id = (run.mailbox.state.lock().session.tabs.get(position as usize)).map(|tab| tab.id);
        id.ok_or_else(|| CommandError::Failed("tab not found".to_owned()))
    };
    let moved = || {
        Ok::<_, CommandError>(direction(
            command.payload::<protocol::Move>()?.direction.unwrap_or_default().value,
        ))
    };
    if let Some(action) = plain_action(name) {
        return Ok(words![action; command.payload::<protocol::PaneTarget>()?.pane.map(|pane| target(Some(pane)))]);
    }
    Ok(match name {
        SwitchTabTo => words!["go-to-tab", id()?.max(1)],
        GoToTab => words!["go-to-tab", command.number.saturating_add(1)],
        SwitchTabToId | GoToTabWithId => words!["go-to-tab-by-id", id()?],
        GoToTabName => words!["go-to-tab-name", "--", command.text()],
        FocusOrCreateTab => words!["go-to-tab-name", "--create", "--", command.text()],
        CloseTabWithId => words!["close-tab-by-id", id()?],
        CloseTabWithIndex => words!["close-tab-by-id", tab_id(id()?)?],
        RenameTabWithId => words!["rename-tab-by-id", named()?.id, "--", named()?.name],
        RenameTab => words![
            "rename-tab-by-id",
            tab_id(named()?.id.saturating_sub(1))?,
            "--",
            named()?.name
        ],
        NewTab => {
            let tab = command.payload::<protocol::NewTab>()?;
            let cwd = tab
                .cwd
                .map(|cwd| format!("--cwd={}", run.dirs.translate(&cwd).display()));
            words!["new-tab"; tab.name.map(|name| format!("--name={name}")).into_iter().chain(cwd)]
        }
        NewTabsWithLayout => words!["new-tab", format!("--layout-string={}", command.text())],
        NewTabsWithLayoutInfo => {
            let layout = command.payload::<protocol::TabLayout>()?.layout.unwrap_or_default();
            let flag = if layout.source == "stringified" {
                "layout-string"
            } else {
                "layout"
            };
            words!["new-tab", format!("--{flag}={}", layout.name)]
        }
        ToggleFloatingPanes | ShowFloatingPanes | HideFloatingPanes => {
            let verb = format!("{name:?}")
                .replace("FloatingPanes", "-floating-panes")
                .to_lowercase();
            let tab = id()?;
            words![verb; (!command.bytes.is_empty()).then(|| format!("--tab-id={tab}"))]
        }
        MoveFocus => words!["move-focus", moved()?],
        MoveFocusOrTab => words!["move-focus-or-tab", moved()?],
        MovePaneWithDirection => words!["move-pane", moved()?],
        MovePaneWithPaneIdInDirection => {
            let payload = command.payload::<protocol::PaneMove>()?;
            words![
                "move-pane",
                target(payload.pane),
                direction(payload.direction.unwrap_or_default().value)
            ]
        }
        Resize | ResizeWithDirection | ResizePaneIdWithDirection => {
            let payload = command.payload::<protocol::PaneResize>()?;
            let resize = payload.resize.unwrap_or_default();
            let side = resize.direction.map(|side| direction(side.into()));
            let change = if resize.is_decrease { "decrease" } else { "increase" };
            words!["resize", change; side.into_iter().chain(payload.pane.map(|pane| target(Some(pane))))]
        }
        Write => words!["write"; command.bytes.iter().map(u8::to_string)],
        WriteChars => words!["write-chars", "--", command.text()],
        WriteToPaneId | WriteCharsToPaneId => {
            let input = command.payload::<protocol::PaneInput>()?;
            words!["write", target(input.pane); input.bytes.iter().map(u8::to_string)]
        }
        CloseTerminalPane | ClosePluginPane => words!["close-pane", format!("--pane-id={}", command.number)],
        FocusTerminalPane | FocusPluginPane => words!["focus-pane-id", id()?],
        ShowPaneWithId => words![
            "focus-pane-id",
            command.payload::<protocol::PaneTarget>()?.pane.unwrap_or_default().id
        ],
        RenameTerminalPane | RenamePluginPane => {
            words!["rename-pane", format!("--pane-id={}", id()?), "--", named()?.name]
        }
        RerunCommandPane | ReloadPlugin => words!["rerun-pane", format!("--pane-id={}", id()?)],
        SetPaneBorderless => {
            let payload = command.payload::<protocol::PaneFlag>()?;
            words!["set-pane-borderless", target(payload.pane); payload.flag.then(|| "--borderless".to_owned())]
        }
        SetFloatingPanePinned => {
            let payload = command.payload::<protocol::PaneFlag>()?;
            words![
                "change-floating-pane-coordinates",
                target(payload.pane),
                format!("--pinned={}", payload.flag)
            ]
        }
        StackPanes => {
            words!["stack-panes"; command.payload::<protocol::PaneList>()?.panes.iter().map(|pane| pane.id.to_string())]
        }
        RenameSession => words!["rename-session", "--", command.text()],
        StartOrReloadPlugin => words!["start-or-reload-plugin", "--", command.text()],
        _ => return Err(CommandError::Unsupported),
    })
}

fn placement(name: CommandName, close: bool) -> Placement {
    let name = format!("{name:?}");
    match () {
        () if name.contains("Floating") => Placement::Floating,
        () if name.ends_with("InPlaceOfPlugin") => Placement::ReplacePlugin { close },
        () if name.ends_with("InPlace") => Placement::InPlace,
        () => Placement::Tiled,
    }
}

/// Returns the command that moves a floating pane.
pub(crate) fn place(pane: protocol::PanePlacement) -> Command {
    let at = pane.at.unwrap_or_default();
    let mut words = vec!["change-floating-pane-coordinates".to_owned(), target(pane.pane)];
    for (flag, length) in [("x", at.x), ("y", at.y), ("width", at.width), ("height", at.height)] {
        words.extend(
            length.map(|length| format!("--{flag}={}{}", length.value, if length.is_percent { "%" } else { "" })),
        );
    }
    words.extend(at.pinned.map(|pinned| format!("--pinned={pinned}")));
    Command::Action(words)
}

/// Translates a command that the session executes.
pub(crate) fn translate(run: &Run, name: CommandName, command: &Envelope<'_>) -> Result<Translation, CommandError> {
    let dir = |cwd: Option<String>| run.dirs.translate(&cwd.unwrap_or_default());
    let own_pane = run.mailbox.state.lock().pane;
    let mut translation = Translation::default();
    let mut watch = |is_editor, context| {
        translation.watched = Some(WatchedPane {
            is_editor,
            context,
            has_exited: false,
        });
    };
    let open = |content, cwd, close| Command::OpenPane {
        content,
        cwd,
        placement: placement(name, close),
    };
    let command = match name {
        OpenFile
        | OpenFileFloating
        | OpenFileInPlace
        | OpenFileNearPlugin
        | OpenFileFloatingNearPlugin
        | OpenFileInPlaceOfPlugin => {
            let payload = command.payload::<protocol::OpenFile>()?;
            let file = payload.file.unwrap_or_default();
            let line = file.line.and_then(|line| line.try_into().ok());
            watch(true, payload.context);
            translation.at = payload.at;
            open(
                PaneContent::File(run.dirs.translate(&file.path), line),
                dir(file.cwd),
                payload.close_plugin,
            )
        }
        OpenTerminal
        | OpenTerminalFloating
        | OpenTerminalInPlace
        | OpenTerminalNearPlugin
        | OpenTerminalFloatingNearPlugin
        | OpenTerminalInPlaceOfPlugin => {
            let payload = command.payload::<protocol::OpenFile>()?;
            translation.at = payload.at;
            open(
                PaneContent::Shell,
                dir(payload.file.map(|file| file.path)),
                payload.close_plugin,
            )
        }
        OpenCommandPane
        | OpenCommandPaneFloating
        | OpenCommandInPlace
        | OpenCommandPaneNearPlugin
        | OpenCommandPaneFloatingNearPlugin
        | OpenCommandPaneInPlaceOfPlugin => {
            let payload = command.payload::<protocol::OpenProgram>()?;
            let program = payload.program.unwrap_or_default();
            watch(false, payload.context);
            translation.at = payload.at;
            let argv = [vec![program.path], program.args].concat();
            open(PaneContent::Command(argv), dir(program.cwd), payload.close_plugin)
        }
        LoadNewPlugin if command.payload::<protocol::LoadPlugin>()?.in_background => {
            return Err(CommandError::Unsupported);
        }
        OpenPluginPaneFloating | LoadNewPlugin => {
            let plugin = command.payload::<protocol::OpenPlugin>()?;
            if name == OpenPluginPaneFloating {
                translation.at = command.payload::<protocol::FloatingPlugin>()?.at;
            }
            open(
                PaneContent::Plugin(plugin.location, events::map(plugin.configuration)),
                dir(None),
                false,
            )
        }
        ChangeFloatingPanesCoordinates => {
            translation.commands = command
                .payload::<protocol::Placements>()?
                .panes
                .into_iter()
                .map(place)
                .collect();
            return Ok(translation);
        }
        CloseMultiplePanes => {
            let close = |pane| Command::Action(vec!["close-pane".to_owned(), target(Some(pane))]);
            translation.commands = command
                .payload::<protocol::PaneList>()?
                .panes
                .into_iter()
                .map(close)
                .collect();
            return Ok(translation);
        }
        HideSelf => Command::HideSelf,
        HidePaneWithId if command.payload::<protocol::PaneTarget>()?.pane.map(|pane| pane.id) == own_pane => {
            Command::HideSelf
        }
        ShowSelf => Command::ShowSelf {
            float: command.number != 0,
        },
        SwitchToMode => {
            let mode = InputMode::ALL.get(command.payload::<protocol::Number>()?.value as usize);
            Command::SwitchMode(*mode.ok_or(CommandError::Unsupported)?)
        }
        SwitchSession => {
            let session = command.payload::<protocol::SwitchSession>()?;
            Command::SwitchSession {
                name: session.name,
                tab: session.tab,
                pane: session.pane,
                layout: session.layout.map(|layout| layout.name),
                cwd: session.cwd.map(|cwd| run.dirs.host().join(cwd)),
            }
        }
        KillSessions | KillSessionsAndReply => Command::KillSessions(command.payload::<protocol::Strings>()?.values),
        DeleteDeadSession | DeleteDeadSessionAndReply => Command::DeleteSavedSession(Some(command.text())),
        DeleteAllDeadSessions | DeleteAllDeadSessionsAndReply => Command::DeleteSavedSession(None),
        SaveSession => Command::SaveSession,
        DisconnectOtherClients => Command::DisconnectOtherClients,
        CopyToClipboard => Command::Copy(command.payload::<protocol::Text>()?.text),
        CliPipeOutput => {
            let protocol::Pair {
                name: pipe,
                value: text,
            } = command.payload()?;
            Command::PipeOutput { pipe, text }
        }
        MessageToPlugin => {
            let sent = command.payload::<protocol::MessageToPlugin>()?;
            let is_own = |location: &String| same_location(location, "zellij:OWN_URL");
            Command::Message {
                message: PipeMessage {
                    source: PipeSource::Plugin(own_pane.unwrap_or_default()),
                    name: sent.name,
                    payload: sent.payload,
                    args: events::map(sent.args),
                    is_private: sent.pane.is_some() || sent.location.is_some(),
                },
                pane: sent.pane,
                location: (sent.location).map(|location| {
                    if is_own(&location) {
                        run.location.clone()
                    } else {
                        location
                    }
                }),
                configuration: events::map(sent.configuration),
                cwd: Some(dir(sent.launch.and_then(|launch| launch.cwd))),
            }
        }
        _ => Command::Action(action(run, name, command)?),
    };
    translation.commands.push(command);
    Ok(translation)
}

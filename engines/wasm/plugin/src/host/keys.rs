//! Key bindings in zellij's encoding.

use qd_plugin_protocol::{self as protocol, Launch, Message, ModeBindings, Number, session::KeyBinding, single_field};

use crate::input::key;

pub(crate) const DIRECTIONS: [&str; 4] = ["left", "right", "up", "down"];

const MODES: &str =
    "Normal Locked Resize Pane Tab Scroll EnterSearch Search RenameTab RenamePane Session Move Prompt Tmux";

/// The actions that key bindings can have, with their values in the protocol.
const ACTIONS: &str = "Quit=0 Write=1 WriteChars=2 SwitchToMode=3 Resize=5 FocusNextPane=6 FocusPreviousPane=7 \
    SwitchFocus=8 MoveFocus=9 MoveFocusOrTab=10 MovePane=11 MovePaneBackwards=12 Clear=13 ClearScreen=13 \
    EditScrollback=15 ScrollUp=16 ScrollDown=18 ScrollToBottom=20 ScrollToTop=21 PageScrollUp=22 PageScrollDown=23 \
    HalfPageScrollUp=24 HalfPageScrollDown=25 ToggleFocusFullscreen=26 TogglePaneFrames=27 ToggleActiveSyncTab=28 \
    NewPane=29 TogglePaneEmbedOrFloating=33 ToggleFloatingPanes=34 CloseFocus=35 PaneNameInput=36 UndoRenamePane=37 \
    NewTab=38 GoToNextTab=40 GoToPreviousTab=41 CloseTab=42 GoToTab=43 ToggleTab=45 TabNameInput=46 UndoRenameTab=47 \
    Detach=49 LaunchOrFocusPlugin=53 SearchInput=60 Search=61 SearchToggleOption=62 ToggleMouseMode=63 \
    PreviousSwapLayout=64 NextSwapLayout=65 BreakPane=77 BreakPaneRight=78 BreakPaneLeft=79 MoveTab=83 \
    TogglePanePinned=85 TogglePaneInGroup=87 ToggleGroupMarking=88 NewStackedPane=89 FocusLastPane=104";

/// Encodes an action that is written as in zellij's configuration.
fn action(text: &str) -> Option<Vec<u8>> {
    let (name, rest) = text.split_once(' ').unwrap_or((text, ""));
    let value = ACTIONS
        .split(' ')
        .find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='))?;
    let index = |words: &str, word: &str| words.split(' ').position(|known| known.eq_ignore_ascii_case(word));
    let direction = |word| index("Left Right Up Down", word);
    let number = |tag, value| protocol::number_field(tag, value as u64);
    let bytes = || Vec::from_iter(rest.split(' ').filter_map(|byte| byte.parse::<u8>().ok()));
    let optional_direction = || direction(rest).map(|value| number(1, value)).unwrap_or_default();
    let payload = match name {
        "SwitchToMode" => single_field(2, number(1, index(MODES, rest)?)),
        "Write" => single_field(3, single_field(1, bytes())),
        "WriteChars" => single_field(4, single_field(1, rest)),
        "Resize" => {
            let (change, side) = rest.split_once(' ').unwrap_or((rest, ""));
            let is_decrease = index("Increase Decrease", change)? == 1;
            let direction = direction(side).map(|value| value as u32);
            single_field(6, protocol::Resize { is_decrease, direction }.encode_to_vec())
        }
        "MoveFocus" => number(7, direction(rest)?),
        "MoveFocusOrTab" => number(8, direction(rest)?),
        "MovePane" => single_field(9, optional_direction()),
        "NewPane" if rest.eq_ignore_ascii_case("stacked") => return action("NewStackedPane"),
        "NewPane" => single_field(13, optional_direction()),
        "PaneNameInput" => single_field(17, bytes()),
        "GoToTab" => number(18, rest.parse().ok()?),
        "TabNameInput" => single_field(20, bytes()),
        "LaunchOrFocusPlugin" => {
            let launch = Launch {
                location: rest.to_owned(),
                float: true,
                move_to_focused_tab: true,
            };
            single_field(25, launch.encode_to_vec())
        }
        "SearchInput" => single_field(32, bytes()),
        "Search" => number(33, index("Up Down", rest)?),
        "SearchToggleOption" => number(34, index("CaseSensitivity WholeWord Wrap", rest)?),
        "MoveTab" => number(48, index("Left Right", rest)?),
        _ => Vec::new(),
    };
    let value = value.parse().ok()?;
    Some([Number { value }.encode_to_vec(), payload].concat())
}

/// Groups the bindings by mode, without those that zellij cannot express.
pub(crate) fn bindings(all: &[KeyBinding]) -> Vec<ModeBindings> {
    let mut modes = Vec::from_iter((0..).zip(MODES.split(' ')).map(|(mode, _)| ModeBindings {
        mode,
        bindings: Vec::new(),
    }));
    for binding in all {
        let actions = binding.actions.iter().map(|text| action(text)).collect();
        if let (key @ Some(_), Some(actions), Some(mode)) =
            (key(binding.key), actions, modes.get_mut(binding.mode as usize))
        {
            mode.bindings.push(protocol::Binding { key, actions });
        }
    }
    modes
}

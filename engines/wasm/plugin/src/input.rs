//! Keys, mouse events and pipe messages in zellij's encoding.

use qd_plugin_protocol::{
    self as protocol, EventType, Pair,
    session::{PipeMessage, PipeSource},
};
use qd_tty::{Chord, InputEvent, Key, KeyKind, Mods, MouseButton, MouseKind};

use crate::mailbox::Delivery;

pub(crate) fn key(chord: Chord) -> Option<protocol::Key> {
    use Key::*;
    let first = [
        PageDown, PageUp, Left, Down, Up, Right, Home, End, Backspace, Delete, Insert,
    ];
    let (named, character) = match chord.key {
        // Plugins keep only the low byte of a character.
        Char(character) => (None, Some(u8::try_from(character).ok()?.into())),
        F(number @ 1..=12) => (Some(10 + u32::from(number)), None),
        Tab => (Some(23), None),
        Esc => (Some(24), None),
        Menu => (Some(30), None),
        Enter => (Some(31), None),
        other => (Some(first.iter().position(|key| *key == other)? as u32), None),
    };
    let modifiers = (0..).zip([Mods::CTRL, Mods::ALT, Mods::SHIFT, Mods::SUPER]);
    let modifiers = modifiers.filter_map(|(value, held)| chord.mods.contains(held).then_some(value));
    Some(protocol::Key {
        named,
        character,
        modifiers: modifiers.collect(),
    })
}

pub(crate) fn event(input: &InputEvent) -> Option<Delivery> {
    let pasted = |text| {
        Delivery::event(EventType::PastedText, |event| {
            event.pasted = Some(protocol::Text { text })
        })
    };
    Some(match input {
        InputEvent::Key(press) if press.kind != KeyKind::Release => match (key(press.chord()), press.chord()) {
            (Some(key), _) => Delivery::event(EventType::Key, |event| event.key = Some(key)),
            (
                None,
                Chord {
                    key: Key::Char(character),
                    mods,
                },
            ) if mods.is_empty() => pasted(character.into()),
            (None, _) => return None,
        },
        InputEvent::Paste(bytes) => pasted(String::from_utf8_lossy(bytes).into_owned()),
        InputEvent::Mouse(mouse) => {
            let name = match mouse.kind {
                MouseKind::WheelUp => 0,
                MouseKind::WheelDown => 1,
                MouseKind::Press(MouseButton::Left) => 2,
                MouseKind::Press(MouseButton::Right) => 3,
                MouseKind::Drag(MouseButton::Left) => 4,
                MouseKind::Release(MouseButton::Left) => 5,
                MouseKind::Move => 6,
                _ => return None,
            };
            let (line, column) = (mouse.row.into(), mouse.col.into());
            let (lines, position) = (
                (name < 2).then_some(3),
                (name >= 2).then_some(protocol::Position { line, column }),
            );
            Delivery::event(EventType::Mouse, |event| {
                event.mouse = Some(protocol::Mouse { name, lines, position })
            })
        }
        _ => return None,
    })
}

pub(crate) fn pairs(map: impl IntoIterator<Item = (String, String)>) -> Vec<Pair> {
    map.into_iter().map(|(name, value)| Pair { name, value }).collect()
}

pub(crate) fn pipe(message: PipeMessage) -> protocol::Pipe {
    let (source, cli_id, plugin_id) = match message.source {
        PipeSource::Cli(id) => (0, Some(id), None),
        PipeSource::Plugin(id) => (1, None, Some(id)),
        PipeSource::Keybind => (2, None, None),
    };
    protocol::Pipe {
        source,
        cli_id,
        plugin_id,
        name: message.name,
        payload: message.payload,
        args: pairs(message.args),
        is_private: message.is_private,
    }
}

//! The sequences that set up and restore the terminal's modes. Those that crossterm lacks come from xterm's ctlseqs and
//! the kitty keyboard protocol.

use crossterm::{
    Command, cursor,
    event::{DisableBracketedPaste, DisableFocusChange, EnableBracketedPaste, EnableFocusChange},
    style::ResetColor,
    terminal::{Clear, ClearType, DisableLineWrap, EnableLineWrap, EnterAlternateScreen, LeaveAlternateScreen},
};

/// Appends a crossterm command's escape sequence.
fn put(out: &mut Vec<u8>, command: impl Command) {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = command.write_ansi(&mut text);
    out.extend_from_slice(text.as_bytes());
}

/// Whether to capture the mouse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Mouse {
    /// Capture clicks, drags and the wheel. Shift bypasses this.
    #[default]
    On,
    /// The terminal keeps the mouse.
    Off,
}

/// Appends the setup sequence: saved title, alternate screen, normal keyboard modes, no auto-wrap, bracketed paste,
/// focus reports and optionally the mouse.
pub fn enter(mouse: Mouse, out: &mut Vec<u8>) {
    out.extend_from_slice(b"\x1b[22;0t");
    put(out, EnterAlternateScreen);
    // modifyOtherKeys, level 1: only keys that have no encoding of their own change, such as Shift-Enter. A terminal
    // that mistakes this for a style is reset by the next command.
    out.extend_from_slice(b"\x1b[>4;1m");
    put(out, ResetColor);
    put(out, Clear(ClearType::All));
    put(out, cursor::MoveTo(0, 0));
    out.extend_from_slice(b"\x1b[?1l\x1b>");
    put(out, DisableLineWrap);
    put(out, EnableBracketedPaste);
    put(out, EnableFocusChange);
    if mouse == Mouse::On {
        out.extend_from_slice(b"\x1b[?1002h\x1b[?1006h");
    }
}

/// Enables the kitty keyboard protocol: unambiguous keys, with their shifted and base forms.
pub const PUSH_KEYBOARD: &[u8] = b"\x1b[>5u";
/// Disables the kitty keyboard protocol.
pub const POP_KEYBOARD: &[u8] = b"\x1b[<u";

/// Appends the sequence that restores the terminal, first ending any open string or synchronized update. If the kitty
/// keyboard protocol is enabled, write [`POP_KEYBOARD`] before it.
pub fn leave(out: &mut Vec<u8>) {
    out.extend_from_slice(b"\x1b\\\x1b[?2026l\x1b[>4m\x1b[m\x1b[r\x1b[?2031l\x1b[?1006l\x1b[?1002l");
    put(out, DisableFocusChange);
    put(out, DisableBracketedPaste);
    put(out, EnableLineWrap);
    put(out, cursor::SetCursorStyle::DefaultUserShape);
    put(out, cursor::Show);
    put(out, LeaveAlternateScreen);
    out.extend_from_slice(b"\x1b[23;0t");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mode_that_is_set_is_reset() {
        let (mut a, mut b) = (Vec::new(), Vec::new());
        enter(Mouse::On, &mut a);
        leave(&mut b);
        let (a, b) = (String::from_utf8(a).unwrap(), String::from_utf8(b).unwrap());
        for set in a.split('\x1b').filter(|s| s.starts_with("[?") && s.ends_with('h')) {
            let reset = format!("\x1b{}l", set.trim_end_matches('h'));
            assert!(b.contains(&reset), "{reset:?}");
        }
        assert!(b.contains("\x1b[?7h"));
    }
}

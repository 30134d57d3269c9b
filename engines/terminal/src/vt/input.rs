//! Encodes wheel events and pastes for the program's current modes. See also `keys` and `mouse`.

use qd_tty::{Key, KeyEvent, Mods, MouseEvent, MouseKind};

use super::Vt;
use crate::MouseTracking;

/// Lines per wheel step on the alternate screen (mode 1007).
const WHEEL_LINES: usize = 3;

impl Vt {
    /// Appends the input for a mouse event (0-based, relative to the screen). Returns false if the program has not
    /// enabled it. On the alternate screen, mode 1007 turns the wheel into arrow keys.
    pub fn encode_pointer(&self, event: &MouseEvent, out: &mut Vec<u8>) -> bool {
        if self.encode_mouse(event, out) {
            return true;
        }
        let modes = self.modes();
        if !modes.alt_screen || !modes.alternate_scroll || modes.mouse != MouseTracking::Nothing {
            return false;
        }
        let key = match event.kind {
            MouseKind::WheelUp => Key::Up,
            MouseKind::WheelDown => Key::Down,
            _ => return false,
        };
        for _ in 0..WHEEL_LINES {
            self.encode_key(&KeyEvent::new(key, Mods::empty()), out);
        }
        true
    }

    /// Appends a paste, bracketed if the program enabled that. Removes control characters and converts line ends to
    /// Enter.
    pub fn encode_paste(&self, bytes: &[u8], out: &mut Vec<u8>) {
        let bracketed = self.modes().bracketed_paste;
        if bracketed {
            out.extend_from_slice(b"\x1b[200~");
        }
        clean_paste(bytes, out);
        if bracketed {
            out.extend_from_slice(b"\x1b[201~");
        }
    }
}

/// Appends a paste without control characters, so that it cannot act on the program or close the brackets early.
fn clean_paste(bytes: &[u8], out: &mut Vec<u8>) {
    let mut i = 0;
    while let Some(b) = bytes.get(i) {
        match b {
            b'\r' if bytes.get(i + 1) == Some(&b'\n') => {}
            b'\n' | b'\r' => out.push(b'\r'),
            b'\t' => out.push(b'\t'),
            0x1b if bytes[i..].starts_with(b"\x1b[201~") || bytes[i..].starts_with(b"\x1b[200~") => i += 5,
            0..=0x1f | 0x7f => {}
            // The 8-bit controls, in UTF-8.
            0xc2 if bytes.get(i + 1).is_some_and(|c| (0x80..0xa0).contains(c)) => i += 1,
            b => out.push(*b),
        }
        i += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pastes_cannot_leave_their_brackets() {
        let clean = |b: &[u8]| {
            let mut out = Vec::new();
            clean_paste(b, &mut out);
            String::from_utf8(out).unwrap()
        };
        assert_eq!(clean(b"a\x1b[201~b\x1b[20\x1b[201~1~c"), "ab[201~c");
        assert_eq!(clean("x\u{9b}201~\x03y\r\nz\n\tw".as_bytes()), "x201~y\rz\r\tw");
        assert_eq!(clean("h\u{e9}\u{4e16}".as_bytes()), "h\u{e9}\u{4e16}");
    }
}

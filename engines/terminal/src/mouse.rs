//! Mouse reporting (modes 9, 1000, 1002, 1003) in four encodings. Based on xterm's ctlseqs, “Mouse Tracking”.

use qd_tty::{Mods, MouseButton, MouseEvent, MouseKind};

use crate::{MouseEncoding, MouseTracking};

/// Added to the button of a motion report.
const MOTION: u32 = 32;
/// “No button”. Encodings other than SGR also use it for every release.
const NONE: u32 = 3;

fn button(b: MouseButton) -> u32 {
    match b {
        MouseButton::Left => 0,
        MouseButton::Middle => 1,
        MouseButton::Right => 2,
    }
}

/// Appends the report for `event`. Returns false, appending nothing, if the tracking mode excludes the event or the
/// encoding cannot express its position.
pub fn encode_mouse(event: &MouseEvent, want: MouseTracking, encoding: MouseEncoding, out: &mut Vec<u8>) -> bool {
    let (base, least, release) = match event.kind {
        MouseKind::Press(b) => (button(b), MouseTracking::Press, false),
        MouseKind::Release(b) => (button(b), MouseTracking::Click, true),
        MouseKind::Drag(b) => (button(b) + MOTION, MouseTracking::Drag, false),
        MouseKind::Move => (NONE + MOTION, MouseTracking::Motion, false),
        MouseKind::WheelUp => (64, MouseTracking::Click, false),
        MouseKind::WheelDown => (65, MouseTracking::Click, false),
        MouseKind::WheelLeft => (66, MouseTracking::Click, false),
        MouseKind::WheelRight => (67, MouseTracking::Click, false),
    };
    let rank = |w| match w {
        MouseTracking::Nothing => 0,
        MouseTracking::Press => 1,
        MouseTracking::Click => 2,
        MouseTracking::Drag => 3,
        MouseTracking::Motion => 4,
    };
    if rank(want) < rank(least) {
        return false;
    }
    let mut code = base;
    if want != MouseTracking::Press {
        for (m, bit) in [(Mods::SHIFT, 4), (Mods::ALT, 8), (Mods::CTRL, 16)] {
            if event.mods.contains(m) {
                code += bit;
            }
        }
    }
    let (x, y) = (u32::from(event.col) + 1, u32::from(event.row) + 1);
    // Only SGR identifies the released button.
    let anonymous = if release { code - base + NONE } else { code };
    match encoding {
        MouseEncoding::Sgr => {
            let last = if release { 'm' } else { 'M' };
            out.extend_from_slice(format!("\x1b[<{code};{x};{y}{last}").as_bytes());
        }
        MouseEncoding::Urxvt => out.extend_from_slice(format!("\x1b[{};{x};{y}M", anonymous + 32).as_bytes()),
        MouseEncoding::Utf8 => {
            let parts = [anonymous + 32, x + 32, y + 32];
            if parts.iter().any(|v| *v > 2047) {
                return false;
            }
            out.extend_from_slice(b"\x1b[M");
            for c in parts.into_iter().filter_map(char::from_u32) {
                out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        MouseEncoding::X10 => {
            let (Ok(b), Ok(x), Ok(y)) = (u8::try_from(anonymous + 32), u8::try_from(x + 32), u8::try_from(y + 32))
            else {
                return false;
            };
            out.extend_from_slice(&[0x1b, b'[', b'M', b, x, y]);
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn enc(kind: MouseKind, col: u16, want: MouseTracking, e: MouseEncoding) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        let ok = encode_mouse(
            &MouseEvent {
                kind,
                col,
                row: 4,
                mods: Mods::CTRL,
            },
            want,
            e,
            &mut out,
        );
        assert_eq!(ok, !out.is_empty());
        ok.then_some(out)
    }

    #[test]
    fn encodings() {
        use MouseKind::{Drag, Move, Press, Release, WheelUp};
        let left = MouseButton::Left;
        let (sgr, x10) = (MouseEncoding::Sgr, MouseEncoding::X10);
        assert_eq!(
            enc(Press(left), 9, MouseTracking::Click, sgr).unwrap(),
            b"\x1b[<16;10;5M"
        );
        assert_eq!(
            enc(Release(MouseButton::Right), 9, MouseTracking::Click, sgr).unwrap(),
            b"\x1b[<18;10;5m"
        );
        assert_eq!(
            enc(Release(left), 9, MouseTracking::Click, x10).unwrap(),
            b"\x1b[M\x33\x2a\x25"
        );
        assert_eq!(
            enc(Press(left), 9, MouseTracking::Press, x10).unwrap(),
            b"\x1b[M\x20\x2a\x25"
        );
        assert_eq!(enc(WheelUp, 9, MouseTracking::Click, sgr).unwrap(), b"\x1b[<80;10;5M");
        assert_eq!(enc(Drag(left), 9, MouseTracking::Drag, sgr).unwrap(), b"\x1b[<48;10;5M");
        assert_eq!(
            enc(Move, 9, MouseTracking::Motion, MouseEncoding::Urxvt).unwrap(),
            b"\x1b[83;10;5M"
        );
        assert_eq!(
            enc(Press(left), 299, MouseTracking::Click, MouseEncoding::Utf8).unwrap(),
            "\x1b[M0\u{14c}%".as_bytes()
        );
    }

    #[test]
    fn what_is_not_wanted_is_not_sent() {
        use MouseKind::{Drag, Move, Press, Release, WheelUp};
        let left = MouseButton::Left;
        let sgr = MouseEncoding::Sgr;
        assert!(enc(Press(left), 1, MouseTracking::Nothing, sgr).is_none());
        assert!(enc(Release(left), 1, MouseTracking::Press, sgr).is_none());
        assert!(enc(WheelUp, 1, MouseTracking::Press, sgr).is_none());
        assert!(enc(Drag(left), 1, MouseTracking::Click, sgr).is_none());
        assert!(enc(Move, 1, MouseTracking::Drag, sgr).is_none());
        assert!(enc(Press(left), 300, MouseTracking::Click, MouseEncoding::X10).is_none());
    }
}

//! A machine's console as a terminal: the emulator on what its serial port says, and typing back.

use std::sync::Arc;

use qd_terminal::{ScrollbackLimits, Vt, VtEvent};
use qd_tty::{Mods, MouseEvent, Size};
use qd_vm_host::{Instance, Output};

use crate::{
    PaneEvent,
    screen::{self, ScreenView},
};

/// Bytes that are parsed before the session looks at others again.
const TURN: usize = 256 << 10;
/// Bytes that are taken of a console at once.
const PIECE: usize = 64 << 10;

/// One machine before a person's eyes.
pub(super) struct Desk {
    pub(super) instance: Arc<Instance>,
    pub(super) vt: Vt,
    pub(super) view: ScreenView,
    out: Option<Arc<Output>>,
    from: u64,
    scratch: Vec<u8>,
    events: Vec<PaneEvent>,
}

impl Desk {
    pub(super) fn new(instance: Arc<Instance>, size: Size) -> Desk {
        Desk {
            instance,
            vt: Vt::new(size, ScrollbackLimits::default()),
            view: ScreenView::default(),
            out: None,
            from: 0,
            scratch: Vec::new(),
            events: Vec::new(),
        }
    }

    /// Takes what the guest has said since; answers whether there is still more.
    pub(super) fn read(&mut self) -> bool {
        let Some(out) = self.instance.output() else {
            return false;
        };
        if self.out.as_ref().is_none_or(|o| o.life != out.life) {
            if self.out.is_some() {
                // The last life stays in the scrollback; what it did to the terminal does not.
                self.vt.feed(
                    b"\x1b\\\x1b[?1049l\x1b[!p\x1b[?1000l\x1b[?1002l\x1b[?1003l\x1b[?2004l\x1b[0m\x1b[999;1H\r\n",
                );
            }
            if out.restored {
                self.vt
                    .feed(b"\x1b[2m--- restored from a snapshot; Enter gives a new prompt ---\x1b[0m\r\n");
            } else if self.out.is_some() {
                self.vt.feed(b"\x1b[2m--- restarted ---\x1b[0m\r\n");
            }
            self.from = 0;
            self.out = Some(Arc::clone(&out));
        }
        let mut left = TURN;
        while left > 0 {
            let read = out.console.read(self.from, PIECE.min(left));
            self.from = read.next;
            if read.lost > 0 {
                let note = format!("\x1b[0;2m[{} bytes were lost]\x1b[0m\r\n", read.lost);
                self.vt.feed(note.as_bytes());
            }
            if read.bytes.is_empty() {
                break;
            }
            left -= read.bytes.len().min(left);
            self.vt.feed(&read.bytes);
            self.reply();
        }
        for e in self.vt.take_events() {
            // The title is the machine's, whatever its guest calls itself; its directories are not ours.
            if !matches!(e, VtEvent::Title(_) | VtEvent::Cwd(_)) {
                self.events.extend(screen::event(e));
            }
        }
        left == 0
    }

    /// Answers what the guest asked its terminal.
    pub(super) fn reply(&mut self) {
        if self.vt.has_replies() {
            self.scratch.clear();
            self.vt.take_replies(&mut self.scratch);
            self.instance.input(&self.scratch);
        }
    }

    /// What is to be said to the session.
    pub(super) fn events(&mut self) -> Vec<PaneEvent> {
        let mut events = std::mem::take(&mut self.events);
        events.append(&mut self.view.events());
        events
    }

    /// Sends what `f` encodes.
    pub(super) fn send(&mut self, f: impl FnOnce(&Vt, &mut Vec<u8>)) {
        self.scratch.clear();
        f(&self.vt, &mut self.scratch);
        self.instance.input(&self.scratch);
        // A large paste leaves no large buffer behind.
        self.scratch.shrink_to(PIECE);
    }

    /// A mouse event: the guest's when it wants it, else for the scrollback and the selection.
    pub(super) fn mouse(&mut self, m: &MouseEvent) -> bool {
        let alive = self.instance.life().is_alive();
        if alive && !m.mods.contains(Mods::SHIFT) && !self.view.in_copy_mode() {
            let mut wanted = false;
            self.send(|vt, out| wanted = vt.encode_pointer(m, out));
            if wanted {
                return true;
            }
        }
        self.view.mouse(&mut self.vt, m)
    }
}

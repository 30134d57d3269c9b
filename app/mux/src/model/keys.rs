//! Resolves a key in the current mode. Only the mode changes here; the caller applies the actions.

use qd_tty::{Chord, Key, Mods};

use super::{KeyOutcome, Model};
use crate::{
    action::{Action, CopyOp},
    keymap::Keymap,
    mode::Mode,
};

impl Model {
    /// Resolves a chord in the current mode.
    ///
    /// - In base modes, the leader opens its menu, bound chords run, and all others go to the pane.
    /// - A menu runs one binding and closes. `Esc` closes it, and so does an unbound chord, which is reported. In the
    ///   leader menu, the leader sends itself.
    /// - A sticky mode runs bindings until `Esc`, `Enter` or a binding leaves it, and ignores unbound chords.
    /// - Lock mode buffers the leader. A second press unlocks; any other key sends both to the pane.
    ///
    /// With a [sticky](Keymap::is_sticky) keymap, bindings come first and menus are sticky too.
    ///
    /// A mode change produces no effect, so compare [`Model::mode`] before and after.
    pub fn key(&mut self, chord: &Chord, keymap: &Keymap) -> KeyOutcome {
        let is_leader = keymap.leader() == Some(*chord);
        let bound = || keymap.get(self.mode, chord).map(|b| b.actions.clone());
        if keymap.is_sticky() && !self.leader_held {
            if let Some(actions) = bound() {
                return KeyOutcome::Run(actions);
            }
            if self.mode.is_menu() && !is_leader && !is(chord, Key::Esc) {
                return KeyOutcome::Swallow;
            }
        }
        match self.mode {
            Mode::Lock => self.locked_key(chord, keymap, is_leader),
            Mode::Raw | Mode::Nav | Mode::Input => match bound() {
                _ if is_leader => self.enter(Mode::Leader),
                Some(actions) => KeyOutcome::Run(actions),
                None => KeyOutcome::Forward,
            },
            Mode::Leader if is_leader => {
                self.set_mode(self.base_mode());
                KeyOutcome::Run(vec![Action::SendLeader])
            }
            Mode::Leader | Mode::Window | Mode::Tab | Mode::New | Mode::Session => match bound() {
                Some(actions) => {
                    self.set_mode(self.base_mode());
                    KeyOutcome::Run(actions)
                }
                None if is_leader => self.enter(Mode::Leader),
                None => {
                    self.set_mode(self.base_mode());
                    if is(chord, Key::Esc) {
                        KeyOutcome::Swallow
                    } else {
                        KeyOutcome::Unbound
                    }
                }
            },
            Mode::Copy | Mode::Resize | Mode::Move => match bound() {
                Some(actions) => KeyOutcome::Run(actions),
                None if is_leader => self.enter(Mode::Leader),
                None if self.mode == Mode::Copy => {
                    if is(chord, Key::Esc) {
                        KeyOutcome::Run(vec![Action::Copy(CopyOp::Cancel)])
                    } else {
                        KeyOutcome::Swallow
                    }
                }
                None => {
                    if is(chord, Key::Esc) || is(chord, Key::Enter) {
                        self.set_mode(self.base_mode());
                    }
                    KeyOutcome::Swallow
                }
            },
        }
    }

    fn enter(&mut self, mode: Mode) -> KeyOutcome {
        self.set_mode(mode);
        KeyOutcome::Swallow
    }

    fn locked_key(&mut self, chord: &Chord, keymap: &Keymap, is_leader: bool) -> KeyOutcome {
        let held = std::mem::take(&mut self.leader_held);
        match (is_leader, held) {
            (true, true) => self.enter(self.base_mode()),
            (true, false) => {
                self.leader_held = true;
                KeyOutcome::Swallow
            }
            (false, _) => {
                let mut first = if held { vec![Action::SendLeader] } else { Vec::new() };
                match keymap.get(Mode::Lock, chord) {
                    Some(binding) => {
                        first.extend(binding.actions.iter().cloned());
                        KeyOutcome::Run(first)
                    }
                    None if held => KeyOutcome::RunThenForward(first),
                    None => KeyOutcome::Forward,
                }
            }
        }
    }

    /// Returns the focused pane's base mode.
    #[must_use]
    pub fn base_mode(&self) -> Mode {
        self.focused().and_then(|p| self.pane(p)).map_or(Mode::Raw, |p| p.home)
    }
}

fn is(chord: &Chord, key: Key) -> bool {
    *chord == Chord::new(key, Mods::empty())
}

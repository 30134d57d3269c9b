//! The leader and each mode's key bindings, in file order. Mode changes are handled by [`crate::Model::key`].

use std::collections::VecDeque;

use qd_tty::Chord;

use crate::{action::Action, mode::Mode};

/// The actions bound to a chord.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binding {
    /// The actions, run in order.
    pub actions: Vec<Action>,
    /// A word or two for the hint bar.
    pub label: String,
}

/// All bindings and the leader.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Keymap {
    leader: Option<Chord>,
    modes: [Vec<(Chord, Binding)>; Mode::ALL.len()],
    is_sticky: bool,
}

impl Keymap {
    /// Creates an empty keymap with an optional leader.
    #[must_use]
    pub fn new(leader: Option<Chord>) -> Self {
        Self {
            leader,
            ..Self::default()
        }
    }

    /// Whether modes work as in zellij: each lasts until a binding leaves it, and a binding wins over the leader.
    #[must_use]
    pub const fn is_sticky(&self) -> bool {
        self.is_sticky
    }

    /// Makes all modes sticky. The existing bindings of menus still leave them, by an added switch to `base`.
    pub fn make_sticky(&mut self, base: Mode) {
        if std::mem::replace(&mut self.is_sticky, true) {
            return;
        }
        for mode in Mode::ALL.into_iter().filter(|mode| mode.is_menu()) {
            for (_, binding) in self.list_mut(mode) {
                if !binding.actions.iter().any(|a| matches!(a, Action::SwitchMode(_))) {
                    binding.actions.push(Action::SwitchMode(base));
                }
            }
        }
    }

    /// The leader.
    #[must_use]
    pub const fn leader(&self) -> Option<Chord> {
        self.leader
    }

    /// Sets the leader.
    pub fn set_leader(&mut self, leader: Option<Chord>) {
        self.leader = leader;
    }

    fn list(&self, mode: Mode) -> &[(Chord, Binding)] {
        self.modes.get(mode as usize).map_or(&[], Vec::as_slice)
    }

    fn list_mut(&mut self, mode: Mode) -> &mut Vec<(Chord, Binding)> {
        // The modulus is a no-op: the array has one entry per `Mode`.
        &mut self.modes[mode as usize % Mode::ALL.len()]
    }

    /// Binds a chord in a mode and returns its previous binding. A rebound chord keeps its position.
    pub fn bind(&mut self, mode: Mode, chord: Chord, binding: Binding) -> Option<Binding> {
        let list = self.list_mut(mode);
        match list.iter_mut().find(|(c, _)| *c == chord) {
            Some((_, old)) => Some(std::mem::replace(old, binding)),
            None => {
                list.push((chord, binding));
                None
            }
        }
    }

    /// Removes and returns a chord's binding.
    pub fn unbind(&mut self, mode: Mode, chord: &Chord) -> Option<Binding> {
        let list = self.list_mut(mode);
        let at = list.iter().position(|(c, _)| c == chord)?;
        Some(list.remove(at).1)
    }

    /// Removes all bindings of a mode.
    pub fn clear(&mut self, mode: Mode) {
        self.list_mut(mode).clear();
    }

    /// Returns a chord's binding in a mode.
    #[must_use]
    pub fn get(&self, mode: Mode, chord: &Chord) -> Option<&Binding> {
        self.list(mode).iter().find(|(c, _)| c == chord).map(|(_, b)| b)
    }

    /// The bindings of a mode, in order.
    pub fn bindings(&self, mode: Mode) -> impl Iterator<Item = (&Chord, &Binding)> {
        self.list(mode).iter().map(|(c, b)| (c, b))
    }

    fn find(&self, wanted: impl Fn(&Action) -> bool) -> Vec<(Mode, Chord)> {
        let does = |b: &Binding| {
            // Ignore mode switches, unless the binding has no other action.
            let mut main = b.actions.iter().filter(|a| !matches!(a, Action::SwitchMode(_)));
            match (main.next(), main.next()) {
                (Some(a), None) => wanted(a),
                (None, _) => b.actions.first().is_some_and(&wanted),
                _ => false,
            }
        };
        let in_mode = |m: Mode| self.bindings(m).filter(|(_, b)| does(b)).map(move |(c, _)| (m, *c));
        Mode::ALL.into_iter().flat_map(in_mode).collect()
    }

    /// Returns the keys bound to an action, alone or with a mode switch.
    #[must_use]
    pub fn keys_for(&self, action: &Action) -> Vec<(Mode, Chord)> {
        self.find(|a| a == action)
    }

    /// Returns the keys bound to an action of this name, with any arguments.
    #[must_use]
    pub fn chords_for_name(&self, name: &str) -> Vec<(Mode, Chord)> {
        self.find(|a| a.name() == name)
    }

    /// Returns the shortest key sequence from [`Mode::Raw`] to `mode`, if there is one.
    #[must_use]
    pub fn route(&self, mode: Mode) -> Option<Vec<Chord>> {
        let mut seen = vec![Mode::Raw];
        let mut queue = VecDeque::from([(Mode::Raw, Vec::new())]);
        while let Some((at, path)) = queue.pop_front() {
            if at == mode {
                return Some(path);
            }
            let leader = self.leader.filter(|_| at == Mode::Raw).map(|c| (c, Mode::Leader));
            let switches = self.bindings(at).filter_map(|(c, b)| match b.actions.as_slice() {
                [Action::SwitchMode(m)] => Some((*c, *m)),
                _ => None,
            });
            for (chord, next) in leader.into_iter().chain(switches) {
                if !seen.contains(&next) {
                    seen.push(next);
                    queue.push_back((next, path.iter().copied().chain([chord]).collect()));
                }
            }
        }
        None
    }
}

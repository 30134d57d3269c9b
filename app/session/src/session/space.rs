//! Changes layouts without an action. In a tab whose breakpoints have variants for that, it gives space to the pane
//! that has the focus, a problem, or rows that a blank shell hides. It also carries out the effects of
//! [`crate::companions`].

use std::time::{Duration, Instant};

use qd_mux::{Effect, Mode, PaneId, TabId};

use super::Session;
use crate::{companions::SessionUsage, event_loop::Timeout, invocation::ActionOutput, panes::Slot};

/// The shortest time between checks while the focus stays. They use the loop's rounds, and set no timer.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// For how long after its last input a terminal counts as being typed into.
const TYPING_PAUSE: Duration = Duration::from_secs(15);
/// For how long a pane keeps its space after its last problem, which may return.
const PROBLEM_HOLD: Duration = Duration::from_secs(60);
/// The blank lines from which a shell lends space. With fewer, the rest would be too small to work in.
const MIN_BLANK_ROWS: u16 = 15;

/// The height of a shell, and its lines down to the cursor.
#[derive(Clone, Copy)]
struct ShellUsage {
    rows: u16,
    used: u16,
}

/// Space that a blank shell has lent to a pane with hidden rows.
#[derive(Default)]
struct LoanState {
    borrower: Option<PaneId>,
    /// The lines with which the shell last filled the rest. It lends again only with fewer, so the layout cannot flap.
    outgrown_at: Option<u16>,
    /// When the user last moved the focus within the tab, which announces that the shell is about to be used.
    last_move: Option<Instant>,
}

impl LoanState {
    /// Takes the focused shell and a pane with hidden rows. Returns the pane that is to have the shell's space.
    ///
    /// A loan lasts until the shell is full, since the borrower no longer hides rows once it has the space.
    fn track(&mut self, shell: ShellUsage, cramped: Option<PaneId>, now: Instant) -> Option<PaneId> {
        if self.borrower.is_some() {
            if shell.used < shell.rows {
                return self.borrower;
            }
            self.outgrown_at = Some(shell.used);
            return None;
        }
        let is_blank = shell.rows.saturating_sub(shell.used) >= MIN_BLANK_ROWS && shell.used <= shell.rows / 3;
        let would_fit = self.outgrown_at.is_none_or(|lines| shell.used < lines);
        let is_left_alone = self.last_move.is_none_or(|at| now >= at + TYPING_PAUSE);
        cramped.filter(|_| is_blank && would_fit && is_left_alone)
    }
}

/// The problems of one pane, with hysteresis.
struct ProblemState {
    pane: PaneId,
    last_seen: Instant,
    /// The most problems that it has had at once.
    peak: usize,
    /// The peak when the user last had the focus there.
    acknowledged: usize,
}

#[derive(Default)]
pub(super) struct SpaceState {
    last_check: Option<(Instant, PaneId)>,
    problems: Option<ProblemState>,
    loan: LoanState,
    /// The tab that was arranged last, and the pane that got its space.
    applied: Option<(TabId, Option<PaneId>)>,
}

impl SpaceState {
    /// Takes a pane with its current number of problems. Returns the pane whose problems the user has yet to visit.
    fn track(&mut self, current: Option<(PaneId, usize)>, focused: PaneId, now: Instant) -> Option<PaneId> {
        self.problems.take_if(|state| match current {
            Some((pane, _)) => pane != state.pane,
            None => now >= state.last_seen + PROBLEM_HOLD,
        });
        if let Some((pane, count)) = current {
            let state = self.problems.get_or_insert(ProblemState {
                pane,
                last_seen: now,
                peak: 0,
                acknowledged: 0,
            });
            (state.last_seen, state.peak) = (now, state.peak.max(count));
        }
        let state = self.problems.as_mut()?;
        if state.pane == focused {
            state.acknowledged = state.peak;
        }
        (state.peak > state.acknowledged).then_some(state.pane)
    }
}

/// Returns whether a terminal must keep its size. Only a full-screen program overrules the user's move of the focus.
fn is_busy(slot: &mut Slot, is_requested: bool, now: Instant) -> bool {
    let is_in_use = slot.has_recent_input(now, TYPING_PAUSE)
        || slot.pane().scrollback().is_scrolled()
        || slot.pane().scrollback().has_selection();
    let Some(terminal) = slot.terminal().map(|pane| pane.engine()) else {
        return false;
    };
    let (modes, hides_cursor) = (terminal.vt().modes(), terminal.vt().cursor().is_none());
    let has_job = terminal
        .foreground_group()
        .is_some_and(|group| Some(group) != terminal.pid());
    // `top` and `less -X` fill the main screen.
    let is_full_screen = modes.alt_screen || has_job && (modes.app_cursor || hides_cursor);
    is_full_screen || !is_requested && (is_in_use || has_job)
}

fn shell_usage(slot: &mut Slot) -> Option<ShellUsage> {
    let vt = slot.terminal()?.engine().vt();
    let (_, cursor_row) = vt.cursor_cell();
    Some(ShellUsage {
        rows: vt.size().rows,
        used: cursor_row + 1,
    })
}

impl Session {
    /// Gives each tab that is shown the companions that its leader wants.
    pub(super) fn follow_leaders(&mut self, timeout: &mut Timeout) {
        if self.settings.is_replay() || !self.event_loop.is_running() {
            return;
        }
        let now = Instant::now();
        let usage = SessionUsage {
            panes: &self.panes,
            clients: &self.clients,
            settings: &self.settings,
            now,
        };
        let mut effects = self.followed.release(&mut self.model, &usage);
        let mut leaders = self.panes.leaders();
        leaders.retain(|(pane, _)| self.clients.shows(*pane, &self.model));
        let mut updates = Vec::new();
        if !leaders.is_empty() {
            self.clients.for_each_tab(&mut self.model, |model, tab| {
                updates.extend(self.followed.follow(tab, &leaders, model, &usage, now));
            });
        }
        for update in updates {
            timeout.limit_to(update.due);
            for effect in update.effects {
                // The names of the tab and its panes come from the leader's data.
                let mut named = ActionOutput::default();
                match &effect {
                    Effect::Spawn { pane, .. } => named.created_pane = Some(*pane),
                    Effect::TabChanged => named.created_tab = Some(update.tab),
                    _ => {}
                }
                self.root.inherit(update.leader, &named, &self.model, &self.panes);
                effects.push(effect);
            }
        }
        if !effects.is_empty() {
            // Sizes change once, after all panes have been opened and closed.
            effects.retain(|effect| *effect != Effect::Relayout);
            effects.push(Effect::Relayout);
            self.run_effects(effects);
            timeout.limit(Duration::ZERO);
        }
    }

    /// Switches the active tab to the variant that its focus and problems call for, unless that would disturb a user.
    pub(super) fn share_space(&mut self, now: Instant) {
        let Some(tab) = self.model.active_tab() else { return };
        let (id, focused, last) = (tab.id, tab.focused, self.space.last_check);
        let has_moved = last.is_some_and(|(_, pane)| pane != focused);
        if !has_moved && last.is_some_and(|(at, _)| now < at + CHECK_INTERVAL) || self.chrome.mouse().is_dragging() {
            return;
        }
        self.space.last_check = Some((now, focused));
        let is_modal = matches!(self.model.mode(), Mode::Copy | Mode::Resize);
        if !self.clients.has_user() || tab.fullscreen || tab.shows_floating() || is_modal {
            return;
        }
        let panes = tab.panes();
        if has_moved && last.is_some_and(|(_, pane)| panes.contains(&pane)) {
            let loan = &mut self.space.loan;
            loan.borrower.take_if(|pane| panes.contains(pane));
            loan.last_move = Some(now);
        }
        let shell = self.panes.get_mut(focused).and_then(shell_usage);
        let native = |pane: PaneId| self.panes.get(pane).filter(|slot| slot.is_native());
        let mut counts = panes
            .iter()
            .filter_map(|pane| Some((*pane, native(*pane)?.pane().monitor().problem_count())));
        let unvisited = self.space.track(counts.find(|(_, count)| *count > 0), focused, now);
        let urgent = native(focused)
            .map(|_| focused)
            .or(unvisited.filter(|pane| panes.contains(pane)));
        let hides_rows = |pane: &PaneId| native(*pane).is_some_and(|slot| slot.pane().monitor().hidden_row_count() > 0);
        let cramped = panes.iter().copied().find(hides_rows);
        let loan = &mut self.space.loan;
        loan.borrower.take_if(|pane| native(*pane).is_none());
        let may_lend = urgent.is_none() && loan.borrower.is_none_or(|pane| panes.contains(&pane));
        let borrower = shell
            .filter(|_| may_lend)
            .and_then(|shell| loan.track(shell, cramped, now));
        let wanted = urgent.or(borrower);
        if !has_moved && self.space.applied == Some((id, wanted)) {
            return;
        }
        self.space.applied = None;
        if self.model.can_enlarge(id, wanted) {
            let is_blocked = self
                .panes
                .iter_mut()
                .filter(|(pane, _)| panes.contains(pane))
                .any(|(pane, slot)| is_busy(slot, has_moved && !self.clients.has_other_focus(pane, &self.model), now));
            if is_blocked {
                return;
            }
            self.model.enlarge(id, wanted);
            self.relayout(|tab| tab == id);
        }
        self.space.applied = Some((id, wanted));
        if may_lend {
            self.space.loan.borrower = borrower;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blank_shell_lends_space_until_it_is_full() {
        let (mut loan, now, host) = (LoanState::default(), Instant::now(), PaneId(2));
        // The shell's height and its used lines, whether the host hides rows, and whether it gets the space.
        let steps = [
            (20, 1, false, false),
            (9, 1, true, false),
            (20, 12, true, false),
            (40, 1, true, true),
            (9, 8, false, true),
            (9, 9, false, false),
            (40, 9, true, false),
            (40, 1, true, true),
        ];
        for (step, (rows, used, hides_rows, has_space)) in steps.into_iter().enumerate() {
            loan.borrower = loan.track(ShellUsage { rows, used }, hides_rows.then_some(host), now);
            assert_eq!(loan.borrower, has_space.then_some(host), "at step {step}");
        }
    }

    #[test]
    fn a_flapping_problem_keeps_its_space_until_it_is_visited_or_stays_away() {
        let (mut state, start, shell, host) = (SpaceState::default(), Instant::now(), PaneId(1), PaneId(2));
        let steps = [
            (0, 0, shell, false),
            (1, 1, shell, true),
            (50, 0, shell, true),
            (51, 1, host, false),
            (52, 0, shell, false),
            (53, 1, shell, false),
            (54, 2, shell, true),
            (114, 0, shell, false),
            (115, 1, shell, true),
        ];
        for (second, count, focused, has_space) in steps {
            let pane = state.track(
                (count > 0).then_some((host, count)),
                focused,
                start + Duration::from_secs(second),
            );
            assert_eq!(pane, has_space.then_some(host), "at {second} s");
        }
    }
}

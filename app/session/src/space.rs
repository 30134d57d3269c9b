//! Changes layouts without an action. In a tab whose breakpoints have variants for that, it gives space to the pane
//! that has the focus, a problem, or rows that a blank shell hides.

use std::time::{Duration, Instant};

use qd_mux::{Mode, Model, PaneId, TabId};

use crate::{
    clients::Clients,
    panes::{Panes, Slot},
};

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
pub(crate) struct SpaceState {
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

    /// Switches the active tab to the variant that its focus and problems call for, unless that would disturb a user.
    /// Returns the tab if its panes must be resized.
    pub(crate) fn share(
        &mut self,
        now: Instant,
        model: &mut Model,
        panes: &mut Panes,
        clients: &Clients,
    ) -> Option<TabId> {
        let tab = model.active_tab()?;
        let (id, focused, last) = (tab.id, tab.focused, self.last_check);
        let has_moved = last.is_some_and(|(_, pane)| pane != focused);
        if !has_moved && last.is_some_and(|(at, _)| now < at + CHECK_INTERVAL) {
            return None;
        }
        self.last_check = Some((now, focused));
        let is_modal = matches!(model.mode(), Mode::Copy | Mode::Resize);
        if !clients.has_user() || tab.fullscreen || tab.shows_floating() || is_modal {
            return None;
        }
        let members = tab.panes();
        if has_moved && last.is_some_and(|(_, pane)| members.contains(&pane)) {
            let loan = &mut self.loan;
            loan.borrower.take_if(|pane| members.contains(pane));
            loan.last_move = Some(now);
        }
        let shell = panes.get_mut(focused).and_then(shell_usage);
        let native = |pane: PaneId| panes.get(pane).filter(|slot| slot.is_native());
        let mut counts = members
            .iter()
            .filter_map(|pane| Some((*pane, native(*pane)?.pane().monitor().problem_count())));
        let unvisited = self.track(counts.find(|(_, count)| *count > 0), focused, now);
        let urgent = native(focused)
            .map(|_| focused)
            .or(unvisited.filter(|pane| members.contains(pane)));
        let hides_rows = |pane: &PaneId| native(*pane).is_some_and(|slot| slot.pane().monitor().hidden_row_count() > 0);
        let cramped = members.iter().copied().find(hides_rows);
        let loan = &mut self.loan;
        loan.borrower.take_if(|pane| native(*pane).is_none());
        let may_lend = urgent.is_none() && loan.borrower.is_none_or(|pane| members.contains(&pane));
        let borrower = shell
            .filter(|_| may_lend)
            .and_then(|shell| loan.track(shell, cramped, now));
        let wanted = urgent.or(borrower);
        if !has_moved && self.applied == Some((id, wanted)) {
            return None;
        }
        self.applied = None;
        let can_enlarge = model.can_enlarge(id, wanted);
        if can_enlarge {
            let is_blocked = panes
                .iter_mut()
                .filter(|(pane, _)| members.contains(pane))
                .any(|(pane, slot)| is_busy(slot, has_moved && !clients.has_other_focus(pane, model), now));
            if is_blocked {
                return None;
            }
            model.enlarge(id, wanted);
        }
        self.applied = Some((id, wanted));
        if may_lend {
            self.loan.borrower = borrower;
        }
        can_enlarge.then_some(id)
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

//! Summarises the states of a pane's followed logs.

use qd_core::follow::FollowState;

use super::{LogView, containers::END_OF_LOG};

/// Describes the worst state, or returns `None` without followed logs. `ended` holds the reasons of those that ended.
fn summary(states: &[FollowState], ended: &[&str]) -> Option<String> {
    let failed = Vec::from_iter(ended.iter().filter(|reason| **reason != END_OF_LOG));
    let share = |count: usize| match states.len() + failed.len() {
        total if count < total => format!("{count} of {total} "),
        _ => String::new(),
    };
    if let Some(reason) = failed.first() {
        return Some(format!("{}failed: {reason}", share(failed.len())));
    }
    let rank = |state: &&FollowState| match state {
        FollowState::Reconnecting(_) => 0,
        FollowState::Waiting(_) => 1,
        FollowState::Following => 3,
        _ => 2,
    };
    let Some(worst) = states.iter().min_by_key(rank) else {
        return (!ended.is_empty()).then(|| "ended".to_owned());
    };
    let count = states.iter().filter(|state| rank(state) == rank(&worst)).count();
    Some(format!("{}{worst}", share(count)))
}

impl LogView {
    /// Returns the state of the followed logs, for the title.
    pub(super) fn follow_summary(&self) -> Option<String> {
        let (snapshot, states) = (self.snapshot(), self.logs.follow_states());
        let ended = Vec::from_iter(snapshot.sources.iter().filter_map(|source| source.ended.as_deref()));
        summary(&Vec::from_iter(states.into_iter().map(|(_, state)| state)), &ended)
    }

    /// Returns why no new lines can arrive from each source for which that is so.
    pub(super) fn interruptions(&self) -> Vec<String> {
        let states = self.logs.follow_states().into_iter();
        let interrupted = states.filter(|(_, state)| *state != FollowState::Following);
        Vec::from_iter(interrupted.map(|(id, state)| format!("{}: {state}", self.source_name(id))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_state_is_shown() {
        let states = [
            FollowState::Following,
            FollowState::Waiting("stopped".to_owned()),
            FollowState::Reconnecting("cut".to_owned()),
        ];
        let text = |count: usize, ended: &[&str]| summary(&states[..count], ended).unwrap_or_default();
        assert_eq!(text(0, &[]), "");
        assert_eq!(text(0, &[END_OF_LOG]), "ended");
        assert_eq!(text(1, &[END_OF_LOG]), "following");
        assert_eq!(text(2, &[]), "1 of 2 waiting: stopped");
        assert_eq!(text(3, &[]), "1 of 3 reconnecting: cut");
        assert_eq!(text(1, &["denied"]), "1 of 2 failed: denied");
    }
}

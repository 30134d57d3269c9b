//! One host's part of an investigation, as facts on this machine's clock.

use std::{net::SocketAddr, sync::Arc};

use qd_diagnosis::{Detail, Endpoint, Entity, EntityKind, Fact, Hop, Window};
use qd_why::Answer;

use super::rendered;

/// The time to link the conditions of passive diagnosis grows with the square of their number.
const MAX_PASSIVE_CONDITIONS: usize = 500;

pub(super) struct Leg {
    pub(super) host: String,
    /// The address by which the previous host reached it.
    pub(super) address: Option<SocketAddr>,
    /// The host's answer, without its findings.
    pub(super) answer: Answer,
    /// Whether its facts were made from its findings.
    pub(super) is_rendered: bool,
}

impl Leg {
    /// Takes the answer of a host whose clock is `offset` nanoseconds ahead.
    pub(super) fn new(host: &str, mut answer: Answer, offset: i64) -> Self {
        let is_rendered = !are_usable(&answer.facts);
        if is_rendered {
            answer.facts = rendered::windows(&answer);
        }
        answer.findings.clear();
        if let Some(address) = answer.next_hop.filter(|address| !has_hop(&answer.facts, *address)) {
            answer.facts.push(call(&answer, address));
        }
        let mut times = vec![&mut answer.start, &mut answer.end];
        times.extend(answer.timeline.iter_mut().map(|event| &mut event.time));
        for window in &mut answer.facts {
            host.clone_into(&mut window.scope);
            for fact in &mut window.facts {
                Arc::make_mut(fact).correct_times(offset);
            }
            times.extend([&mut window.start, &mut window.end]);
        }
        for time in times {
            time.0 = time.0.saturating_sub(offset);
        }
        answer.gaps.extend(crate::logs::correction(offset));
        Self {
            host: host.to_owned(),
            address: None,
            answer,
            is_rendered,
        }
    }

    /// States the address by which its entry was called. The host itself may know that entry by another.
    pub(super) fn called_at(mut self, address: SocketAddr) -> Self {
        for fact in self.answer.facts.iter_mut().flat_map(|window| &mut window.facts) {
            if let Detail::Hop(hop) = &mut Arc::make_mut(fact).detail
                && hop.position == 0
            {
                hop.endpoint = Some(Endpoint::Tcp(address, None));
            }
        }
        self.address = Some(address);
        self
    }
}

fn details(windows: &[Window]) -> impl Iterator<Item = &Detail> {
    windows.iter().flat_map(|window| &window.facts).map(|fact| &fact.detail)
}

/// Returns whether this build can diagnose a host's facts. A fact of a later version could change the result.
fn are_usable(windows: &[Window]) -> bool {
    let is_passive = |detail: &&Detail| matches!(detail, Detail::Condition(condition) if condition.claim.is_none());
    let has_unknown = details(windows).any(|detail| matches!(detail, Detail::Unknown(_)));
    let is_too_large = details(windows).filter(is_passive).count() > MAX_PASSIVE_CONDITIONS;
    !(windows.is_empty() || has_unknown || is_too_large)
}

fn has_hop(windows: &[Window], address: SocketAddr) -> bool {
    let has_address = |hop: &Hop| matches!(hop.endpoint, Some(Endpoint::Tcp(own, _)) if own == address);
    details(windows).any(|detail| matches!(detail, Detail::Hop(hop) if has_address(hop)))
}

/// Returns a window that only states the call to the next host, for facts that lack it or have it redacted.
fn call(answer: &Answer, address: SocketAddr) -> Window {
    let hop = Hop {
        position: 1,
        caller: Some(0),
        endpoint: Some(Endpoint::Tcp(address, None)),
        ..Hop::default()
    };
    let entity = Entity::new(EntityKind::Resource, address.to_string());
    Window {
        start: answer.start,
        end: answer.end,
        facts: vec![Arc::new(Fact::new(entity, answer.start, Detail::Hop(hop)))],
        ..Window::default()
    }
}

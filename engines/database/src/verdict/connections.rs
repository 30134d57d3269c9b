//! Names the clients that hold a server's connections.

use std::{borrow::Cow, cmp::Reverse, collections::BTreeMap};

use qd_diagnosis::{Rule, Strength, Text, text};

use super::{Fault, Health};
use crate::{
    local::{LOCAL_CLIENT, unknown_origin},
    model::{Origin, Session},
};

/// Returns a session's origin. If that was not looked up, it is the session's host.
pub(super) fn origin_of(session: &Session) -> Cow<'_, Origin> {
    match &session.origin {
        Some(origin) => Cow::Borrowed(origin),
        None => Cow::Owned(unknown_origin(&session.client, LOCAL_CLIENT)),
    }
}

/// Counts the origins that have the same name. The commonest comes first.
pub fn count_origins(origins: impl IntoIterator<Item = Origin>) -> Vec<(Origin, usize)> {
    let mut counts = BTreeMap::new();
    for origin in origins {
        counts.entry(origin.name.clone()).or_insert((origin, 0)).1 += 1;
    }
    let mut counts = Vec::from_iter(counts.into_values().rev());
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts
}

fn holders<'a>(sessions: impl Iterator<Item = &'a Session>) -> Vec<(Origin, usize)> {
    count_origins(sessions.map(|session| origin_of(session).into_owned()))
}

pub(super) fn commonest_origin<'a>(sessions: impl Iterator<Item = &'a Session>) -> Option<(Origin, usize)> {
    holders(sessions).into_iter().next()
}

/// Returns the fault for used-up connection slots. `limit` names the setting, and `holders` have their counts.
pub fn connection_limit(limit: Text, holders: &[(Origin, usize)]) -> Fault {
    let summary = text!("{subject} has too many connections ({})", limit);
    let mut fault = Fault::failure(Rule::DbConnectionLimit, Strength::Confirmed, summary)
        .with_health(Health::Failing, text!("too many connections"));
    if let Some((origin, count)) = holders.iter().min_by_key(|(_, count)| Reverse(*count)) {
        fault.headline = text!("too many connections: {} holds {}", &origin.name, *count);
        fault = fault.with_reason(text!("{} holds {} of them", &origin.name, *count));
        if count * 2 > holders.iter().map(|(_, count)| count).sum::<usize>() {
            fault = fault.caused_by(origin);
        }
    }
    fault.with_advice(text!(
        "Next: find the connection leak or shrink the clients' pools, or else raise the limit."
    ))
}

/// Returns the fault for a limit that these sessions have reached.
pub(super) fn limit_reached_by<'a>(limit: Text, sessions: impl Iterator<Item = &'a Session> + Clone) -> Fault {
    let fault = connection_limit(limit, &holders(sessions.clone()));
    let count = |test: fn(&&Session) -> bool| sessions.clone().filter(test).count();
    let active = count(|session| session.is_active);
    let idle = count(|session| !session.is_active);
    if active + idle == 0 {
        return fault;
    }
    let mut fault = fault.with_note(text!(
        "Sessions: {} active and {} idle, of which {} in a transaction.",
        active,
        idle,
        count(|session| session.is_idle_in_transaction())
    ));
    // Sessions that pile up behind a lock or a slow statement are its victims.
    if active > idle {
        fault.strength = Strength::Likely;
        fault.condition.culprit = None;
        fault.is_caused_by_client = false;
    }
    fault
}

//! States the requests that services serve, and the upstreams whose errors they relay.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use qd_core::Timestamp;
use qd_diagnosis::{Call, Detail, Endpoint, Entity, Fact, Requests};
use qd_host_model::evidence::ERROR_WINDOW;

use super::symptoms::{Client, Symptom};
use crate::context::Context;

/// History stores every replacement of a fact.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// While requests fail, a user may be waiting to see whether a change has helped.
const FAILING_REFRESH_INTERVAL: Duration = Duration::from_secs(3);
/// A success that is this much later than the start of errors shows that they did not stop the service.
const CONFIRMATION_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct RequestFacts {
    /// By log, program and container. One server may have a log for each site.
    served: BTreeMap<(String, String, Option<String>), Arc<Fact>>,
    /// Each with the time at which it was last seen.
    relays: BTreeMap<(Entity, Endpoint), (Arc<Fact>, Timestamp)>,
}

/// Returns whether a stated fact still leads to the same diagnosis as the current counts.
fn is_equivalent(fact: &Fact, new: &Requests, symptoms: &[Symptom<'_>]) -> bool {
    let Detail::Serves(old) = &fact.detail else {
        return false;
    };
    let health = |it: &Requests| (it.are_failing(), it.are_succeeding());
    let mut starts = symptoms.iter().map(|it| it.failures[0].pattern.since);
    health(old) == health(new)
        && (old.last_success == new.last_success
            || starts.all(|start| old.last_success >= start.after(CONFIRMATION_TIME)))
}

impl RequestFacts {
    pub(super) fn update(&mut self, context: &Context<'_>, symptoms: &[Symptom<'_>]) {
        let now = context.sample.time;
        let mut earlier = std::mem::take(&mut self.served);
        for log in &context.evidence.logs {
            let Some(requests) = &log.requests else { continue };
            let key = (log.label.clone(), log.program.clone(), log.container.clone());
            let interval = if requests.are_failing() {
                FAILING_REFRESH_INTERVAL
            } else {
                REFRESH_INTERVAL
            };
            let is_fresh = |it: &Arc<Fact>| (it.since..it.since.after(interval)).contains(&now);
            let known = earlier
                .remove(&key)
                .filter(|it| is_fresh(it) && is_equivalent(it, requests, symptoms));
            let fact = known.unwrap_or_else(|| {
                let entity = Client::from_log(context, log).entity(context, log);
                Arc::new(Fact::new(entity, now, Detail::Serves(requests.clone())))
            });
            self.served.insert(key, fact);
        }
        self.relays.retain(|_, (_, seen)| now.since(*seen) < ERROR_WINDOW);
        for failure in symptoms.iter().flat_map(|it| &it.failures) {
            let Some(endpoint) = &failure.relayed_from else {
                continue;
            };
            let proxy = Client::from_log(context, failure.log);
            let key = (proxy.entity(context, failure.log), endpoint.clone());
            let (_, seen) = self.relays.entry(key).or_insert_with_key(|(entity, _)| {
                let call = Call {
                    client: proxy.process_name(),
                    endpoint: endpoint.clone(),
                    ..Call::default()
                };
                (Arc::new(Fact::new(entity.clone(), now, Detail::Calls(call))), now)
            });
            *seen = now;
        }
    }

    pub(super) fn facts(&self) -> impl Iterator<Item = &Arc<Fact>> {
        self.served.values().chain(self.relays.values().map(|(fact, _)| fact))
    }
}

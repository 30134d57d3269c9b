//! Judges what a reader has observed. The pane, `qd db check` and `qd why` all run these rules, which do no I/O.

mod connections;
mod fault;
mod locks;
mod mysql;
mod pgbouncer;
mod postgres;
mod refusal;
mod replica_error;
mod sessions;
mod tables;
#[cfg(test)]
mod tests;
mod tree;

use std::cmp::Reverse;

use qd_core::{TimeContext, Timestamp};
use qd_diagnosis::Rule;
use serde::{Deserialize, Serialize};

pub use self::{
    connections::{connection_limit, count_origins},
    fault::Fault,
    refusal::{quote_error, refusal_note},
    tree::lock_tree,
};
pub(crate) use self::{
    mysql::{quote_io_error, replication_error_meaning},
    replica_error::{COORDINATOR_PREFIX, locate_sql_error},
    sessions::SlowStatement,
};
use crate::{
    DatabaseError,
    connection::Target,
    model::{Origin, Product},
    reader::{Gap, Observation, Titles},
};

/// The state of a server, the worst last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// Too little was observed.
    #[default]
    Unknown,
    /// Enough complete samples show no harm.
    Healthy,
    /// It serves its clients, but late, with stale data or with a problem that grows.
    Degraded,
    /// Its clients are stuck or refused.
    Failing,
}

/// The conclusion about a server.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verdict {
    /// Its state.
    pub health: Health,
    /// The reason in a few words: `5 sessions wait for a lock`.
    pub headline: String,
    /// The faults, the most harmful first. A healthy server may have harmless ones.
    pub faults: Vec<Fault>,
    /// One sentence for each thing that could not be read.
    pub gaps: Vec<String>,
    /// The error that has ended the observation, or prevented it.
    pub error: Option<DatabaseError>,
}

impl Verdict {
    /// Judges the samples of the server that is shown as `name`.
    pub fn from_observation(observation: &Observation, name: &str) -> Self {
        let faults = judge(observation);
        let gaps = observation.gaps();
        let (health, headline) = if let Some(error) = &observation.error {
            refusal::conclude(error)
        } else if let Some(gap) = gaps.iter().find(|gap| gap.is_essential) {
            (
                Health::Unknown,
                format!("cannot read the {}: {}", gap.subject, gap.reason),
            )
        } else if !observation.is_complete() {
            (Health::Unknown, "checking".to_owned())
        } else if faults.iter().any(|fault| fault.condition.rule == Rule::DbReadOnly) {
            (Health::Healthy, "healthy, read-only".to_owned())
        } else {
            (Health::Healthy, "healthy".to_owned())
        };
        let verdict = Self {
            health,
            headline,
            faults,
            gaps: gaps.iter().map(|gap| gap.sentence(name)).collect(),
            error: observation.error.clone(),
        };
        verdict.lead_with_worst_fault(name)
    }

    /// Judges a server that could not be read.
    ///
    /// `holders` are the origins of its connections with their counts. For a local server, `titles` should have been
    /// recorded meanwhile: they can show a lock queue without a login.
    pub fn from_error(error: &DatabaseError, target: &Target, holders: Vec<(Origin, usize)>, titles: &Titles) -> Self {
        let (health, headline) = refusal::conclude(error);
        let name = target.name();
        let verdict = Self {
            health,
            headline,
            faults: judge_refusal(error, titles, &holders),
            gaps: vec![Gap::from_error("activity", error).sentence(&name)],
            error: Some(error.clone()),
        };
        verdict.lead_with_worst_fault(&name)
    }

    /// Sorts the faults. If one does harm, it decides the health and the headline.
    fn lead_with_worst_fault(mut self, name: &str) -> Self {
        // The sort is stable, and the rules put a cause before its effects.
        self.faults.sort_by_key(|fault| Reverse(fault.health));
        let decides = |fault: &&Fault| fault.is_harmful() && fault.health >= self.health;
        if let Some(worst) = self.faults.first().filter(decides) {
            self.health = worst.health;
            // No headline has a time of day.
            self.headline = worst.headline.render(name, &TimeContext::utc(Timestamp::default()));
        }
        self
    }
}

/// Returns the faults that an observation shows, causes before their effects.
pub fn judge(observation: &Observation) -> Vec<Fault> {
    match observation.product {
        Product::Postgres => postgres::judge(observation),
        Product::MySql | Product::MariaDb => mysql::judge(observation),
        Product::PgBouncer => pgbouncer::judge(observation),
    }
}

/// Returns the faults that process titles and the reason for a failed login show, causes before their effects.
pub fn judge_refusal(error: &DatabaseError, titles: &Titles, holders: &[(Origin, usize)]) -> Vec<Fault> {
    let mut faults = refusal::judge_titles(titles);
    faults.extend(refusal::judge_error(error, titles, holders));
    faults
}

/// Returns the most frequent item with its count. Of equally frequent ones, that is the greatest.
pub fn commonest<T: Ord>(items: impl Iterator<Item = T>) -> Option<(T, usize)> {
    let mut counts = std::collections::BTreeMap::new();
    items.for_each(|item| *counts.entry(item).or_insert(0) += 1);
    counts.into_iter().max_by_key(|(_, count)| *count)
}

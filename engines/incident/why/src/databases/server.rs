//! The server under examination, and the reports that all kinds share.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::Severity;
use qd_database::{
    DatabaseError, Result,
    connection::{Gate, LocalServer, Sent},
    local::Resolver,
    model::{ClientAddress, Origin},
    reader::Gap,
    row::duration,
    verdict::{self, Fault},
};
use qd_diagnosis::{Coverage, Rule, Text, text};

use crate::{
    SentKind,
    investigation::Investigation,
    scene::{Scene, Service},
    suspect::{Harm, Strength, Suspect},
};

const AREA: &str = "databases";

/// An investigation's permits for one server.
struct Permits {
    investigation: Investigation,
    peer: String,
    deadline: Instant,
}

impl Gate for Permits {
    fn permit(&self, sent: Sent) -> Result<()> {
        let kind = match sent {
            Sent::Connection => SentKind::Connection,
            Sent::Statement => SentKind::Statement,
        };
        if Instant::now() >= self.deadline {
            return Err(DatabaseError::TimedOut);
        }
        let is_permitted = self.investigation.permit(kind, &self.peer);
        is_permitted.then_some(()).ok_or(DatabaseError::NotPermitted)
    }

    fn deadline(&self) -> Option<Instant> {
        Some(self.deadline)
    }
}

pub(super) struct Server<'a> {
    pub(super) investigation: &'a Investigation,
    pub(super) scene: &'a Scene,
    pub(super) service: &'a Service,
    /// The process that listens, and its sockets.
    pub(super) local: LocalServer,
    /// The length of the observation.
    pub(super) time: Duration,
    /// The time after which nothing is sent or awaited.
    pub(super) deadline: Instant,
}

impl Server<'_> {
    pub(super) fn failure(&self, rule: Rule, strength: Strength, summary: Text) -> Suspect {
        Suspect::for_service(rule, self.service, Harm::Failure, strength, summary)
    }

    pub(super) fn delay(&self, rule: Rule, strength: Strength, summary: Text) -> Suspect {
        Suspect::for_service(rule, self.service, Harm::Delay, strength, summary)
    }

    /// Creates a failure of a server that still serves its clients.
    pub(super) fn warning(&self, rule: Rule, strength: Strength, summary: Text) -> Suspect {
        let mut suspect = self.failure(rule, strength, summary);
        suspect.condition.severity = Severity::Warn;
        suspect
    }

    /// Converts a fault. The service's main process is its culprit, unless a client causes it.
    pub(super) fn suspect(&self, fault: Fault) -> Suspect {
        let Fault { mut condition, .. } = fault;
        let (rule, summary) = (condition.rule.clone(), Text::default());
        let mut suspect = Suspect::for_service(rule, self.service, fault.harm, fault.strength, summary);
        if !fault.is_caused_by_client {
            condition.culprit = suspect.condition.culprit;
        }
        suspect.condition = condition;
        suspect
    }

    pub(super) fn gate(&self) -> Arc<dyn Gate> {
        Arc::new(Permits {
            investigation: self.investigation.clone(),
            peer: self.service.name().to_owned(),
            deadline: self.deadline,
        })
    }

    /// Calls `lookup` with a resolver for the server's clients.
    pub(super) fn resolve<T>(&self, lookup: impl FnOnce(&Resolver<'_, '_>) -> T) -> T {
        lookup(&Resolver::new(&self.scene.finder(), self.service, self.local.pid))
    }

    pub(super) fn origin(&self, client: &ClientAddress) -> Origin {
        self.resolve(|resolver| resolver.origin(client))
    }

    /// Returns the origins of connections with their counts, the commonest first.
    pub(super) fn origins(&self, clients: &[ClientAddress]) -> Vec<(Origin, usize)> {
        self.resolve(|resolver| verdict::count_origins(clients.iter().map(|client| resolver.origin(client))))
    }

    /// Returns the origins of the connections that the kernel lists for the server.
    pub(super) fn holders(&self) -> Vec<(Origin, usize)> {
        self.resolve(|resolver| {
            verdict::count_origins(resolver.connected().iter().map(|client| resolver.origin(client)))
        })
    }

    /// Returns a result that the other checks can do without, or reports the gap.
    pub(super) fn optional<T: Default>(&self, subject: &'static str, result: Result<T>) -> T {
        result.unwrap_or_else(|error| {
            self.investigation.gap(self.coverage(&Gap::from_error(subject, &error)));
            T::default()
        })
    }

    pub(super) fn coverage(&self, gap: &Gap) -> Coverage {
        Coverage::partial(AREA, gap.sentence(self.service.name()))
    }

    /// Reports that the activity is unknown. `command` shows it to a user who has a login.
    pub(super) fn report_gap(&self, error: &DatabaseError, command: &str) {
        let remedy = match error {
            DatabaseError::NotPermitted => "run qd why without --passive".to_owned(),
            _ if !qd_root::is_root() => qd_root::remedy(qd_root::Capability::DacOverride),
            _ => format!("log in and run {command}"),
        };
        // Many healthy servers want a password, and their callers' errors and waits are still seen.
        let mut gap = Gap::from_error("activity", error);
        if *error == DatabaseError::PasswordRequired {
            gap.reason += ", which qd why never sends";
        }
        self.investigation.gap(self.coverage(&gap).with_remedy(remedy));
    }

    /// Reports the suspects, and one step. `ruled_out` is the step of a complete observation without any.
    pub(super) fn report(&self, mut suspects: Vec<Suspect>, ruled_out: Option<&str>) {
        if ruled_out.is_some() {
            self.investigation.work_measured();
        }
        suspects.sort_by_key(|it| std::cmp::Reverse(it.claim.strength));
        if let Some(first) = suspects.first() {
            let clock = qd_core::TimeContext::local(crate::investigation::now());
            let step = first.condition.summary.render(self.service.name(), &clock);
            if first.claim.strength >= Strength::Likely && first.claim.harm == Harm::Failure {
                self.investigation.failed(step);
            } else {
                self.investigation.noted(step);
            }
        } else if let Some(ruled_out) = ruled_out {
            self.investigation.passed(text!(
                "{} showed no {} in {}",
                self.service.name(),
                ruled_out,
                duration(self.time.as_secs_f64())
            ));
        }
        suspects.into_iter().for_each(|it| self.investigation.suspect(it));
    }

    /// Returns the suspect for used-up connection slots. Without `holders`, the kernel's sockets name them.
    pub(super) fn connection_limit(&self, limit: Text, holders: &[ClientAddress]) -> Suspect {
        let holders = if holders.is_empty() {
            self.holders()
        } else {
            self.origins(holders)
        };
        self.suspect(verdict::connection_limit(limit, &holders))
    }
}

/// Runs rules on recorded data, and returns the strength, harm and headline of each suspect.
#[cfg(test)]
pub(super) fn headlines(judge: impl FnOnce(&Server<'_>) -> Vec<Suspect>) -> Vec<String> {
    let suspects = judge(&Server {
        investigation: &Investigation::default(),
        scene: &Scene::default(),
        service: &Service::default(),
        local: LocalServer::default(),
        time: Duration::ZERO,
        deadline: Instant::now() + Duration::from_secs(600),
    });
    let clock = qd_core::TimeContext::local(qd_core::Timestamp::default());
    let headline = |it: &Suspect| {
        let parts = [&it.condition.summary].into_iter().chain(&it.condition.reason);
        format!(
            "{:?} {:?}: {}",
            it.claim.strength,
            it.claim.harm,
            Vec::from_iter(parts.map(|it| it.render("db", &clock))).join(": ")
        )
    };
    suspects.iter().map(headline).collect()
}

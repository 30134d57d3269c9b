//! Compares the services of this machine.

use std::{
    sync::Arc,
    thread::sleep,
    time::{Duration, Instant},
};

use qd_command::{Failure, filter};
use qd_compare::{CheckConfig, DeployCheck, Judgement, Machine, Report, Subject, compare_services};
use qd_core::Timestamp;
use qd_history::{DeployKind, ServiceHistory, Verdict, second_of};
use qd_host_discovery::{ReleaseHistory, read_deploys, read_release_links};
use qd_host_model::Sample;
use qd_host_sampler::{Sampler, SamplerConfig};
use qd_os::text::shell_quote;
use qd_services::{SelectError, Service, Services, select};

use crate::{cli::CompareArgs, progress::Progress, session::session_history};

/// The shortest time between two samples from which the load of other programs can be told.
const LOAD_INTERVAL: Duration = Duration::from_millis(500);
const WORKER_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const MIN_PAUSE: Duration = Duration::from_secs(1);
/// A pause is this many times as long as the reading before it, so that the wait does not slow the service down.
pub(crate) const PAUSE_FACTOR: u32 = 4;
pub(crate) const MAX_PAUSE: Duration = Duration::from_secs(15);
/// A deploy script may return before the service, or its restart, can be seen.
pub(crate) const APPEARANCE_TIMEOUT: Duration = Duration::from_secs(20);
/// The age up to which the latest change is the one that a user means. A script waits right after its deploy.
const MAX_AGE: Duration = Duration::from_secs(30 * 60);
const MAX_AWAITED_AGE: Duration = Duration::from_secs(10 * 60);
const DEFAULT_PERIOD: Duration = Duration::from_secs(10 * 60);

/// The machine at its last two samples.
struct Host {
    sampler: Sampler,
    earlier: Arc<Sample>,
    sample: Arc<Sample>,
    services: Services,
}

impl Host {
    fn read(interval: Duration) -> Self {
        let mut sampler = Sampler::new(SamplerConfig::default());
        sampler.ignore_events();
        sampler.list_all_sockets();
        let first = Arc::new(sampler.sample());
        let mut host = Self {
            sampler,
            earlier: Arc::clone(&first),
            sample: first,
            services: Services::default(),
        };
        host.advance(interval);
        host
    }

    fn advance(&mut self, interval: Duration) {
        sleep(interval);
        // Commands, units and the owners of sockets are read in the background.
        self.sampler.wait_for_workers(WORKER_TIMEOUT);
        self.earlier = std::mem::replace(&mut self.sample, Arc::new(self.sampler.sample()));
        let machine = qd_repair::Machine::read(Arc::clone(&self.sample), None, String::new());
        self.services = machine.services();
    }

    fn machine(&self) -> Machine<'_> {
        Machine {
            sample: &self.sample,
            services: &self.services,
        }
    }

    fn judge(&self, check: &mut DeployCheck, name: &str, instances: &[&Service]) -> Judgement {
        // The instances of one service are restarted in turn, and `add_deploy` joins those that overlap.
        let (mut changes, mut recorded) = (ServiceHistory::default(), ServiceHistory::default());
        for service in instances {
            (read_deploys(&self.sample, service).into_iter()).for_each(|deploy| changes.add_deploy(deploy));
        }
        let mut names = Vec::from_iter(instances.iter().map(|service| service.name()));
        names.dedup();
        // A session has one history for each name, which a namesake's work would dilute.
        let is_judged = |service: &Service| instances.iter().any(|own| std::ptr::eq(*own, service));
        let others = (self.services.iter()).filter(|service| service.main().is_some() && !is_judged(service));
        let other_names = Vec::from_iter(others.map(Service::name));
        let own_names = names.iter().filter(|name| !other_names.contains(name));
        let histories = own_names.filter_map(|name| session_history(name));
        histories.for_each(|history| recorded.merge(&history));
        check.judge(&Subject {
            name: match names[..] {
                [only] if instances[0].supervised_name.as_deref() != Some(name) => only,
                _ => name,
            },
            instances,
            deploys: changes.deploys(),
            recorded: &recorded,
            machine: self.machine(),
            earlier: &self.earlier,
        })
    }

    /// Withholds "no worse" if a release link points to a release that the service is not known to run.
    fn check_pending_release(&self, judgement: &mut Judgement, instances: &[&Service]) {
        let Some(deploy) = &judgement.report.deploy else {
            return;
        };
        let mut links = instances
            .iter()
            .flat_map(|service| read_release_links(&self.sample, service));
        if let Some(link) = links.find(|link| link.is_pending(deploy)) {
            let (path, target) = (link.path.display(), link.label(&link.target));
            let obstacle =
                format!("{path} was switched to {target}, but the service is not known to run that: restart it");
            judgement.report.obstruct(obstacle);
            (judgement.has_change, judgement.is_final) = (false, true);
        }
    }

    /// Withholds "no worse" if the requests may be those of another application too.
    fn check_applications(&self, report: &mut Report, name: &str, instances: &[&Service]) {
        if instances
            .iter()
            .any(|service| service.may_mix_applications(&self.sample))
        {
            report.obstruct(format!(
                "{name} cannot be told from other programs with its command, whose directories are hidden: use sudo"
            ));
        }
    }

    /// Returns the command that undoes a report's change, if that is the latest switch of a link.
    fn rollback_command(&self, report: &Report, service: &Service, name: &str) -> Option<String> {
        let deploy = report.deploy.as_ref();
        let deploy = deploy.filter(|deploy| deploy.kind == DeployKind::Link && !deploy.is_rollback)?;
        let releases = ReleaseHistory::read(&self.sample, service);
        let last_switch = releases.deploys.iter().rfind(|known| known.kind == DeployKind::Link)?;
        let earlier = releases.links.first().and_then(|link| releases.earlier_release(link));
        let is_known = earlier.is_some_and(|release| release.target.exists());
        let target = if is_known { "" } else { " --to RELEASE" };
        (last_switch.to == deploy.to).then(|| format!("qd manage rollback {}{target}", shell_quote(name)))
    }
}

fn selection_failure(error: &SelectError) -> Failure {
    Failure::usage(match error {
        SelectError::NotFound(_) => {
            format!("{error}: `qd host services` lists the services, and files need two operands")
        }
        SelectError::Ambiguous(..) => error.to_string(),
    })
}

pub(crate) fn past_time(flag: &str, time: Timestamp, now: Timestamp) -> Result<Timestamp, Failure> {
    if time > now {
        return Err(Failure::usage(format!("invalid {flag}: {time} is in the future")));
    }
    Ok(time)
}

pub(crate) fn waiting_state(report: &Report) -> String {
    match report.comparison.verdict {
        Verdict::NoWorse => format!(
            "No worse so far, in {} requests.",
            report.comparison.total.after.requests
        ),
        _ => report.headline(),
    }
}

/// Returns the question about a change of a service or a workload.
pub(crate) fn check_config(args: &CompareArgs) -> Result<CheckConfig, Failure> {
    let now = filter::now().at;
    let at = args.at.as_ref().map(|at| past_time("--at", at.resolve(now), now));
    Ok(CheckConfig {
        at: at.transpose()?,
        oldest: now.before(if args.wait { MAX_AWAITED_AGE } else { MAX_AGE }),
        ignores_latency: args.ignore_latency,
    })
}

/// Judges a change of one service, and with `--wait` repeats that until it is decided.
pub(crate) fn judge_deploy(args: &CompareArgs) -> Result<Report, Failure> {
    let (name, started) = (args.service.as_str(), Instant::now());
    let mut check = DeployCheck::new(check_config(args)?);
    if args.wait && args.at.is_none() {
        check = check.with_gate(filter::now().at);
    }
    let (mut host, mut progress) = (Host::read(LOAD_INTERVAL), Progress::default());
    // A program that no manager knows is not listed once it has ended.
    let mut ended = Vec::new();
    loop {
        let reading = Instant::now();
        let left = || args.timeout().saturating_sub(started.elapsed());
        let is_last = left().is_zero();
        let may_appear = !is_last && started.elapsed() < APPEARANCE_TIMEOUT;
        let found = match select(name, host.services.iter()) {
            Ok(found) => found,
            Err(SelectError::NotFound(_)) if may_appear || !ended.is_empty() => ended.iter().collect(),
            Err(error) => return Err(selection_failure(&error)),
        };
        if let Some(first) = found.first() {
            let mut judgement = host.judge(&mut check, name, &found);
            if args.at.is_none() && found.iter().any(|service| service.main().is_some()) {
                host.check_pending_release(&mut judgement, &found);
            }
            host.check_applications(&mut judgement.report, name, &found);
            let Judgement {
                mut report,
                has_change,
                is_final,
            } = judgement;
            if is_last || is_final && (has_change || !may_appear) {
                if report.comparison.verdict == Verdict::Worse {
                    report.next = host.rollback_command(&report, first, name).or(report.next);
                }
                return Ok(report);
            }
            progress.show(left(), &waiting_state(&report));
        } else {
            progress.show(left(), &format!("{name} does not run yet."));
        }
        ended = Vec::from_iter(found.iter().map(|service| Service::new(service.entity.clone())));
        let pause = (reading.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE);
        host.advance(pause.min(left()).max(LOAD_INTERVAL));
    }
}

/// Compares two services or instances over the same recent period.
pub(crate) fn compare_pair(args: &CompareArgs, other: &str) -> Result<Report, Failure> {
    let now = filter::now().at;
    let since = args
        .since
        .as_ref()
        .map_or(now.before(DEFAULT_PERIOD), |since| since.resolve(now));
    let period = second_of(past_time("--since", since, now)?)..second_of(now);
    let host = Host::read(Duration::ZERO);
    let find = |name| select(name, host.services.iter()).map_err(|error| selection_failure(&error));
    let (mut baseline, judged) = (find(&args.service)?, find(other)?);
    // `qd compare shop shop@2` compares one instance with the others.
    baseline.retain(|service| judged.iter().all(|own| own.entity != service.entity));
    if baseline.is_empty() {
        return Err(Failure::usage(format!(
            "`{}` and `{other}` are the same service",
            args.service
        )));
    }
    let services = [(args.service.as_str(), &baseline[..]), (other, &judged[..])];
    let mut report = compare_services(host.machine(), services, &period, args.ignore_latency);
    for (name, instances) in services {
        host.check_applications(&mut report, name, instances);
    }
    Ok(report)
}

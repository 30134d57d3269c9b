//! Turns the address or path in an error into its cause.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use qd_catalog::Catalog;
use qd_core::{Severity, Timestamp};
use qd_diagnosis::{Basis, Call, CallFailure, Detail, Endpoint, Role, text};
use qd_host_model::{
    Process,
    evidence::{ErrorClass, ErrorMessage, Log, ProcessContext},
};

use super::{
    HALTED, exits, fault_of, link, list,
    listeners::{Listeners, Target, listeners_on, owner},
    locks,
    reporters::repeats_database,
    sockets,
    symptoms::{Client, Symptom},
};
use crate::{
    context::Context,
    observation::{Observation, is_within},
    processes::{label, process_name},
    quotes::{LONG_QUOTE, SHORT_QUOTE, quote},
    table::{
        CRASH_LOOP, DESCRIPTOR_LIMIT, DISK_FULL, HostRule, INODES_FULL, LISTEN_OVERFLOW, MEMORY_LIMIT, OOM_KILL,
        READ_ONLY_MOUNT, TASK_LIMIT, UNIT_FAILED,
        outage::{
            ACCESS_DENIED, CERTIFICATE, CONNECT_FAILURE, DNS_FAILURE, LOCK_WAIT, LOG_ERRORS, NO_LISTENER, PORT_IN_USE,
            PORTS_EXHAUSTED, UNRESPONSIVE_SERVER, ZOMBIES,
        },
    },
    tracker::MAX_ERROR_DELAY,
};

/// With fewer sockets to one peer, `EADDRNOTAVAIL` has another reason than a lack of ports.
const MIN_USED_PORTS: u32 = 10;
/// A server that started this shortly before the last refusal was not listening yet.
const MAX_STARTUP: Duration = Duration::from_secs(5);

/// Links each symptom to its cause. Their observations start at the index `first`.
pub(super) fn join(
    context: &Context<'_>,
    listeners: &Listeners,
    symptoms: &[Symptom<'_>],
    first: usize,
    found: &mut Vec<Observation>,
) {
    for (effect, symptom) in (first..).zip(symptoms).filter(|(_, it)| it.severity > Severity::Info) {
        let leading = &symptom.failures[0];
        if let Some(exit) = found
            .iter()
            .position(|it| exits::covers(context, it, leading.log, leading.pattern))
        {
            // That finding quotes the log already.
            found[effect].condition.impact = None;
            found[effect].condition.evidence.clear();
            found[effect].entity = Some(crate::entities::subject_entity(context, &found[exit]));
            link(found, effect, exit, Basis::Observed);
            continue;
        }
        let searches = symptom.failures.iter().map(|failure| Search {
            context,
            listeners,
            client: symptom.client.clone(),
            log: failure.log,
            error: &failure.pattern.example,
            time: failure.pattern.last,
            effect,
        });
        for (search, failure) in searches.clone().zip(&symptom.failures) {
            // A proxy can have two dead backends.
            let is_specific = failure.class().is_systemic() || failure.pattern.example.upstream.is_some();
            let is_independent = failure.is_harmful() && failure.log.origin == leading.log.origin && is_specific;
            if (found[effect].condition.causes.is_empty() || is_independent)
                && !search.link_store_fault(found)
                && let Some(cause) = search.cause(found)
            {
                link(found, effect, cause, Basis::Observed);
            }
        }
        if found[effect].condition.causes.is_empty() {
            for (cause, server) in (first..).zip(symptoms) {
                if server.failures.iter().any(|it| repeats_database(leading, it)) {
                    link(found, effect, cause, Basis::Inferred);
                }
            }
        }
        for search in searches {
            if found[effect].condition.causes.is_empty() {
                search.link_failing_dependencies(found);
                search.mark_named_edge(found);
            }
        }
    }
}

/// Adds a condition that is known only from its effects, unless another rule has observed it.
fn infer(found: &mut Vec<Observation>, mut cause: Observation) -> usize {
    cause.condition.role = Role::Latent;
    super::insert(found, cause)
}

/// The search for the cause of one error.
pub(super) struct Search<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) listeners: &'a Listeners,
    pub(super) client: Client<'a>,
    pub(super) log: &'a Log,
    pub(super) error: &'a ErrorMessage,
    /// The error's last occurrence.
    pub(super) time: Timestamp,
    /// The index of the observation that reports the error.
    pub(super) effect: usize,
}

impl Search<'_> {
    /// Returns the index of the cause, which it adds if necessary.
    pub(super) fn cause(&self, found: &mut Vec<Observation>) -> Option<usize> {
        // The full disk or missing file in a server's error is not the client's.
        if let Some(cause) = self.passed_on(found) {
            return Some(cause);
        }
        let own_fault = |rules: &[&HostRule]| fault_of(self.context.sample, found, self.client.process?, rules);
        let cause = match self.error.class {
            ErrorClass::Refused | ErrorClass::NotFound => return self.refused(found),
            ErrorClass::TimedOut if self.target().is_none() => return own_fault(&[&LOCK_WAIT]),
            ErrorClass::TimedOut | ErrorClass::Reset => return self.timed_out(found),
            ErrorClass::NoSpace => return self.full_disk(found),
            ErrorClass::Descriptors => return own_fault(&[&DESCRIPTOR_LIMIT]),
            ErrorClass::Tasks => return own_fault(&[&ZOMBIES, &TASK_LIMIT]),
            ErrorClass::Memory => return own_fault(&[&MEMORY_LIMIT]),
            ErrorClass::Locked | ErrorClass::Limit => {
                return own_fault(&[&LOCK_WAIT]);
            }
            ErrorClass::Certificate => return self.invalid_certificate(found),
            ErrorClass::Unreachable => self.connect_failure(found, self.target()?, "have no route"),
            ErrorClass::AddressInUse => self.port_in_use()?,
            ErrorClass::AddressUnavailable => self.ports_exhausted()?,
            ErrorClass::Lookup => self.dns_failure()?,
            ErrorClass::Denied => self.access_denied()?,
            ErrorClass::ReadOnly => self.read_only()?,
            _ => return None,
        };
        Some(infer(found, cause))
    }

    /// Links an error to the fault of the store at its address. Returns whether there is one.
    fn link_store_fault(&self, found: &mut [Observation]) -> bool {
        // A store that refuses connections is not the one that a pane has seen, or its state is outdated.
        let target = self.target().filter(|_| self.error.class != ErrorClass::Refused);
        let Some(target @ Target::Tcp(address, _)) = target else {
            return false;
        };
        let Some(link) = crate::reported::store_fault(self.context, &target.endpoint(), self.time) else {
            return false;
        };
        let failure = match self.error.class {
            ErrorClass::TimedOut => CallFailure::TimedOut,
            _ => CallFailure::Rejected,
        };
        self.mark_edge(
            found,
            target.endpoint(),
            super::local_server(self.context, address),
            failure,
        );
        let causes = &mut found[self.effect].condition.causes;
        if !causes.contains(&link) {
            causes.push(link);
        }
        true
    }

    fn facts(&self) -> Option<&ProcessContext> {
        self.log
            .pids
            .iter()
            .find_map(|pid| self.context.evidence.waits.processes.get(pid))
    }

    /// Returns the client's network namespace, if it is known.
    fn namespace(&self) -> Option<Option<u64>> {
        let has_ended = self.client.process.is_none() && self.log.container.is_none();
        // A syslog file may hold the lines of other machines.
        let is_own_file = self.log.label.ends_with(&self.log.program) && !self.log.label.contains("/pods/");
        let is_local = has_ended && (self.log.unit.is_some() || !self.log.pids.is_empty() || is_own_file);
        self.facts().map(|facts| facts.namespace).or(is_local.then_some(None))
    }

    fn target(&self) -> Option<Target<'_>> {
        let (error, namespace) = (self.error, self.namespace()?);
        let address = error
            .address
            .filter(|it| !it.ip().is_unspecified() && error.class != ErrorClass::NotFound);
        // The unix listeners of other namespaces are unknown.
        let is_socket = |path: &&str| {
            let is_named = path.ends_with(".sock") || path.ends_with(".socket") || path.contains("/.s.");
            namespace.is_none() && (is_named || error.text.contains("unix:") || error.text.starts_with("connect /"))
        };
        let path = error.path.as_deref().filter(is_socket);
        address
            .map(|address| Target::Tcp(address, namespace))
            .or(path.map(Target::Unix))
    }

    fn mark_edge(
        &self,
        found: &mut [Observation],
        endpoint: Endpoint,
        server: Option<&Arc<Process>>,
        failure: CallFailure,
    ) {
        let call = Detail::Calls(Call {
            client: self.client.process_name_at(self.context, self.time),
            endpoint,
            server: server.map(|server| process_name(server)),
            failure: Some(failure),
        });
        if !found[self.effect].condition.evidence.contains(&call) {
            found[self.effect].condition.evidence.push(call);
        }
    }

    /// Records a failed call to a host name, which may be another host of the fleet.
    fn mark_named_edge(&self, found: &mut [Observation]) {
        let failure = match self.error.class {
            ErrorClass::Refused => CallFailure::Refused,
            ErrorClass::Unreachable => CallFailure::Unreachable,
            ErrorClass::TimedOut => CallFailure::TimedOut,
            _ => return,
        };
        if let Some((name, port)) = self.error.host.as_ref().filter(|_| self.target().is_none()) {
            self.mark_edge(found, Endpoint::Name(quote(name, SHORT_QUOTE), *port), None, failure);
        }
    }

    fn connect_failure(&self, found: &mut [Observation], target: Target<'_>, outcome: &str) -> Observation {
        let address = target.to_string();
        let failure = if self.error.class == ErrorClass::Refused {
            CallFailure::Refused
        } else {
            CallFailure::Unreachable
        };
        self.mark_edge(found, target.endpoint(), None, failure);
        let mut cause = Observation::new(
            &CONNECT_FAILURE,
            &address,
            text!("Connections to {} {}", &address, outcome),
        );
        cause.condition.endpoint = Some(target.endpoint());
        cause
    }

    fn refused(&self, found: &mut Vec<Observation>) -> Option<usize> {
        let (sample, target) = (self.context.sample, self.target()?);
        let Some(target) = target.localised(self.context) else {
            let namespace = self.namespace()?;
            self.context
                .evidence
                .waits
                .networks
                .iter()
                .find(|it| it.namespace == namespace)?;
            let cause = self.connect_failure(found, target, "are refused");
            return Some(infer(found, cause));
        };
        let Some(listener) = target.listener(sample) else {
            return Some(self.no_listener(found, target));
        };
        let server = owner(sample, listener)?;
        if let Some(crash) = found.iter().position(|it| it.is(&CRASH_LOOP) && ended_as(it, server)) {
            return Some(crash);
        }
        // Errors from before the server came back say nothing about it.
        if self.time.since(self.listeners.first_seen(listener)?).as_secs() < 3 {
            return self.restarted(found, target, server);
        }
        let mut cause = self.connect_failure(found, target, "are refused, although it has a listener");
        let reason = match target {
            Target::Tcp(..) => "a firewall rule rejects them",
            Target::Unix(_) => "the socket's file was removed or replaced",
        };
        if let Target::Unix(_) = target {
            cause.entity = Some(self.context.service_entity(server));
            cause.condition.summary = text!(
                "{subject} is cut off: its socket {} was probably removed",
                &cause.subject
            );
            let path = qd_os::text::shell_quote(&cause.subject);
            cause.condition.advice = Some(text!(
                "Next: `ls -l {}`. A restart of {subject} creates it again.",
                &*path
            ));
        }
        cause.note(format!("{} listens there. Inference: {reason}.", label(server)));
        Some(infer(found, cause))
    }

    /// Returns the cause of refusals that became a finding only after their server had come back.
    ///
    /// It is observed once. The tracker then keeps it, as a cause that has ended, for as long as the errors count.
    fn restarted(&self, found: &mut Vec<Observation>, target: Target<'_>, server: &Arc<Process>) -> Option<usize> {
        let (address, key) = (target.to_string(), no_listener_key(target));
        let started = self.context.sample.start_time(server.id);
        let was_down = self.listeners.former(target).is_some() || self.time.since(started) <= MAX_STARTUP;
        // It explains neither later errors nor a crash loop that goes on.
        let is_latest = (found[self.effect].last_error).is_some_and(|last| last.since(self.time) <= MAX_ERROR_DELAY);
        if !was_down || !is_latest || self.context.tracker.is_active(&NO_LISTENER, &key) {
            return None;
        }
        self.mark_edge(found, target.endpoint(), None, CallFailure::Refused);
        let summary = text!("{subject} was down: nothing listened on {}", &address);
        let mut cause = Observation::new(&NO_LISTENER, &address, summary);
        cause.condition.key = key;
        cause.condition.endpoint = Some(target.endpoint());
        cause.condition.advice = Some(text!("It listens again. Its log may show why it was down."));
        cause.entity = Some(self.context.service_entity(server));
        cause.blame(server);
        cause.note(text!("{} has run since {}, and listens there.", label(server), started));
        Some(infer(found, cause))
    }

    fn no_listener(&self, found: &mut Vec<Observation>, target: Target<'_>) -> usize {
        let (sample, address) = (self.context.sample, target.to_string());
        self.mark_edge(found, target.endpoint(), None, CallFailure::Refused);
        let mut cause = Observation::new(&NO_LISTENER, &address, text!("Nothing listens on {}", &address));
        cause.condition.key = no_listener_key(target);
        cause.condition.endpoint = Some(target.endpoint());
        cause.condition.impact = Some(text!("nothing listens on {}", &address));
        let former = self.listeners.former(target);
        let (same_port, namespace) = match target {
            Target::Tcp(address, own) => (
                listeners_on(sample, address.port()).min_by_key(|it| it.namespace != own),
                own,
            ),
            Target::Unix(_) => (None, None),
        };
        let successor = former.and_then(|former| {
            let is_new = |it: &&_| self.listeners.first_seen(it) >= Some(former.time);
            let is_same =
                |it: &Arc<Process>| it.info.name == former.process.info.name && it.ppid == former.process.ppid;
            sample
                .listeners()
                .filter(is_new)
                .find(|it| owner(sample, it).is_some_and(is_same))
        });
        if let Some((other, local)) = successor.or(same_port).and_then(|it| Some((it, it.local?))) {
            let server = owner(sample, other);
            let who = server.map_or("A process".to_owned(), |server| label(server));
            if other.namespace == namespace {
                cause.condition.summary = match server {
                    Some(_) => text!("{subject} listens only on {}; nothing listens on {}", local, &address),
                    None => text!("Nothing listens on {}, only on {}", &address, local),
                };
                cause.note(format!("{who} is bound to a different address: it listens on {local}."));
                server.inspect(|server| cause.blame(server));
            } else {
                cause.note(format!("{who} listens on {local}, but in another network namespace."));
            }
        }
        if let Some(former) = former.filter(|_| cause.culprit.is_none()) {
            let is_running = sample.process(former.process.id).is_some_and(|it| it.state != 'Z');
            let verb = if is_running { "closed its port" } else { "exited" };
            cause.condition.summary = text!("{subject} {} at {}; nothing listens on {}", verb, former.time, &address);
            cause.entity = Some(former.fact.entity.clone());
            let (server, outcome) = (label(&former.process), former.outcome.as_deref().unwrap_or(verb));
            cause.note(text!(
                "{} listened there until {}, and {}.",
                server,
                former.time,
                outcome
            ));
            cause.blame(&former.process);
            cause
                .condition
                .evidence
                .extend(exits::last_lines_of(self.context, &former.process));
        }
        let index = infer(found, cause);
        let is_exit = |it: &Observation| it.is(&OOM_KILL) || it.is(&CRASH_LOOP) || it.is(&UNIT_FAILED);
        for exit in 0..found.len() {
            if is_exit(&found[exit]) && former.is_some_and(|former| ended_as(&found[exit], &former.process)) {
                link(found, index, exit, Basis::SameService);
            }
        }
        index
    }

    fn timed_out(&self, found: &mut Vec<Observation>) -> Option<usize> {
        let (sample, target) = (self.context.sample, self.target()?);
        let (address, is_reset) = (target.to_string(), self.error.class == ErrorClass::Reset);
        let listener = target
            .localised(self.context)
            .and_then(|target| target.listener(sample));
        let server = listener.and_then(|listener| owner(sample, listener));
        let fault = server.and_then(|server| self.fault_of_server(found, server));
        let dropped = found
            .iter()
            .position(|it| it.is(&CONNECT_FAILURE) && it.subject == address);
        // A client that gives up early is seen in SYN_SENT only now and then.
        let is_connect = self.error.text.starts_with("connect ")
            || self.error.text.contains("while connecting")
            || listener.is_none() && self.context.tracker.is_active(&CONNECT_FAILURE, &address);
        let cause = match (fault.or(dropped), listener) {
            (Some(cause), _) => cause,
            _ if is_reset => fault_of(sample, found, server?, &[&CRASH_LOOP, &LOG_ERRORS])?,
            _ if is_connect => infer(found, sockets::unanswered(self.context, target)?),
            (None, listener) => {
                let mut cause = sockets::unresponsive(self.context, listener?, "is slow or does not respond");
                cause.note("It accepts connections, and its client times out waiting for the response.".to_owned());
                infer(found, cause)
            }
        };
        self.mark_edge(
            found,
            target.endpoint(),
            server,
            if is_reset {
                CallFailure::ClosedEarly
            } else {
                CallFailure::TimedOut
            },
        );
        Some(cause)
    }

    /// Returns the errors of the server at the error's address, if the client repeats one of them.
    fn passed_on(&self, found: &mut [Observation]) -> Option<usize> {
        let address = self
            .error
            .address
            .zip(self.namespace())
            .map(|(it, namespace)| Target::Tcp(it, namespace));
        let (sample, target) = (self.context.sample, address.or_else(|| self.target())?);
        let server = owner(sample, target.localised(self.context)?.listener(sample)?)?;
        let logs = self
            .context
            .evidence
            .logs
            .iter()
            .filter(|log| log.pids.contains(&server.id.pid));
        logs.flat_map(|log| &log.patterns)
            .find(|it| self.error.text.contains(&it.example.text))?;
        let cause = fault_of(sample, found, server, &[&LOG_ERRORS]).filter(|cause| *cause != self.effect)?;
        self.mark_edge(found, target.endpoint(), Some(server), CallFailure::Rejected);
        Some(cause)
    }

    fn fault_of_server(&self, found: &[Observation], server: &Arc<Process>) -> Option<usize> {
        let fault = |rules: &[&HostRule]| fault_of(self.context.sample, found, server, rules);
        fault(&HALTED).or_else(|| fault(&[&UNRESPONSIVE_SERVER, &LISTEN_OVERFLOW]))
    }

    /// For an error without an address: proposes the faults of the servers that the client is connected to.
    fn link_failing_dependencies(&self, found: &mut Vec<Observation>) {
        use ErrorClass::{Limit, Locked, Reset, Status, TimedOut};
        let (sample, class) = (self.context.sample, self.error.class);
        let is_vague =
            self.error.address.is_none() && matches!(class, Limit | Locked | Reset | TimedOut | Status(499..));
        let Some(client) = self.client.process.filter(|_| is_vague) else {
            return;
        };
        if let Some((server, address)) = self.locked_database(client) {
            let cause = infer(found, locks::timed_out(server, client));
            self.mark_edge(found, Endpoint::Tcp(address, None), Some(server), CallFailure::Inferred);
            return link(found, self.effect, cause, Basis::Inferred);
        }
        for (server, address) in self.listeners.servers_of(sample, client.id.pid) {
            let errors = fault_of(sample, found, server, &[&LOG_ERRORS])
                .filter(|it| found[*it].condition.severity >= Severity::Error);
            let is_waiting = matches!(class, TimedOut | Status(499 | 504));
            let abandoned = || sockets::abandoned(self.context, address).filter(|_| is_waiting);
            let known = self.fault_of_server(found, server).or(errors);
            if let Some(cause) = known.or_else(|| Some(infer(found, abandoned()?))) {
                self.mark_edge(found, Endpoint::Tcp(address, None), Some(server), CallFailure::Inferred);
                link(found, self.effect, cause, Basis::Inferred);
            }
        }
        if let Some(cause) = fault_of(sample, found, client, &[&CONNECT_FAILURE]) {
            link(found, self.effect, cause, Basis::Inferred);
        }
    }

    /// Returns the database whose lock timeout the error quotes, if the client is connected to only one such server.
    fn locked_database(&self, client: &Process) -> Option<(&Arc<Process>, SocketAddr)> {
        if self.error.class != ErrorClass::Locked {
            return None;
        }
        let catalog = Catalog::current();
        let product = catalog.classify(None, None, &self.error.text).setting_owner?;
        let is_product = |server: &Process| {
            let program = catalog.by_executable(&server.info.name);
            program.is_some_and(|program| program.name == product)
        };
        let servers = self.listeners.servers_of(self.context.sample, client.id.pid);
        let mut databases = servers.filter(|(server, _)| is_product(server));
        let (first, address) = databases.next()?;
        let is_only_one = databases.all(|(other, _)| other.id == first.id);
        is_only_one.then_some((first, address))
    }

    fn port_in_use(&self) -> Option<Observation> {
        let (sample, address, namespace) = (self.context.sample, self.error.address?, self.namespace()?);
        let bound = sample
            .sockets
            .iter()
            .filter(|it| it.namespace == namespace && it.inode != 0);
        let mut same_port = bound.filter_map(|it| Some((it, it.local.filter(|local| local.port() == address.port())?)));
        let (socket, local) = same_port
            .find(|(_, it)| it.ip() == address.ip() || it.ip().is_unspecified() || address.ip().is_unspecified())?;
        let holder = owner(sample, socket).filter(|holder| sample.start_time(holder.id) <= self.time)?;
        let mut cause = Observation::new(
            &PORT_IN_USE,
            &local.to_string(),
            text!("{subject} holds {}, so the port is already in use", local),
        );
        cause.blame(holder);
        cause.note(format!("{} holds the port.", label(holder)));
        Some(cause)
    }

    fn ports_exhausted(&self) -> Option<Observation> {
        let namespace = self
            .namespace()
            .filter(|_| !self.error.text.contains("bind") && !self.error.text.contains("listen"))?;
        let network = self
            .context
            .evidence
            .waits
            .networks
            .iter()
            .find(|it| it.namespace == namespace)?;
        let (peer, all, time_wait) = network.busiest_peer?;
        if all < MIN_USED_PORTS || self.error.address.is_some_and(|address| address != peer) {
            return None;
        }
        let summary = text!("The ephemeral ports for connections to {} are exhausted", peer);
        let mut cause = Observation::new(&PORTS_EXHAUSTED, &peer.to_string(), summary);
        cause.note(format!(
            "{all} sockets have this peer, and {time_wait} of them are in TIME_WAIT."
        ));
        Some(cause)
    }

    fn dns_failure(&self) -> Option<Observation> {
        let servers = list(self.facts()?.resolvers.iter().map(ToString::to_string));
        let servers = if servers.is_empty() { "no name server" } else { &servers };
        let mut cause = Observation::new(&DNS_FAILURE, servers, text!("DNS lookups fail with {}", servers));
        if let Some((name, _)) = &self.error.host {
            let name = quote(name, SHORT_QUOTE);
            cause.condition.summary = text!("DNS lookups of {} fail with {}", &name, servers);
            let word = qd_os::text::shell_quote(&name);
            cause.condition.advice = Some(text!("Next: `getent ahosts {}`. {}", &*word, DNS_FAILURE.advice));
        }
        cause.note(format!(
            "The resolv.conf of {} names {servers}.",
            self.client.process_name()
        ));
        Some(cause)
    }

    fn access_denied(&self) -> Option<Observation> {
        let access = self
            .facts()?
            .paths
            .iter()
            .find(|it| Some(&it.requested) == self.error.path.as_ref())?;
        let name = |uid: u32| {
            let mut own = self
                .context
                .sample
                .processes
                .iter()
                .filter(|it| it.info.uid == Some(uid));
            own.find_map(|it| it.info.user.clone())
                .unwrap_or_else(|| format!("uid {uid}"))
        };
        let (path, user) = (quote(&access.path, LONG_QUOTE), name(access.user));
        let summary = text!(
            "Permission denied on {} for user {}",
            quote(&access.path, SHORT_QUOTE),
            user
        );
        let mut cause = Observation::new(&ACCESS_DENIED, &path, summary);
        // The example may name another file in each sample.
        cause.condition.key = self.client.process_name().to_string();
        cause.note(format!(
            "{path} has mode {:04o} and belongs to {}.",
            access.mode,
            name(access.owner)
        ));
        Some(cause)
    }

    /// Returns the file system of the error's path, if the client sees the same mounts as the sampler.
    fn filesystem(&self) -> Option<&qd_host_model::Filesystem> {
        let (sample, path) = (self.context.sample, self.error.path.as_deref()?);
        let container = |pid| sample.process_by_pid(pid).and_then(|it| it.info.container_id());
        let own = self.client.process.and_then(|it| it.info.container_id());
        let visible = (sample.filesystems.iter())
            .filter(|it| container(it.seen_from.map_or(sample.machine.sampler_pid, |id| id.pid)) == own);
        visible
            .filter(|it| is_within(path, &it.mount_point))
            .max_by_key(|it| it.mount_point.len())
    }

    fn read_only(&self) -> Option<Observation> {
        let filesystem = self.filesystem().filter(|it| it.is_read_only)?;
        let point = &filesystem.mount_point;
        let mut cause = Observation::new(&READ_ONLY_MOUNT, point, text!("{} is read-only", point));
        cause.note(format!(
            "{} ({}) is mounted read-only there.",
            filesystem.source, filesystem.kind
        ));
        Some(cause)
    }

    fn full_disk(&self, found: &[Observation]) -> Option<usize> {
        let is_full = |it: &Observation| it.is(&DISK_FULL) || it.is(&INODES_FULL);
        match self.filesystem() {
            Some(filesystem) => found
                .iter()
                .position(|it| is_full(it) && it.subject == filesystem.mount_point),
            None => fault_of(
                self.context.sample,
                found,
                self.client.process?,
                &[&DISK_FULL, &INODES_FULL],
            ),
        }
    }

    fn invalid_certificate(&self, found: &[Observation]) -> Option<usize> {
        let sample = self.context.sample;
        let listener = self
            .target()
            .and_then(|target| target.localised(self.context)?.listener(sample));
        let server = listener
            .and_then(|listener| owner(sample, listener))
            .or(self.client.process)?;
        fault_of(sample, found, server, &[&CERTIFICATE]).filter(|it| found[*it].condition.severity == Severity::Error)
    }
}

fn no_listener_key(target: Target<'_>) -> String {
    match target {
        // A client of `localhost` tries both of its addresses.
        Target::Tcp(address, namespace) if address.ip() == Ipv6Addr::LOCALHOST => {
            let twin = Target::Tcp((Ipv4Addr::LOCALHOST, address.port()).into(), namespace);
            format!("{twin:?}")
        }
        _ => format!("{target:?}"),
    }
}

/// Returns whether an observation reports the end of this process, or of another run of the same service.
fn ended_as(exit: &Observation, process: &Process) -> bool {
    let is_same_program = exit.culprit.as_ref().is_some_and(|it| it.name == process.info.name);
    exit.involves(process.id.pid)
        || is_same_program && exit.involves(process.ppid)
        || process.info.unit.as_ref() == Some(&exit.subject)
}

//! Decides whose error a program logs: its own, its upstream's or its client's.

use std::sync::Arc;

use qd_catalog::{Catalog, Meaning, Program, Role, Tag};
use qd_diagnosis::Endpoint;
use qd_host_model::{
    Process,
    evidence::{ErrorClass, ErrorMessage, Log, UpstreamReport},
};

use super::{
    listeners::{Target, owner},
    main_process,
    symptoms::Failure,
};
use crate::context::Context;

/// A client repeats a database's error if it has this many of its last words.
const REPEATED_WORDS: usize = 6;

/// Returns the program that writes a log. The name of a container or file may only start with the program's.
fn writer(log: &Log) -> Option<&'static Program> {
    let catalog = Catalog::current();
    let by_first_word = || catalog.by_name(log.program.split(['-', '_']).next()?);
    let running = catalog.by_name(&log.program).filter(|program| program.is_service());
    running.or_else(|| catalog.by_log(&log.label)).or_else(by_first_word)
}

fn meaning(log: &Log, error: &ErrorMessage) -> Meaning {
    Catalog::current().classify(writer(log).filter(|_| !is_relayed(error)), None, &error.text)
}

fn is_database(log: &Log) -> bool {
    writer(log).is_some_and(|program| program.has_role(Role::QueryServer))
}

pub(super) fn is_relayed(error: &ErrorMessage) -> bool {
    matches!(error.upstream, Some(UpstreamReport::Relayed(_)))
}

/// Returns whether an error describes a failure of a server that the program calls, or a mistake of its client.
pub(super) fn is_about_peer(log: &Log, error: &ErrorMessage) -> bool {
    use ErrorClass::{Certificate, Lookup, NotFound, Other, Refused, Reset, Status, TimedOut, Unreachable};
    let is_about_upstream = error.upstream.is_some() && !is_relayed(error);
    match error.class {
        Lookup | Refused | Reset | Status(_) | TimedOut | Unreachable => true,
        _ if meaning(log, error).has(Tag::ServerFault) => !is_database(log),
        Certificate | NotFound | Other if is_about_upstream => true,
        Certificate => error.address.is_some() || error.host.is_some(),
        _ => is_rejection(log, error),
    }
}

/// Returns whether a database reports a login or statement that it has rejected.
pub(super) fn is_rejection(log: &Log, error: &ErrorMessage) -> bool {
    use ErrorClass::{Authentication, Denied, Locked, NotFound, Syntax};
    if !is_database(log) {
        return false;
    }
    let meaning = meaning(log, error);
    match error.class {
        Authentication | Denied | Locked | NotFound | Syntax => error.path.is_none() && !meaning.has(Tag::FileAccess),
        _ => meaning.has(Tag::Conflict) || meaning.has(Tag::RejectedStatement),
    }
}

/// Returns whether a client's error ends as one that a database logs about a fault of its own.
pub(super) fn repeats_database(client: &Failure<'_>, server: &Failure<'_>) -> bool {
    let error = &server.pattern.example;
    let ending = error
        .text
        .rmatch_indices(' ')
        .nth(REPEATED_WORDS - 1)
        .map(|(index, _)| &error.text[index..]);
    is_database(server.log)
        && !is_database(client.log)
        && !is_about_peer(server.log, error)
        && ending.is_some_and(|it| client.pattern.example.text.contains(it))
}

/// Returns whether a server reports a request that its own rate limit has turned away.
pub(super) fn is_rate_limit(error: &ErrorMessage) -> bool {
    Catalog::current().classify(None, None, &error.text).has(Tag::RateLimit)
}

/// Returns whether healthy services log such an error too, so that it shows no harm by itself.
pub(super) fn is_routine(log: &Log, error: &ErrorMessage) -> bool {
    if !matches!(
        error.class,
        ErrorClass::Locked | ErrorClass::NotFound | ErrorClass::Other
    ) {
        return false;
    }
    let meaning = meaning(log, error);
    meaning.has(Tag::Nonfatal) || meaning.has(Tag::Conflict) && is_database(log)
}

/// Returns the local server that wrote an error in a proxy's log, and its endpoint.
pub(super) fn author<'a>(
    context: &Context<'a>,
    log: &Log,
    error: &ErrorMessage,
) -> Option<(&'a Arc<Process>, Endpoint)> {
    let Some(UpstreamReport::Relayed(endpoint)) = &error.upstream else {
        return None;
    };
    let is_on_host = log
        .container
        .as_ref()
        .and_then(|id| context.container_entity(id))
        .is_none();
    let proxy = log
        .pids
        .iter()
        .find_map(|pid| context.evidence.waits.processes.get(pid));
    let target = match endpoint {
        Endpoint::Tcp(address, _) => Target::Tcp(*address, proxy?.namespace),
        // Without a writer, the line may come from another machine.
        Endpoint::Unix(path) if is_on_host && !log.pids.is_empty() => Target::Unix(path),
        _ => return None,
    };
    let server = owner(context.sample, target.localised(context)?.listener(context.sample)?)?;
    let is_forwarder = Catalog::current().has_role(&server.info.name, Role::Forwarder);
    (!is_forwarder).then(|| (main_process(context.sample, server), target.endpoint()))
}

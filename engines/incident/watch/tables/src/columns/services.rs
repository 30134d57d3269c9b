//! The services. A row is one listening process with the figures of its service, or a service that has no such process.

use qd_core::Value;
use qd_services::{Figure, Peer};

use crate::{
    Column, Format,
    services::{ListedService, error_percent},
};

fn joined<'a>(words: impl IntoIterator<Item = &'a str>) -> Value {
    let text = Vec::from_iter(words).join(" ");
    Some(text).filter(|text| !text.is_empty()).into()
}

fn peer_names(peers: &[Peer]) -> Value {
    joined(peers.iter().map(|peer| peer.name.as_str()))
}

fn source<T>(figure: Option<Figure<T>>) -> Value {
    figure.map(|figure| figure.source.as_str()).into()
}

/// Marks a lower bound, and keeps a low rate from being rounded to none.
fn rate_text(listed: &ListedService<'_>) -> Option<String> {
    let work = &listed.service.work;
    let rate = work.rate?.value;
    let is_low = rate > 0.0 && rate < 0.1;
    let bound = if work.is_rate_minimum { "\u{2265}" } else { "" };
    let digits = usize::from(rate > 0.0 && rate < 9.95);
    Some(match (is_low, work.is_rate_minimum) {
        (true, true) => ">0".to_owned(),
        (true, false) => "<0.1".to_owned(),
        (false, _) => format!("{bound}{rate:.digits$}"),
    })
}

/// Keeps a small share of failures from being rounded to none.
fn errors_text(listed: &ListedService<'_>) -> Option<String> {
    let percent = error_percent(&listed.service.work)?;
    (percent > 0.0 && percent < 0.1).then(|| "<0.1%".to_owned())
}

#[rustfmt::skip]
pub(crate) const SERVICES: &[Column] = &[
    Column::for_service("service", "service", Format::Name, "the service's name",
        |row| Some(row.service.name()).into()).width(15),
    Column::for_service("state", "state", Format::Name, "its problem, or affected, errors, ok, listening or running",
        |row| Some(row.service.state()).into()),
    Column::for_service("req/s", "requests_per_second", Format::Number, "its requests or tasks per second",
        |row| row.service.work.rate.map(|rate| rate.value).into()).service_shown_as(rate_text),
    Column::for_service("errors", "error_percent", Format::Percent, "the share of them that failed",
        |row| error_percent(&row.service.work).into()).service_shown_as(errors_text),
    Column::for_service("source", "work_source", Format::Name, "where they were counted",
        |row| source(row.service.work.rate)).width(11).wide(),
    column!("name", "name", Name, "the program's name", |Service(s), _| s.name.as_deref()).width(15).wide(),
    column!("kind", "kind", Name, "http, database, etcd, containers and so on", |Service(s), _| s.kind.as_str())
        .width(11),
    column!("pid", "pid", Id, "the process ID", |Service(s), _| s.process.map(|id| id.pid)),
    column!("endpoint", "endpoint", Text, "where a client connects", |Service(s), _| s.endpoint.as_deref()).wide(),
    column!("listens", "", Text, "the addresses that it listens on",
        |Service(s), _| Some(s.addresses().join(" ")).filter(|text| !text.is_empty())),
    Column::for_service("failing", "failing", Format::Bool, "whether a finding has it as its cause or as a victim",
        |row| row.is_failing().into()).detail(),
    Column::for_service("backlog", "backlog", Format::Number, "the connections that wait to be accepted",
        |row| row.service.work.backlog.map(|figure| figure.value).into()).detail(),
    Column::for_service("names", "", Format::Text, "its other names",
        |row| joined(row.service.other_names())).detail(),
    Column::for_service("callers", "", Format::Text, "the clients that are known to call it",
        |row| peer_names(&row.service.callers)).detail(),
    Column::for_service("upstreams", "", Format::Text, "the servers that it is known to call",
        |row| peer_names(&row.service.upstreams)).detail(),
];

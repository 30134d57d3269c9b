//! Reads the history of one service from its logs.

use std::{io, sync::Arc};

use qd_compare::{HostHistory, Machine};
use qd_history::{Second, ServiceHistory, second_of};
use qd_host_discovery::read_deploys;
use qd_host_model::details::SampleDetails;
use qd_host_sampler::{Sampler, SamplerConfig};
use qd_redact::Redactor;
use qd_services::{ServiceFinder, select};
use qd_watch_evidence::read_containers;

use crate::{
    logs::Sink,
    protocol::{HistoryQuery, MAX_MESSAGE_BYTES, Message},
};

/// The lengths in seconds to which intervals are joined, until the history fits into a message.
const RESOLUTIONS: [i64; 5] = [1, 10, 60, 600, 6 * 3600];

fn read(query: &HistoryQuery) -> Result<HostHistory, qd_services::SelectError> {
    let mut sampler = Sampler::new(SamplerConfig::default());
    let sample = Arc::new(sampler.sample_once());
    let containers = if sampler.is_scoped() {
        Vec::new()
    } else {
        read_containers(&sample).containers
    };
    let name_of = |id: &str| Some(containers.iter().find(|known| known.id == id)?.name.clone());
    let finder = ServiceFinder::new(&sample)
        .with_containers(&containers)
        .with_container_names(name_of);
    let services = if sampler.is_scoped() {
        finder.all()
    } else {
        finder.read_all(&SampleDetails::default())
    };
    let instances = select(&query.service, services.iter())?;
    let mut changes = ServiceHistory::default();
    for service in &instances {
        (read_deploys(&sample, service).into_iter()).for_each(|deploy| changes.add_deploy(deploy));
    }
    let machine = Machine {
        sample: &sample,
        services: &services,
    };
    let period = second_of(query.since)..second_of(query.until.min(sample.time));
    Ok(HostHistory::read(
        machine,
        &query.service,
        &instances,
        changes.deploys(),
        period,
    ))
}

/// Redacts a history, and makes it coarse enough for one message.
fn to_message(mut host: HostHistory) -> Message {
    let rules = Redactor::configured().with_known_values();
    let redact = |text: &str| rules.text(text).into_owned();
    host.history.map_texts(&redact);
    host.notes = host.notes.iter().map(|note| redact(note)).collect();
    let deploys = host.history.deploys().to_vec();
    for length in RESOLUTIONS {
        host.history.coarsen(Second::MAX, length, &deploys);
        let message = Message::History(Box::new(host.clone()));
        if serde_json::to_vec(&message).is_ok_and(|json| json.len() < MAX_MESSAGE_BYTES) {
            return message;
        }
    }
    Message::Error {
        text: "the history is too long to send".to_owned(),
    }
}

pub(crate) fn run(query: &HistoryQuery, output: &mut dyn Sink) -> io::Result<()> {
    let failure = |error: qd_services::SelectError| Message::Error {
        text: error.to_string(),
    };
    output.send(read(query).map_or_else(failure, to_message))?;
    output.flush()
}

#[cfg(test)]
mod tests {
    use qd_history::{Source, Work};

    use super::*;

    #[test]
    fn a_long_history_is_redacted_and_fits_without_losing_requests() {
        let mut host = HostHistory::default();
        let series = host.history.series_mut(&Source::default());
        for (second, route) in (0..1800).flat_map(|second| (0..20).map(move |route| (second, route))) {
            let work = Work {
                route: &format!("GET /a{route}?password=hunter2hunter2"),
                ..Work::default()
            };
            series.add(second, &work);
        }
        let message = to_message(host);
        let json = serde_json::to_string(&message).unwrap();
        assert!(json.len() < MAX_MESSAGE_BYTES && !json.contains("hunter2"));
        let Message::History(host) = serde_json::from_str(&json).unwrap() else {
            unreachable!("{json}");
        };
        let series = host.history.series(&Source::default()).unwrap();
        assert_eq!(series.total(0..1800).requests, 36_000);
    }
}

//! Adds the name of the affected container to an observation.

use qd_host_model::{Sample, container_id, short_container_id};

use crate::observation::Observation;

/// Names the container of the observation's cgroup or culprit, by its short ID unless `name_of` knows it.
pub(crate) fn annotate(observation: &mut Observation, sample: &Sample, name_of: &dyn Fn(&str) -> Option<String>) {
    let culprit = observation
        .culprit
        .as_ref()
        .and_then(|culprit| culprit.process.as_ref());
    let id = (observation.cgroup.as_deref().and_then(container_id))
        .or_else(|| culprit?.info.container_id())
        .or(observation.container.as_deref());
    let Some(id) = id else { return };
    let unnamed = format!("container {}", short_container_id(id));
    let name = name_of(id);
    let named = name
        .as_ref()
        .map_or(unnamed.clone(), |name| format!("container {name}"));
    // When qd itself runs in the container, every finding would repeat its ID.
    let own = sample.process_by_pid(sample.machine.sampler_pid);
    if observation.summary.contains(&unnamed) {
        observation.summary = observation.summary.replace(&unnamed, &named);
    } else if own.and_then(|own| own.info.container_id()) != Some(id) {
        observation.summary += &format!(" ({named})");
    }
    if let Some(name) = name {
        let sentence = format!("Container {name} has the ID {}.", short_container_id(id));
        observation.evidence.push(sentence);
    }
}

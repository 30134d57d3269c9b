//! OOM kills, which stay active for a while after the event.

use std::collections::VecDeque;

use qd_core::{Bytes, Severity};
use qd_diagnosis::{EntityKind, text};
use qd_host_model::{Culprit, OomKill, Sample, container_id};

use crate::{
    containers::is_runtime_helper, context::Context, observation::Observation, processes::cgroups_of, table::OOM_KILL,
};

/// The seconds for which a kill stays active.
const ACTIVE_TIME: f64 = 600.0;
const MAX_GROUPS: usize = 16;
const MAX_PIDS: usize = 16;

/// The kills of one program or container under one limit.
#[derive(Debug)]
struct KillGroup {
    /// The first victim's name, which identifies the finding.
    name: Option<String>,
    latest: OomKill,
    first_time: f64,
    last_time: f64,
    count: u32,
    /// The latest victims, newest first.
    pids: VecDeque<u32>,
}

/// The recent kills, newest group last.
#[derive(Debug, Default)]
pub(crate) struct OomKills(VecDeque<KillGroup>);

impl OomKills {
    pub(crate) fn observe(&mut self, context: &Context<'_>, found: &mut Vec<Observation>) {
        for kill in &context.sample.oom_kills {
            let time = context.now - context.sample.time.since(kill.time).as_secs_f64();
            if context.now - time < ACTIVE_TIME {
                self.add(&without_false_victim(context.sample, kill), time);
            }
        }
        self.0.retain(|group| context.now - group.last_time < ACTIVE_TIME);
        found.extend(self.0.iter().rev().map(|group| describe(context, group)));
    }

    fn add(&mut self, kill: &OomKill, time: f64) {
        let is_container = kill
            .cgroup
            .as_deref()
            .and_then(|path| container_id(path.trim_end_matches("/container").rsplit('/').next()?))
            .is_some();
        let is_same =
            |group: &KillGroup| group.latest.cgroup == kill.cgroup && (is_container || group.latest.name == kill.name);
        let earlier = self.0.iter().position(is_same).and_then(|index| self.0.remove(index));
        let name = earlier.as_ref().map_or(&kill.name, |group| &group.name).clone();
        let (first_time, count, mut pids) = earlier.map_or((time, 0, VecDeque::new()), |group| {
            (group.first_time, group.count, group.pids)
        });
        if let Some(pid) = kill.pid {
            pids.push_front(pid);
            pids.truncate(MAX_PIDS);
        }
        if self.0.len() >= MAX_GROUPS {
            self.0.pop_front();
        }
        self.0.push_back(KillGroup {
            name,
            latest: kill.clone(),
            first_time,
            last_time: time,
            count: count.saturating_add(1),
            pids,
        });
    }
}

/// Returns whether a kill is known only from the machine's counter, while qd sees only a part of the machine.
///
/// That counter includes the kills at the limit of any cgroup. A container sees it, but not the other containers.
fn is_unattributed(sample: &Sample, kill: &OomKill) -> bool {
    // Kernel threads are visible only in the initial pid namespace.
    let sees_whole_machine = || sample.processes.iter().any(|process| process.info.is_kernel_thread);
    kill.is_inferred && kill.cgroup.is_none() && !sees_whole_machine()
}

/// Removes a guessed victim whose own cgroup has counted no kill. That process only ended at the same time.
fn without_false_victim(sample: &Sample, kill: &OomKill) -> OomKill {
    let paths = kill.process.iter().flat_map(|process| cgroups_of(process));
    let own_kills = paths.filter_map(|path| sample.cgroup(path)?.oom_kills).max();
    if is_unattributed(sample, kill) && own_kills == Some(0) {
        return OomKill {
            time: kill.time,
            is_inferred: true,
            ..OomKill::default()
        };
    }
    kill.clone()
}

fn describe(context: &Context<'_>, group: &KillGroup) -> Observation {
    let kill = &group.latest;
    let scope = kill.cgroup.as_deref().unwrap_or("memory");
    let subject = match group.name.as_ref().filter(|name| !is_runtime_helper(name)) {
        Some(name) => format!("{name} in {scope}"),
        None => scope.to_owned(),
    };
    let is_unattributed = is_unattributed(context.sample, kill);
    let mut summary = match (&kill.cgroup, &kill.name) {
        (Some(_), _) => text!("{subject} ran out of memory"),
        (None, Some(_)) if is_unattributed => text!("{subject} was probably killed for lack of memory"),
        (None, Some(_)) => text!("{subject} was killed, as the machine ran out of memory"),
        (None, None) => text!("An unknown process was killed for lack of memory"),
    };
    summary = match group.count {
        1 => text!("{}: OOM kill", summary),
        count => text!("{}: {} OOM kills", summary, count),
    };
    let mut observation = Observation::new(&OOM_KILL, &subject, summary);
    observation.started = Some(group.first_time);
    observation.is_start_exact = true;
    observation.cgroup.clone_from(&kill.cgroup);
    observation.entity = kill.cgroup.as_deref().map(|path| context.cgroup_entity(path));
    observation.involved = group.pids.iter().copied().collect();
    if let (Some(name), Some(pid)) = (&kill.name, kill.pid) {
        observation.note(match kill.rss {
            Some(rss) => format!("The kernel killed {name}[{pid}], which had {} resident.", Bytes(rss)),
            None => format!("The kernel killed {name}[{pid}]."),
        });
        observation.unit = kill.process.as_ref().and_then(|process| process.info.unit.clone());
        observation.culprit = Some(Culprit {
            pid: Some(pid),
            name: name.clone(),
            process: kill.process.clone(),
        });
    }
    let cgroup = kill.cgroup.as_ref().and_then(|path| context.sample.cgroup(path));
    if let Some(limit) = cgroup.and_then(|cgroup| cgroup.memory_limit) {
        observation.note(format!("{scope} has a limit of {}.", Bytes(limit)));
        let setting = match observation.entity.as_ref().map(|entity| entity.kind) {
            Some(EntityKind::Container) => Some("`mem_limit`, `--memory` or `resources.limits.memory`"),
            Some(EntityKind::Unit) => Some("`MemoryMax`"),
            _ => None,
        };
        observation.condition.advice = setting.map(|setting| {
            text!(
                "Next: raise its limit of {} with {}, or find out why it needs more.",
                Bytes(limit).to_string(),
                setting
            )
        });
    }
    if is_unattributed && kill.pid.is_none() {
        observation.condition.severity = Severity::Info;
        observation.condition.advice = Some(text!("Next: `qd kernel reports` on the host names the victim."));
        observation.note(text!(
            "The kernel's counter covers the whole machine, including other containers that reach their own limits. \
             No process that is visible from here is known to be affected."
        ));
    } else if kill.is_inferred {
        let victim = if kill.pid.is_some() {
            "inferred from the kill counters and the processes that ended"
        } else {
            "unknown"
        };
        observation.note(format!("The kernel's log is not available, so the victim is {victim}."));
    }
    observation
}

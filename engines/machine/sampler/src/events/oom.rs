//! OOM kills, from the kernel's log or else from the counters.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use qd_core::Timestamp;
use qd_host_model::{OomKill, Process, ProcessInfo, Sample};
use qd_inspect::ProcessDir;
use qd_kernel::{KmsgEvent, KmsgReader, OomParser, OomVictim};

/// How far before the first sample kills are reported.
const MAX_AGE: Duration = Duration::from_secs(600);
/// The most log records that are read for one sample. The next one continues.
const MAX_RECORDS: usize = 50_000;
const MAX_KILLS: usize = 32;
/// The ended processes that are remembered, since a kill can be logged or counted a sample after the exit.
const MAX_ENDED: usize = 64;
/// The inode of the initial pid namespace. The log's pids mean nothing in another.
const INITIAL_PID_NAMESPACE: u64 = 0xEFFF_FFFC;
const SIGKILL: i32 = 9;

#[derive(Debug, Default)]
pub(crate) struct OomWatcher {
    log: Option<(KmsgReader, OomParser)>,
    /// The machine's counter and those of the cgroups, in the previous sample.
    total: Option<u64>,
    by_cgroup: HashMap<Arc<str>, u64>,
    /// The kills that were counted in the previous sample while their victim was still running.
    pending: Vec<Option<Arc<str>>>,
    /// The processes that ended in this sample and the previous one.
    ended: VecDeque<Ended>,
}

#[derive(Debug)]
struct Ended {
    process: Arc<Process>,
    /// Whether it is known to have got SIGKILL.
    was_killed: bool,
    is_from_this_sample: bool,
}

impl OomWatcher {
    pub(crate) fn open() -> Self {
        let namespace = ProcessDir::own().namespace("pid");
        let reader = KmsgReader::open().ok();
        let reader = reader.filter(|_| namespace.is_none_or(|inode| inode == INITIAL_PID_NAMESPACE));
        Self {
            log: reader.map(|reader| (reader, OomParser::default())),
            ..Self::default()
        }
    }

    pub(crate) fn complete(&mut self, sample: &mut Sample, vanished: &[&Arc<Process>]) {
        self.remember(sample, vanished);
        if self.log.is_some() {
            self.read_log(sample);
        } else {
            sample.oom_kills = self.infer(sample);
        }
    }

    fn remember(&mut self, sample: &Sample, vanished: &[&Arc<Process>]) {
        self.ended
            .retain_mut(|ended| std::mem::take(&mut ended.is_from_this_sample));
        let has_exit = |pid: u32| {
            sample
                .exits
                .iter()
                .any(|exit| exit.pid == pid && exit.code.or(exit.signal).is_some())
        };
        let unknown = vanished
            .iter()
            .filter(|process| !has_exit(process.id.pid))
            .map(|it| (*it, false));
        let killed = sample.exits.iter().filter(|exit| exit.signal == Some(SIGKILL));
        let killed = killed.filter_map(|exit| Some((exit.process.as_ref()?, true)));
        self.ended
            .extend(unknown.chain(killed).map(|(process, was_killed)| Ended {
                process: Arc::clone(process),
                was_killed,
                is_from_this_sample: true,
            }));
        if self.ended.len() > MAX_ENDED {
            let ended = self.ended.make_contiguous();
            ended.sort_by_key(|ended| std::cmp::Reverse((ended.was_killed, ended.process.rss)));
            self.ended.truncate(MAX_ENDED);
        }
    }

    fn read_log(&mut self, sample: &mut Sample) {
        let Some((reader, parser)) = &mut self.log else {
            return;
        };
        let mut victims = VecDeque::new();
        let mut lost_records = 0_u64;
        for _ in 0..MAX_RECORDS {
            match reader.read() {
                Ok(Some(KmsgEvent::Record(record))) if record.is_from_kernel() => {
                    let victim = parser
                        .push(&record.text)
                        .filter(|_| sample.time.since(record.time) <= MAX_AGE);
                    victims.extend(victim.map(|victim| (victim, record.time.min(sample.time))));
                }
                Ok(Some(KmsgEvent::Record(_))) => {}
                Ok(Some(KmsgEvent::Gap { lost })) => lost_records = lost_records.saturating_add(lost),
                Ok(None) => break,
                Err(_) => {
                    self.log = None;
                    break;
                }
            }
        }
        if lost_records > 0 {
            let notice = format!("{lost_records} kernel messages were overwritten, so OOM kills may be missing.");
            sample.notices.push(notice);
        }
        let omitted = victims.drain(..victims.len().saturating_sub(MAX_KILLS)).count();
        if omitted > 0 {
            sample
                .notices
                .push(format!("{omitted} more OOM kills occurred than one sample lists."));
        }
        let kills = victims
            .into_iter()
            .map(|(victim, time)| self.logged_kill(victim, time, sample));
        sample.oom_kills = kills.collect();
    }

    fn logged_kill(&self, victim: OomVictim, time: Timestamp, sample: &Sample) -> OomKill {
        let ended = self.ended.iter().map(|ended| &ended.process);
        let mut known = ended.chain(sample.process_by_pid(victim.pid));
        let process = known.find(|process| {
            process.id.pid == victim.pid && sample.start_time(process.id) <= time.after(Duration::from_secs(1))
        });
        let own_cgroup = victim.task_cgroup.as_deref().map(Arc::from);
        let own_cgroup = own_cgroup.or_else(|| process?.info.cgroup.clone());
        // The kernel rate-limits the line that names the cgroup.
        let cgroup = victim.limit_cgroup.as_deref().map(Arc::from);
        let cgroup = cgroup.or(own_cgroup).filter(|_| victim.is_cgroup_limit);
        OomKill {
            time,
            pid: Some(victim.pid),
            // A sample can predate an exec, so the log has the better name.
            name: Some(victim.name),
            cgroup,
            rss: victim.rss,
            process: process.cloned(),
            is_inferred: false,
        }
    }

    /// Returns the cgroup of each kill since the previous sample, or `None` where only the machine counted it.
    fn counted(&mut self, sample: &Sample) -> Vec<Option<Arc<str>>> {
        let counters = sample
            .cgroups
            .iter()
            .filter_map(|it| Some((Arc::clone(&it.path), it.oom_kills.filter(|n| *n > 0)?)));
        let earlier = std::mem::replace(&mut self.by_cgroup, counters.collect());
        let total = sample.memory.and_then(|memory| memory.oom_kills);
        let (Some(total), Some(earlier_total)) = (total, std::mem::replace(&mut self.total, total)) else {
            return Vec::new();
        };
        let mut increases: Vec<_> = self
            .by_cgroup
            .iter()
            .map(|(path, count)| (path, count.saturating_sub(earlier.get(path).copied().unwrap_or(0))))
            .filter(|(_, increase)| *increase > 0)
            .collect();
        // In cgroup v2 the ancestors count a kill too.
        increases.sort_by_key(|(path, _)| std::cmp::Reverse(path.len()));
        let count = usize::try_from(total.saturating_sub(earlier_total)).map_or(MAX_KILLS, |it| it.min(MAX_KILLS));
        let cgroups = increases
            .into_iter()
            .flat_map(|(path, increase)| (0..increase).map(|_| Some(Arc::clone(path))));
        cgroups.chain(std::iter::repeat(None)).take(count).collect()
    }

    fn infer(&mut self, sample: &Sample) -> Vec<OomKill> {
        let overdue = std::mem::take(&mut self.pending)
            .into_iter()
            .map(|cgroup| (cgroup, true));
        let counted = self.counted(sample).into_iter().map(|cgroup| (cgroup, false));
        let mut kills = Vec::new();
        for (cgroup, is_overdue) in overdue.chain(counted) {
            let victim = self.take_victim(sample, cgroup.as_deref());
            if victim.is_none() && !is_overdue {
                self.pending.push(cgroup);
                continue;
            }
            let own = victim.iter().flat_map(|victim| cgroups_of(&victim.info));
            let limited = cgroup.iter().chain(own).find_map(|path| limited_ancestor(sample, path));
            kills.push(OomKill {
                time: sample.time,
                pid: victim.as_ref().map(|victim| victim.id.pid),
                name: victim.as_ref().map(|victim| victim.info.name.clone()),
                cgroup: limited,
                rss: None,
                process: victim,
                is_inferred: true,
            });
        }
        kills
    }

    /// Returns the ended process that was most likely the victim: one that got SIGKILL, or else a large one.
    fn take_victim(&mut self, sample: &Sample, cgroup: Option<&str>) -> Option<Arc<Process>> {
        let is_plausible = |ended: &Ended| {
            let mut own = cgroups_of(&ended.process.info);
            let is_member = cgroup.is_none_or(|cgroup| own.any(|path| is_within(path, cgroup)));
            let limits = cgroups_of(&ended.process.info).filter_map(|path| limited_ancestor(sample, path));
            let limit = limits.filter_map(|path| sample.cgroup(&path)?.memory_limit).min();
            let limit = limit.or(sample.memory.map(|memory| memory.total)).unwrap_or(u64::MAX);
            is_member && (ended.was_killed || ended.process.rss >= limit / 5)
        };
        let candidates = self.ended.iter().enumerate().filter(|(_, ended)| is_plausible(ended));
        let (index, _) = candidates.max_by_key(|(_, ended)| (ended.was_killed, ended.process.rss))?;
        Some(self.ended.remove(index)?.process)
    }
}

fn cgroups_of(info: &ProcessInfo) -> impl Iterator<Item = &Arc<str>> {
    info.cgroup.iter().chain(&info.other_cgroups)
}

fn is_within(path: &str, ancestor: &str) -> bool {
    path.strip_prefix(ancestor.trim_end_matches('/'))
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the nearest cgroup with a memory limit, from `path` upwards.
fn limited_ancestor(sample: &Sample, path: &str) -> Option<Arc<str>> {
    let paths = std::path::Path::new(path).ancestors().filter_map(|path| path.to_str());
    let mut cgroups = paths.filter_map(|path| sample.cgroup(path));
    Some(Arc::clone(&cgroups.find(|cgroup| cgroup.memory_limit.is_some())?.path))
}

#[cfg(test)]
mod tests {
    use qd_host_model::{Cgroup, Memory, ProcessId};

    use super::*;

    fn sample(kills: u64) -> Sample {
        let cgroup = |path: &str, memory_limit| {
            Arc::new(Cgroup {
                path: path.into(),
                memory_limit,
                oom_kills: Some(kills),
                ..Cgroup::default()
            })
        };
        Sample {
            memory: Some(Memory {
                total: 1 << 30,
                oom_kills: Some(kills),
                ..Memory::default()
            }),
            cgroups: vec![cgroup("/app", Some(64 << 20)), cgroup("/app/worker", None)],
            ..Sample::default()
        }
    }

    fn process(pid: u32, cgroup: &str, rss: u64) -> Arc<Process> {
        Arc::new(Process {
            id: ProcessId { pid, start_ticks: 0 },
            info: Arc::new(ProcessInfo {
                cgroup: Some(cgroup.into()),
                ..ProcessInfo::default()
            }),
            rss,
            ..Process::default()
        })
    }

    fn kills(
        watcher: &mut OomWatcher,
        counter: u64,
        vanished: &[&Arc<Process>],
    ) -> Vec<(Option<u32>, Option<Arc<str>>)> {
        let mut sample = sample(counter);
        watcher.complete(&mut sample, vanished);
        assert!(sample.oom_kills.iter().all(|kill| kill.is_inferred));
        sample
            .oom_kills
            .into_iter()
            .map(|kill| (kill.pid, kill.cgroup))
            .collect()
    }

    #[test]
    fn the_victim_is_the_large_process_that_ended_in_the_counting_cgroup() {
        let mut watcher = OomWatcher::default();
        assert_eq!(kills(&mut watcher, 5, &[]), []);
        // The victim is still freeing its memory.
        assert_eq!(kills(&mut watcher, 6, &[]), []);
        let ended = [
            &process(10, "/other", 900 << 20),
            &process(11, "/app/worker", 50 << 20),
            &process(12, "/app/worker", 1 << 20),
        ];
        assert_eq!(kills(&mut watcher, 6, &ended), [(Some(11), Some("/app".into()))]);
        assert_eq!(kills(&mut watcher, 6, &[]), []);
    }

    #[test]
    fn a_small_process_is_not_blamed() {
        let mut watcher = OomWatcher::default();
        kills(&mut watcher, 0, &[]);
        assert_eq!(kills(&mut watcher, 1, &[&process(12, "/app/worker", 1 << 20)]), []);
        assert_eq!(kills(&mut watcher, 1, &[]), [(None, Some("/app".into()))]);
    }
}

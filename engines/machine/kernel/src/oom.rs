//! The lines in which the OOM killer names its victim.

use serde::Serialize;

/// A process that the OOM killer killed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct OomVictim {
    /// The pid in the initial pid namespace.
    pub pid: u32,
    /// The process name, at most 15 bytes.
    pub name: String,
    /// The user ID.
    pub uid: Option<u32>,
    /// Resident anonymous, file and shared memory, in bytes.
    pub rss: Option<u64>,
    /// Whether a cgroup's limit was reached, rather than the machine's memory.
    pub is_cgroup_limit: bool,
    /// The cgroup whose limit was reached. `None` for the machine's memory, or if the kernel rate-limited that line.
    pub limit_cgroup: Option<String>,
    /// The victim's own cgroup.
    pub task_cgroup: Option<String>,
}

/// A parser for the OOM killer's messages, for kernels from 3.10. It needs no regular expressions.
#[derive(Debug, Default)]
pub struct OomParser {
    /// The details that precede the `Killed process` line.
    context: OomVictim,
    /// The pid that `context` describes, if the kernel named it.
    context_pid: Option<u32>,
    /// Whether `memory.oom.group` kills further tasks in the same context.
    is_group_kill: bool,
    /// Whether `context` has been used for a victim.
    has_killed: bool,
}

impl OomParser {
    /// Takes the text of the next kernel message, without a timestamp. Returns a victim for each `Killed process` line.
    pub fn push(&mut self, text: &str) -> Option<OomVictim> {
        if let Some(summary) = text.strip_prefix("oom-kill:") {
            *self = OomParser::default();
            self.context.is_cgroup_limit = summary.starts_with("constraint=CONSTRAINT_MEMCG");
            self.context.limit_cgroup = between(summary, ",oom_memcg=", ",task_memcg=").map(str::to_owned);
            self.context.task_cgroup = between(summary, ",task_memcg=", ",task=").map(str::to_owned);
            self.context_pid = summary.rsplit_once(",pid=").and_then(|(_, rest)| leading_number(rest));
        } else if let Some(paths) = text.strip_prefix("Task in ") {
            let (task, limit) = paths.split_once(" killed as a result of limit of ")?;
            *self = OomParser::default();
            self.context.is_cgroup_limit = true;
            self.context.task_cgroup = Some(task.to_owned());
            self.context.limit_cgroup = Some(limit.trim_end().to_owned());
        } else if text.starts_with("Tasks in ") && text.contains("memory.oom.group") {
            self.is_group_kill = true;
        } else if let Some((reason, rest)) = text.split_once("Killed process ") {
            return self.parse_kill(reason, rest);
        } else if text.contains(" invoked oom-killer: ") {
            *self = OomParser::default();
        } else if is_selection(text) {
            if self.has_killed {
                *self = OomParser::default();
            }
            self.context.is_cgroup_limit = text.starts_with("Memory cgroup");
        }
        None
    }

    fn parse_kill(&mut self, reason: &str, rest: &str) -> Option<OomVictim> {
        // Other messages can quote a process name or path that contains these words.
        if !(reason.is_empty() || starts_with_reason(reason)) {
            return None;
        }
        // A pager may have cut the line.
        let (task, memory) = rest.rsplit_once("total-vm:").unwrap_or((rest, ""));
        let pid = leading_number(task)?;
        let kilobytes = |key| memory.split_once(key)?.1.split_once("kB")?.0.parse::<u64>().ok();
        let is_same_task = self.context_pid.is_none_or(|context| context == pid);
        let mut victim = OomVictim::default();
        if is_same_task || self.is_group_kill {
            victim = self.context.clone();
        }
        if !is_same_task {
            victim.task_cgroup = None;
        }
        self.context_pid.get_or_insert(pid);
        self.has_killed = true;
        victim.pid = pid;
        victim.name = task.split_once('(')?.1.rsplit_once(')')?.0.to_owned();
        victim.uid = rest
            .rsplit_once(" UID")
            .and_then(|(_, uid)| leading_number(uid.get(1..)?));
        victim.rss = kilobytes("anon-rss:").map(|anonymous| {
            let others = ["file-rss:", "shmem-rss:"].into_iter().filter_map(kilobytes);
            others.fold(anonymous, u64::saturating_add).saturating_mul(1024)
        });
        if !reason.is_empty() {
            victim.is_cgroup_limit = reason.starts_with("Memory cgroup");
        }
        if !victim.is_cgroup_limit {
            victim.limit_cgroup = None;
        }
        Some(victim)
    }
}

fn starts_with_reason(text: &str) -> bool {
    text.starts_with("Out of memory") || text.starts_with("Memory cgroup out of memory")
}

/// Matches `Out of memory: Kill process 1 (a) score 9 or sacrifice child`, which precedes the kill before Linux 5.1.
pub(crate) fn is_selection(text: &str) -> bool {
    starts_with_reason(text) && text.contains(": Kill process ")
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

pub(crate) fn leading_number<T: std::str::FromStr>(text: &str) -> Option<T> {
    text.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

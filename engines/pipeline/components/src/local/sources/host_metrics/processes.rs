//! The collector `process`.

use std::{collections::HashMap, path::Path};

use qd_os::process::{Field, Stat};
use qd_redact::Redactor;

use super::{
    config::Filter,
    readings::{Outcome, Readings, column, page_bytes, read_text, seconds},
};

/// A command line can have megabytes, and is copied into each of a process's metrics.
const MAX_COMMAND_BYTES: usize = 4096;
/// The bytes of a command line that are searched for secrets. One that crosses the end of the tag is still recognised.
const MAX_SEARCHED_BYTES: usize = 4 * MAX_COMMAND_BYTES;

/// Returns the tag for the content of a `cmdline` file: its arguments with secrets redacted.
fn command_tag(cmdline: &str, redactor: &Redactor) -> String {
    let searched = cmdline[..cmdline.floor_char_boundary(MAX_SEARCHED_BYTES)].trim_end_matches('\0');
    let arguments: Vec<String> = searched.split('\0').map(str::to_owned).collect();
    let mut command = redactor.arguments(&arguments).join(" ");
    command.truncate(command.floor_char_boundary(MAX_COMMAND_BYTES));
    command
}

/// The previous scrape, against which CPU usage is measured.
#[derive(Default)]
pub(super) struct CpuUsage {
    uptime: f64,
    /// Seconds of CPU by process id and start time.
    spent: HashMap<(String, u64), f64>,
}

pub(super) fn read(procfs: &Path, names: &Filter, previous: &mut CpuUsage, out: &mut Readings) -> Outcome {
    let uptime = column(&read_text(&procfs.join("uptime"))?, 0).unwrap_or_default();
    let entries = std::fs::read_dir(procfs).map_err(|error| format!("cannot read {}: {error}", procfs.display()))?;
    let pids = entries
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok());
    let mut spent = HashMap::new();
    let redactor = Redactor::configured();
    for pid in pids.filter(|name| name.parse::<u32>().is_ok()) {
        // The process may have ended meanwhile.
        let Ok(stat) = read_text(&procfs.join(&pid).join("stat")) else {
            continue;
        };
        let Some(stat) = Stat::parse(stat.as_bytes()).filter(|stat| names.selects(&stat.name)) else {
            continue;
        };
        let field = |field| stat.get::<i64>(field).map(|number| number as f64);
        let (Some(ticks), Some(start)) = (stat.cpu_ticks(), field(Field::StartTime)) else {
            continue;
        };
        let (cpu, age, key) = (
            seconds(ticks as f64),
            (uptime - seconds(start)).max(0.0),
            (pid.clone(), start as u64),
        );
        let (used, elapsed) = previous
            .spent
            .get(&key)
            .map_or((cpu, age), |before| (cpu - before, uptime - previous.uptime));
        spent.insert(key, cpu);
        let command = read_text(&procfs.join(&pid).join("cmdline")).unwrap_or_default();
        let command = command_tag(&command, &redactor);
        let tags = [("pid", pid.as_str()), ("name", &stat.name), ("command", &command)];
        out.gauge(
            "process_cpu_usage",
            Some(if elapsed > 0.0 { 100.0 * used / elapsed } else { 0.0 }),
            &tags,
        );
        out.gauge(
            "process_memory_usage",
            field(Field::ResidentPages).map(page_bytes),
            &tags,
        );
        out.gauge("process_memory_virtual_usage", field(Field::VirtualSize), &tags);
        out.counter("process_runtime", Some(age.floor()), &tags);
    }
    *previous = CpuUsage { uptime, spent };
    Ok(())
}

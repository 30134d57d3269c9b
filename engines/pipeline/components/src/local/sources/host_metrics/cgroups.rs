//! The collector `cgroups`, for both versions of the hierarchy.

use std::path::Path;

use super::{
    config::Cgroups,
    readings::{Outcome, Readings, column, lookup, read_text, seconds},
};

const DEFAULT_LEVELS: usize = 100;

pub(super) fn read(sysfs: &Path, config: &Cgroups, out: &mut Readings) -> Outcome {
    let root = config.base_dir.clone().unwrap_or_else(|| sysfs.join("fs/cgroup"));
    let hierarchies = if root.join("cgroup.controllers").exists() {
        [""].as_slice()
    } else if root.join("unified/cgroup.controllers").exists() {
        &["memory", "unified"]
    } else {
        &["memory", "cpuacct"]
    };
    let base = config.base.to_string_lossy();
    let base = base.trim_matches('/');
    let mut tops: Vec<_> = hierarchies.iter().map(|name| root.join(name).join(base)).collect();
    tops.retain(|top| top.is_dir());
    if tops.is_empty() {
        return Err(format!("cannot find the cgroup `/{base}` in {}", root.display()));
    }
    for top in tops {
        walk(&top, base, 1, config, out);
    }
    Ok(())
}

/// Reads a group and those below it. A group may disappear at any time, and has only the files of its controllers.
fn walk(directory: &Path, name: &str, level: usize, config: &Cgroups, out: &mut Readings) {
    group(directory, if name.is_empty() { "/" } else { name }, out);
    if level >= config.levels.unwrap_or(DEFAULT_LEVELS) {
        return;
    }
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        let child = Path::new(name).join(entry.file_name());
        let child = child.to_string_lossy();
        if config.groups.selects(&child) {
            walk(&entry.path(), &child, level + 1, config, out);
        }
    }
}

fn group(directory: &Path, name: &str, out: &mut Readings) {
    let file = |name: &str| read_text(&directory.join(name)).unwrap_or_default();
    let tags = [("cgroup", name)];
    let (cpu, old_cpu) = (file("cpu.stat"), file("cpuacct.stat"));
    for (part, old_value) in [
        ("usage", column(&file("cpuacct.usage"), 0).map(|nanos| nanos / 1e9)),
        ("user", lookup(&old_cpu, "user").map(seconds)),
        ("system", lookup(&old_cpu, "system").map(seconds)),
    ] {
        let value = lookup(&cpu, &format!("{part}_usec")).map(|micros| micros / 1e6);
        out.counter(&format!("cgroup_cpu_{part}_seconds_total"), value.or(old_value), &tags);
    }
    let current = column(&file("memory.current"), 0).or_else(|| column(&file("memory.usage_in_bytes"), 0));
    out.gauge("cgroup_memory_current_bytes", current, &tags);
    let memory = file("memory.stat");
    for (part, key, old_key) in [
        ("anon", "anon", "total_rss"),
        ("file", "file", "total_cache"),
        ("anon_active", "active_anon", "total_active_anon"),
        ("anon_inactive", "inactive_anon", "total_inactive_anon"),
        ("file_active", "active_file", "total_active_file"),
        ("file_inactive", "inactive_file", "total_inactive_file"),
    ] {
        let value = lookup(&memory, old_key).or_else(|| lookup(&memory, key));
        out.gauge(&format!("cgroup_memory_{part}_bytes"), value, &tags);
    }
}

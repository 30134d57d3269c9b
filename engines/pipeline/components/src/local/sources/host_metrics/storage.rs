//! The collectors `disk` and `filesystem`.

use std::{collections::BTreeMap, path::Path};

use rustix::io::Errno;

use super::{
    config::{Filesystems, Filter},
    readings::{Outcome, Readings, column, read_text},
};

/// The unit of `diskstats`, whatever the device's sector size.
const SECTOR_BYTES: f64 = 512.0;

pub(super) fn disks(procfs: &Path, devices: &Filter, out: &mut Readings) -> Outcome {
    for line in read_text(&procfs.join("diskstats"))?.lines() {
        let Some(device) = line.split_whitespace().nth(2).filter(|device| devices.selects(device)) else {
            continue;
        };
        for (name, index, unit) in [
            ("disk_reads_completed_total", 3, 1.0),
            ("disk_read_bytes_total", 5, SECTOR_BYTES),
            ("disk_writes_completed_total", 7, 1.0),
            ("disk_written_bytes_total", 9, SECTOR_BYTES),
        ] {
            out.counter(
                name,
                column(line, index).map(|count| count * unit),
                &[("device", device)],
            );
        }
    }
    Ok(())
}

fn unescape(field: &str) -> String {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    escapes
        .into_iter()
        .fold(field.to_owned(), |text, (escape, plain)| text.replace(escape, plain))
}

pub(super) fn filesystems(procfs: &Path, config: &Filesystems, out: &mut Readings) -> Outcome {
    let mount = |line: &str| {
        let mut fields = line.split(' ').map(unescape);
        let (device, mountpoint) = (fields.next()?, fields.next()?);
        Some((mountpoint, (device, fields.next()?)))
    };
    // A later mount hides an earlier one at the same place.
    let mounts: BTreeMap<_, _> = read_text(&procfs.join("mounts"))?.lines().filter_map(mount).collect();
    for (mountpoint, (device, filesystem)) in &mounts {
        let is_selected = config.mountpoints.selects(mountpoint)
            && config.devices.selects(device)
            && config.filesystems.selects(filesystem);
        // Looking at an automount point would mount it.
        if !is_selected || filesystem == "autofs" {
            continue;
        }
        let usage = match rustix::fs::statvfs(mountpoint.as_str()) {
            Ok(usage) => usage,
            Err(Errno::NOENT) => continue,
            Err(error) => {
                out.problems
                    .push(format!("cannot read the usage of {mountpoint}: {error}"));
                continue;
            }
        };
        let bytes = |blocks: u64| blocks as f64 * usage.f_frsize as f64;
        let ratio = |part: f64, whole: f64| if whole > 0.0 { part / whole } else { 0.0 };
        let (used, free) = (
            bytes(usage.f_blocks.saturating_sub(usage.f_bfree)),
            bytes(usage.f_bavail),
        );
        let (inodes, used_inodes) = (usage.f_files as f64, usage.f_files.saturating_sub(usage.f_ffree) as f64);
        let tags = [
            ("device", device.as_str()),
            ("filesystem", filesystem),
            ("mountpoint", mountpoint),
        ];
        for (name, value) in [
            ("free_bytes", free),
            ("total_bytes", bytes(usage.f_blocks)),
            ("used_bytes", used),
            ("used_ratio", ratio(used, used + free)),
            ("inodes_total", inodes),
            ("inodes_free", usage.f_ffree as f64),
            ("inodes_used", used_inodes),
            ("inodes_used_ratio", ratio(used_inodes, inodes)),
        ] {
            out.gauge(&format!("filesystem_{name}"), Some(value), &tags);
        }
    }
    Ok(())
}

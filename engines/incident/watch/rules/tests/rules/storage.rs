//! Full file systems, deleted files, writers and disks.

use std::sync::Arc;

use qd_core::Severity::{Error, Info, Warn};
use qd_host_model::{DeletedFile, Disk, ProcessExit, details::ReadOnlyCause};

use crate::machine::{MIB, SCRIPT, START, Simulation, at, secs};

fn open(machine: &mut Simulation, pid: u32, path: &str, size: u64) {
    let id = machine.process(pid).id;
    machine.sample.filesystems[0].writers.push((id, path.to_owned(), size));
}

fn delete(machine: &mut Simulation, pid: u32, size: u64) {
    let file = DeletedFile {
        process: machine.process(pid).id,
        path: "/data/log".to_owned(),
        device: 7,
        size,
        ..DeletedFile::default()
    };
    Arc::make_mut(&mut machine.sample.deleted_files).push(file);
}

fn use_inodes(machine: &mut Simulation) {
    machine.sample.filesystems[0].usage.as_mut().unwrap().inodes_free = Some(0);
}

#[test]
fn the_holder_of_the_large_file_filled_the_disk() {
    let mut machine = Simulation::new();
    machine.mount("tmpfs", 100);
    for (pid, command, size) in [
        (100, "app", 90 * MIB),
        (101, "sleep 9", 90 * MIB),
        (102, "logger", 4096),
    ] {
        machine.spawn(pid, command, 60.0);
        open(&mut machine, pid, "/data/file", size);
    }
    machine.start();
    assert!(machine.expect("disk-full", Some(100)).began_earlier);
}

#[test]
fn bystanders_are_not_blamed_for_a_full_disk() {
    for kind in ["tmpfs", "ext4"] {
        let mut machine = Simulation::new();
        machine.mount(kind, 100);
        machine.spawn(100, "logger", 60.0);
        open(&mut machine, 100, "/data/small.log", 4096);
        machine.spawn(101, "-bash", 60.0);
        machine.info(101).name = "bash".to_owned();
        open(&mut machine, 101, "/data", 0);
        machine.spawn(102, "tail -f /data/small.log", 60.0);
        machine.spawn(103, "app /database", 60.0);
        machine.wait(3);
        machine.spawn(104, "app /data/late", 0.0);
        machine.wait(3);
        machine.expect("disk-full", None);
    }
}

#[test]
fn a_writer_stays_the_culprit_after_it_has_ended() {
    let mut machine = Simulation::new();
    machine.mount("ext4", 60);
    machine.spawn(100, "backup", 60.0);
    machine.run(4, |machine, second| {
        machine.write(100, 10 * MIB);
        machine.mount("ext4", 70 + 10 * u64::from(second));
    });
    machine.step(1.0, |machine| machine.reap(100));
    machine.wait(30);
    machine.expect("disk-full", Some(100));
}

#[test]
fn a_writer_that_failed_between_two_samples_is_named() {
    let mut machine = Simulation::new();
    machine.mount("ext4", 10);
    machine.step(1.0, |machine| {
        machine.mount("ext4", 100);
        machine.write(SCRIPT, 90 * MIB);
        let process = Some(Arc::new(machine.new_process(100, "dd of=/data/big", 0.5)));
        machine.sample.exits.push(ProcessExit {
            process,
            ..ProcessExit::default()
        });
    });
    machine.expect("disk-full", Some(100));
}

#[test]
fn the_only_linked_process_used_up_the_inodes() {
    let mut machine = Simulation::new();
    machine.mount("tmpfs", 1);
    use_inodes(&mut machine);
    machine.spawn(100, "timeout 60 fill /data/cache", 60.0);
    machine.spawn(101, "fill /data/cache", 60.0).ppid = 100;
    machine.start();
    machine.expect("inodes-full", Some(101));
    machine.spawn(102, "server", 60.0);
    open(&mut machine, 102, "/data", 0);
    machine.wait(1);
    machine.expect("inodes-full", None);
}

#[test]
fn the_process_that_ran_while_the_inodes_went_is_preferred() {
    let mut machine = Simulation::new();
    machine.mount("tmpfs", 1);
    machine.spawn(100, "fill", 60.0);
    machine.spawn(101, "server /data", 60.0);
    machine.step(1.0, |machine| {
        use_inodes(machine);
        machine.process(100).cpu_time += secs(0.02);
        open(machine, 100, "/data", 0);
    });
    machine.expect("inodes-full", Some(100));
}

#[test]
fn a_full_disk_has_hysteresis_and_a_read_only_one_is_ignored() {
    let mut machine = Simulation::new();
    machine.mount("ext4", 100);
    machine.sample.filesystems[0].is_read_only = true;
    machine.wait(3);
    machine.run(3, |machine, _| machine.mount("ext4", 94));
    machine.expect_none();
    machine.run(60, |machine, second| {
        machine.mount("ext4", if second % 20 == 0 { 95 } else { 94 })
    });
    assert_eq!(machine.events.len(), 1);
    machine.run(6, |machine, _| machine.mount("ext4", 90));
    assert_eq!(machine.detector.findings()[0].ended, Some(at(67.0)));
}

#[test]
fn a_deleted_file_counts_once_and_absorbs_the_full_disk() {
    let mut machine = Simulation::new();
    machine.mount("ext4", 100);
    machine.spawn(100, "app", 60.0);
    machine.spawn(101, "worker", 30.0);
    delete(&mut machine, 101, 50 * MIB);
    delete(&mut machine, 100, 50 * MIB);
    machine.wait(3);
    let finding = machine.expect("deleted-file", Some(100));
    assert_eq!(
        finding.summary,
        "app holds a deleted file of 50MiB on /data, which is 100 % full"
    );
}

#[test]
fn small_deleted_files_are_normal() {
    let mut machine = Simulation::new();
    machine.mount("ext4", 50);
    delete(&mut machine, SCRIPT, 4 * MIB);
    machine.wait(10);
    machine.expect_none();
}

#[test]
fn a_heavy_writer_absorbs_its_cpu_use_and_leaves_its_parent_alone() {
    let mut machine = Simulation::new();
    machine.spawn(100, "dd", 0.0);
    machine.run(3, |machine, _| {
        machine.write(100, 400 * MIB);
        machine.spin(100, 1.0);
    });
    machine.expect("heavy-writer", Some(100));
    machine.step(1.0, |machine| machine.reap(100));
    machine.wait(12);
    assert_eq!(
        (machine.active().len(), machine.events.len()),
        (0, 2),
        "{:#?}",
        machine.events
    );
}

#[test]
fn writes_in_bursts_or_through_children_are_found() {
    let mut machine = Simulation::new();
    machine.run(3, |machine, _| {
        machine.write(SCRIPT, 64 * MIB);
        machine.process(SCRIPT).children_cpu_time += secs(0.1);
    });
    machine.expect("heavy-writer", Some(SCRIPT));

    let mut machine = Simulation::new();
    machine.run(30, |machine, second| {
        machine.write(SCRIPT, if second % 3 == 0 { 200 * MIB } else { 0 })
    });
    machine.expect("heavy-writer", Some(SCRIPT));
    assert_eq!(machine.events.len(), 1);
}

#[test]
fn single_bursts_and_modest_writers_are_normal() {
    let mut machine = Simulation::new();
    machine.spawn(100, "database", 600.0);
    machine.run(60, |machine, second| {
        machine.write(100, 5 * MIB + if second % 20 == 10 { 300 * MIB } else { 0 });
        machine.write(SCRIPT, if second % 20 < 2 { 300 * MIB } else { 0 });
    });
    machine.expect_none();
}

#[test]
fn a_slow_disk_hides_the_devices_that_are_stacked_on_it() {
    let mut machine = Simulation::new();
    machine.sample.disks = Vec::from([("dm-0", true), ("sda", false)].map(|(name, is_stacked)| Disk {
        name: name.to_owned(),
        is_stacked,
        ..Disk::default()
    }));
    let read = |machine: &mut Simulation, latency: f64| {
        for disk in &mut machine.sample.disks {
            disk.reads += 20;
            disk.read_time += secs(20.0 * latency);
        }
    };
    machine.run(20, |machine, _| read(machine, 0.02));
    machine.expect_none();
    machine.run(5, |machine, _| read(machine, 0.3));
    assert_eq!(machine.expect("disk-latency", None).subject, "sda");
}

#[test]
fn blocked_processes_fold_into_an_unresponsive_mount() {
    let mut machine = Simulation::new();
    machine.mount("nfs", 10);
    machine.spawn(100, "ls", 60.0).state = 'D';
    machine.spawn(101, "kworker", 60.0).state = 'D';
    machine.info(101).is_kernel_thread = true;
    machine.spawn(102, "reader", 600.0).state = 'D';
    machine.run(3, |machine, _| machine.process(102).cpu_time += secs(0.01));
    machine.expect("blocked-process", Some(100));
    machine.step(1.0, |machine| {
        machine.sample.filesystems[0].unresponsive_for = Some(secs(3.0))
    });
    assert_eq!(machine.expect("mount-unresponsive", None).since, at(1.0));
}

#[test]
fn a_tmpfs_that_is_mounted_and_filled_between_two_samples_has_a_culprit() {
    let mut machine = Simulation::new();
    machine.step(1.0, |machine| {
        machine.mount("tmpfs", 100);
        let process = Some(Arc::new(machine.new_process(100, "dd of=/data/big", 0.5)));
        machine.sample.exits.push(ProcessExit {
            process,
            ..ProcessExit::default()
        });
    });
    machine.expect("disk-full", Some(100));
}

#[test]
fn the_only_process_of_a_mount_namespace_filled_its_file_system() {
    let mut machine = Simulation::new();
    machine.mount("tmpfs", 100);
    machine.sample.filesystems[0].seen_from = Some(machine.spawn(100, "tini app", 60.0).id);
    machine.spawn(101, "app", 60.0).ppid = 100;
    machine.start();
    machine.expect("disk-full", Some(101));
    machine.spawn(102, "sidecar", 60.0).ppid = 100;
    machine.wait(1);
    machine.expect("disk-full", None);
}

#[test]
fn a_mount_that_never_responded_has_no_known_start() {
    let mut machine = Simulation::new();
    machine.mount("nfs", 0);
    machine.sample.filesystems[0].usage = None;
    machine.step(3.0, |machine| {
        machine.sample.filesystems[0].unresponsive_for = Some(secs(2.95));
    });
    assert!(machine.expect("mount-unresponsive", None).began_earlier);
}

#[test]
fn a_filling_disk_names_its_writer_and_is_a_warning_when_time_is_short() {
    for (used, duration, remaining, severity) in [
        (20, 4.0, 40.0, Info),
        (20, 10.0, 80.0, Warn),
        // The file holds only a part of this rise.
        (20, 20.0, 80.0, Info),
        (20, 10.0, 20.0, Error),
        (20, 600.0, 3000.0, Info),
        (80, 60.0, 3000.0, Info),
        (80, 600.0, 3000.0, Warn),
    ] {
        let mut machine = Simulation::new();
        machine.mount("tmpfs", used);
        let writers = vec![machine.spawn(100, "app", 900.0).id, machine.process(SCRIPT).id];
        machine.step(1.0, |machine| {
            machine.process(100).cpu_time += secs(0.01);
            let trend = machine.details().space_trends.entry(7).or_default();
            (trend.rate, trend.since, trend.remaining) = (1e6, secs(START - duration), secs(remaining));
            let file = machine.details().growing_files.entry(7).or_default();
            (file.path, file.rate, file.writers) = ("/data/debug.log".to_owned(), 1e6, writers);
            file.size = 12 * MIB;
        });
        let finding = machine.expect("disk-filling", Some(100));
        assert_eq!(finding.severity, severity, "{used} {duration} {remaining}");
        assert!(finding.evidence.concat().contains("app[100] writes to /data/debug.log"));
    }
}

#[test]
fn inodes_that_run_out_are_blamed_on_the_process_that_works_there() {
    let mut machine = Simulation::new();
    machine.mount("tmpfs", 1);
    machine.spawn(100, "app /data/sessions", 900.0);
    let trend = machine.details().inode_trends.entry(7).or_default();
    (trend.rate, trend.since, trend.remaining) = (20.0, secs(START), secs(45.0));
    machine.run(4, |machine, second| {
        machine.process(100).cpu_time += secs(0.01);
        machine.sample.filesystems[0].usage.as_mut().unwrap().inodes_free = Some(970 - 20 * u64::from(second));
    });
    assert_eq!(
        machine.expect("disk-filling", Some(100)).summary,
        "/data gains 1200 files a minute: out of inodes in 45s"
    );
}

#[test]
fn a_failed_file_system_stays_an_error_and_a_remount_expires() {
    for (cause, severity, later) in [
        (ReadOnlyCause::Failed, Error, 1),
        (ReadOnlyCause::Remounted(secs(START)), Warn, 0),
    ] {
        let mut machine = Simulation::new();
        machine.mount("ext4", 10);
        machine.details().read_only.insert(7, cause);
        machine.start();
        let finding = machine.expect("read-only-mount", None);
        assert_eq!((finding.subject.as_str(), finding.severity), ("/data", severity));
        machine.wait(610);
        assert_eq!(machine.active().len(), later);
    }
}

#[test]
fn a_temporary_file_on_a_large_disk_is_information() {
    for (size, severity) in [(200, Info), (2000, Warn)] {
        let mut machine = Simulation::new();
        delete(&mut machine, SCRIPT, size * MIB);
        machine.wait(3);
        assert_eq!(machine.expect("deleted-file", Some(SCRIPT)).severity, severity);
    }
}

//! The kernel's text formats, including odd and old ones.

use std::{fmt::Write, fs, sync::Arc, time::Duration};

use qd_host_model::{Protocol, SocketState, Usage};

use crate::fixture::{Fixture, has_notice, sample_until};

#[test]
fn system_counters_are_read() {
    let machine = Fixture::new();
    machine.write(
        "proc/stat",
        "cpu  10 1 5 100 2 3 4 6 7 0\ncpu0 6 1 3 50 1 2 2 3 7 0\ncpu2 4 0 2 50 1 1 2 3 0 0\nintr 9 9\n\
         ctxt 77\nprocesses 88\n\
         procs_running 3\nprocs_blocked 1\n",
    );
    machine.write("proc/loadavg", "0.50 1.25 2.00 3/410 999\n");
    machine.write(
        "proc/meminfo",
        "MemTotal: 1000 kB\nMemFree: 100 kB\nMemAvailable: 600 kB\nBuffers: 10 kB\nSwapCached: 7 kB\nCached: 300 kB\n",
    );
    machine.write("proc/vmstat", "pgmajfault_s 1\npswpin 2\npgmajfault 9\noom_kill 4\n");
    machine.write(
        "proc/pressure/cpu",
        "some avg10=1.50 avg60=0.25 avg300=0.00 total=2000000\n",
    );
    machine.write("proc/sys/fs/file-nr", "640\t0\t9000\n");
    machine.write("proc/sys/kernel/pid_max", "32768\n");
    machine.write("proc/sys/kernel/threads-max", "5000\n");
    machine.write("proc/sys/kernel/hostname", "web-3\n");
    let sample = machine.sample();

    assert_eq!(sample.uptime, Duration::from_millis(1_000_500));
    assert_eq!((sample.machine.hostname.as_str(), sample.machine.cpus), ("web-3", 2));
    let cpu = sample.cpu.unwrap();
    assert_eq!((cpu.total.busy(), cpu.total.steal, cpu.cores[1].user), (23, 6, 4));
    assert_eq!(
        (cpu.load, cpu.running, cpu.blocked, cpu.context_switches, cpu.forks),
        ([0.5, 1.25, 2.0], 3, 1, 77, 88)
    );
    let memory = sample.memory.unwrap();
    assert_eq!((memory.available, memory.cached), (600 * 1024, 310 * 1024));
    assert_eq!(
        (memory.major_faults, memory.oom_kills, memory.swapped_out),
        (Some(9), Some(4), None)
    );
    let pressure = sample.pressure.cpu.unwrap();
    assert_eq!(
        (pressure.some.avg10, pressure.some.total.as_secs(), pressure.full),
        (1.5, 2, None)
    );
    assert_eq!(sample.tables.files, Some(Usage { used: 640, limit: 9000 }));
    assert_eq!(sample.tables.threads, Some(Usage { used: 410, limit: 5000 }));
    assert_eq!(sample.tables.conntrack, None);
}

#[test]
fn missing_sources_are_unknown_and_reported() {
    let machine = Fixture::new();
    fs::remove_dir_all(machine.path("proc")).unwrap();
    let sample = machine.sample();
    assert_eq!((&sample.cpu, sample.memory, sample.tcp), (&None, None, None));
    assert!(
        has_notice(&sample, "Cannot list") && has_notice(&sample, "psi=1"),
        "{:?}",
        sample.notices
    );
}

#[test]
fn odd_processes_do_not_hide_the_others() {
    let machine = Fixture::new();
    machine.process(10, b"a) R 9 (\nb) ", 500);
    machine.process(11, b"caf\xe9", 501);
    machine.write("proc/12/stat", "12 (cut) S 1");
    machine.process(13, b"plain", 502);
    machine.write("proc/11/cmdline", b"caf\xe9\0\0two words\0\0\0");
    machine.write("proc/13/cmdline", "x".repeat(100_000));
    machine.write(
        "proc/13/status",
        "Name:\tUid: 5\nUid:\t1000\t0\t0\t0\nVmSwap:\t  8 kB\n",
    );
    machine.write(
        "proc/13/limits",
        "Max processes   9   9  processes\nMax open files   1024   4096   files\n",
    );
    machine.write(
        "proc/13/io",
        "rchar: 1\nread_bytes: 2\nwrite_bytes: 3\ncancelled_write_bytes: 4\n",
    );
    machine.link("proc/13/fd/0", "/dev/null");
    let sample = machine.sample();

    let [odd, latin, plain] = &sample.processes[..] else {
        panic!("{:?}", sample.processes)
    };
    assert_eq!(
        (odd.info.name.as_str(), odd.state, odd.ppid, odd.id.start_ticks),
        ("a) R 9 (\nb) ", 'S', 1, 500)
    );
    assert_eq!(
        (
            odd.cpu_time.as_millis(),
            odd.system_time.as_millis(),
            odd.children_cpu_time.as_millis()
        ),
        (2500, 500, 50)
    );
    assert_eq!(
        (odd.nice, odd.threads, odd.major_faults, odd.virtual_size),
        (-5, 2, 3, 8_192_000)
    );
    assert_eq!(
        (odd.io, odd.fds, odd.swap, odd.info.uid, &odd.info.command),
        (None, None, None, None, &None)
    );
    assert_eq!(latin.info.command.as_ref().unwrap(), &["caf\u{fffd}", "", "two words"]);
    assert_eq!(plain.info.command.as_ref().unwrap(), &["x".repeat(100_000)]);
    assert_eq!(
        (plain.info.uid, plain.info.user.as_deref(), plain.info.fd_limit),
        (Some(0), Some("root"), Some(1024))
    );
    assert_eq!(
        (plain.swap, plain.io.unwrap().write_bytes, plain.fds),
        (Some(8192), 3, Some(1))
    );
}

#[test]
fn a_reused_pid_inherits_nothing_and_an_unchanged_process_is_shared() {
    let machine = Fixture::new();
    machine.process(10, b"old", 500);
    machine.write("proc/10/cmdline", "old\0");
    let mut sampler = machine.sampler();
    let before = sample_until(&mut sampler, |sample| {
        sample.processes.first().filter(|p| p.info.command.is_some()).cloned()
    });
    assert!((0..100).all(|_| Arc::ptr_eq(&before, &sampler.sample().processes[0])));

    fs::remove_file(machine.path("proc/10/cmdline")).unwrap();
    sampler.wait_for_workers(Duration::from_secs(60));
    machine.process(10, b"new", 900);
    let after = &sampler.sample().processes[0];
    assert_eq!(
        (after.id.start_ticks, after.info.name.as_str(), &after.info.command),
        (900, "new", &None)
    );
}

#[test]
fn a_command_line_that_blocks_delays_no_other() {
    let machine = Fixture::new();
    machine.process(10, b"stuck", 500);
    rustix::fs::mkfifoat(rustix::fs::CWD, machine.path("proc/10/cmdline"), rustix::fs::Mode::RWXU).unwrap();
    machine.process(11, b"fine", 500);
    machine.write("proc/11/cmdline", "fine\0");
    let mut sampler = machine.sampler();
    sample_until(&mut sampler, |sample| sample.processes[1].info.command.clone());
    assert_eq!(sampler.sample().processes[0].info.command, None);
    drop(sampler);
    machine.write("proc/10/cmdline", "");
}

#[test]
fn hidepid_is_reported() {
    let machine = Fixture::new();
    machine.write(
        "proc/self/mountinfo",
        "22 1 0:5 / /proc rw - proc proc rw,hidepid=invisible\n",
    );
    assert!(has_notice(&machine.sample(), "hidepid"));
    machine.process(1, b"init", 1);
    assert!(!has_notice(&machine.sample(), "hidepid"));
}

#[test]
fn disks_are_whole_devices_in_use() {
    let machine = Fixture::new();
    machine.write(
        "proc/diskstats",
        "8 0 sda 10 1 80 30 20 2 160 50 1 70 90\n8 1 sda1 10 1 80 30 20 2 160 50 1 70 90\nnonsense\n\
         7 0 loop0 0 0 0 0 0 0 0 0 0 0 0\n253 0 dm-0 5 0 8 1 5 0 8 1 0 2 2 0 0 0 0 0 0\n\
         259 0 nvme0c1n1 5 0 8 1 5 0 8 1 0 2 2\n259 1 nvme0n1 5 0 8 1 5 0 8 1 0 2 2\n",
    );
    let kinds = || {
        machine
            .sample()
            .disks
            .iter()
            .map(|disk| format!("{} {}", disk.name, disk.is_stacked))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        kinds(),
        ["dm-0 false", "nvme0c1n1 false", "nvme0n1 false", "sda false"],
        "without sysfs"
    );
    for path in [
        "sda/size",
        "loop0/size",
        "dm-0/slaves/sda1",
        "nvme0c1n1/size",
        "nvme0n1/size",
    ] {
        machine.write(format!("sys/block/{path}"), "");
    }
    assert_eq!(kinds(), ["dm-0 true", "nvme0c1n1 false", "nvme0n1 true", "sda false"]);
    let sda = &machine.sample().disks[3];
    assert_eq!(
        (sda.reads, sda.writes, sda.read_bytes, sda.write_bytes, sda.in_flight),
        (10, 20, 40_960, 81_920, 1)
    );
    assert_eq!(
        [sda.read_time, sda.write_time, sda.busy_time].map(|time| time.as_millis()),
        [30, 50, 70]
    );
}

#[test]
fn interfaces_and_tcp_counters_are_read() {
    let machine = Fixture::new();
    machine.write(
        "proc/net/dev",
        "Inter-| Receive\n face |bytes\n  eth0:12345678901 2 3 4 0 0 0 0 50 6 7 8 0 0 0 0\n",
    );
    machine.write("sys/class/net/eth0/operstate", "down\n");
    machine.write("sys/class/net/eth0/device/vendor", "");
    machine.write(
        "proc/net/snmp",
        "Ip: Forwarding\nIp: 1\nTcp: MaxConn ActiveOpens PassiveOpens CurrEstab OutSegs RetransSegs OutRsts\nTcp: -1 1 2 3 4 5 6\n",
    );
    machine.write(
        "proc/net/netstat",
        "TcpExt: ListenDrops ListenOverflows\nTcpExt: 9 7\nMPTcpExt: A\nMPTcpExt: 1\n",
    );
    let sample = machine.sample();
    let [eth0] = &sample.interfaces[..] else {
        panic!("{:?}", sample.interfaces)
    };
    assert_eq!(
        (eth0.rx_bytes, eth0.tx_bytes, eth0.errors, eth0.drops),
        (12_345_678_901, 50, 10, 12)
    );
    assert_eq!((eth0.is_up, eth0.is_virtual), (Some(false), false));
    let tcp = sample.tcp.unwrap();
    assert_eq!(
        (
            tcp.opened,
            tcp.accepted,
            tcp.established,
            tcp.retransmitted,
            tcp.listen_overflows
        ),
        (1, 2, 3, 5, Some(7))
    );
}

#[test]
#[cfg(target_endian = "little")]
fn sockets_come_from_proc_net_without_netlink() {
    let machine = Fixture::new();
    machine.write(
        "proc/net/tcp",
        "  sl  local_address rem_address\n\
         0: 0100007F:9C40 0200000A:0050 08 00000005:00000006 00:00000000 00000000 33 0 71 1\nbad\n",
    );
    let any = "0".repeat(32);
    machine.write(
        "proc/net/tcp6",
        format!(
            "0: {}01000000:01BB {any}:0000 0A 00000000:00000002 00:0 0 0 0 70 1\n",
            &any[8..]
        ),
    );
    machine.write(
        "proc/net/udp",
        "5: 00000000:0035 00000000:0000 07 00000000:00000000 00:0 0 0 0 72 2 0000 9\n",
    );
    machine.write(
        "proc/net/unix",
        "00: 00000002 00000000 00010000 0001 01    73 /run/a b.sock\n\
         00: 00000002 00000000 00000000 0001 03 74\n",
    );
    for (pid, name, start_ticks) in [(1, "systemd", 1), (20, "worker", 600), (30, "master", 500)] {
        machine.process(pid, name.as_bytes(), start_ticks);
        machine.link(&format!("proc/{pid}/fd/3"), "socket:[70]");
    }
    let sample = machine.sample();

    let [listener, unix, connection, udp] = &sample.sockets[..] else {
        panic!("{:?}", sample.sockets)
    };
    assert_eq!(
        (listener.local, listener.peer, listener.receive_queue),
        ("[::1]:443".parse().ok(), None, 2)
    );
    assert_eq!(listener.owner.unwrap().pid, 30);
    assert_eq!((unix.path.as_deref(), unix.inode), (Some("/run/a b.sock"), 73));
    assert_eq!(
        (connection.local, connection.peer),
        ("127.0.0.1:40000".parse().ok(), "10.0.0.2:80".parse().ok())
    );
    assert_eq!(
        (
            connection.state,
            connection.send_queue,
            connection.uid,
            connection.owner
        ),
        (SocketState::CloseWait, 5, Some(33), None)
    );
    assert_eq!((udp.protocol, udp.drops), (Protocol::Udp, Some(9)));
}

#[test]
fn too_many_sockets_are_cut_with_a_notice_but_a_stuck_one_is_kept() {
    let machine = Fixture::new();
    let mut table = String::new();
    for port in 1..=5000 {
        let unread = u32::from(port == 5000);
        writeln!(
            table,
            "0: 0100007F:{port:04X} 0100007F:0050 01 00000000:{unread:08X} 00:0 0 0 0 {port} 1"
        )
        .unwrap();
    }
    machine.write("proc/net/tcp", table);
    let sample = machine.sample();
    assert!(
        has_notice(&sample, "Only 2001 of 5000 TCP connections"),
        "{:?}",
        sample.notices
    );
    assert_eq!(sample.sockets.last().unwrap().receive_queue, 1);

    let mut sampler = machine.sampler();
    sampler.list_all_sockets();
    assert_eq!(sampler.sample().sockets.len(), 5000);
}

#[test]
fn each_file_system_that_stores_data_is_listed_once() {
    let machine = Fixture::new();
    let base = machine.path("").display().to_string();
    for directory in ["a b", "bind", "covered/below", "merged"] {
        fs::create_dir_all(machine.path(directory)).unwrap();
    }
    machine.write(
        "proc/self/mountinfo",
        format!(
            "2 1 8:1 /sub {base}bind rw - ext4 /dev/sda1 rw\n\
             3 1 8:1 / {base}a\\040b rw shared:1 master:2 - ext4 /dev/sda1 rw\n\
             not a mount\n\
             4 1 7:0 / /snap/core ro - squashfs /dev/loop0 ro\n\
             5 1 0:40 / /net rw - autofs systemd-1 rw\n\
             6 1 0:41 / {base}covered/below rw - tmpfs hidden rw\n\
             7 1 0:42 / {base}covered rw - tmpfs lower rw\n\
             8 7 8:2 / {base}covered rw - xfs  ro,noquota\n\
             9 1 0:43 / {base}merged rw - overlay overlay rw\n"
        ),
    );
    let sample = machine.sample();
    let listed: Vec<_> = sample
        .filesystems
        .iter()
        .map(|fs| (&fs.mount_point[base.len()..], fs.kind.as_str(), fs.is_read_only))
        .collect();
    assert_eq!(listed, [("a b", "ext4", false), ("covered", "xfs", true)]);
    assert!(sample.filesystems[0].usage.unwrap().size > 0);
}

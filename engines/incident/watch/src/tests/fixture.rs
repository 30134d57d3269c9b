//! States for the tests, and a recording to store them in.

use std::{
    cell::Cell,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use qd_core::{Severity, Timestamp};
use qd_host_model::*;
use qd_recorder::{Limits, Reader, Recorder, Redaction, Settings, bundle};

use crate::history::{STREAM, Storage, load};

pub(crate) fn time(seconds: f64) -> Timestamp {
    Timestamp(1_700_000_000_000_000_123 + (seconds * 1e9) as i64)
}

pub(crate) fn recorder(dir: &Path) -> Recorder {
    let limits = Limits {
        age: Duration::from_secs(1 << 30),
        ..Limits::default()
    };
    let settings = Settings {
        limits,
        ..Settings::default()
    };
    Recorder::open(&dir.join("r.db"), settings).unwrap()
}

pub(crate) fn stored(path: &Path, at: Timestamp) -> HostSnapshot {
    load(at, None, Storage::File(path))
}

/// Returns the uncompressed frames in a file.
pub(crate) fn frames(path: &Path) -> Vec<Vec<u8>> {
    let reader = Reader::open(path).unwrap();
    let segments = reader.stream_segments(STREAM.name).unwrap();
    let entries = segments
        .iter()
        .flat_map(|segment| reader.stream_entries(segment).unwrap());
    entries.map(|(_, frame)| frame).collect()
}

pub(crate) fn export(recorder: &Recorder, from: f64, to: f64, rules: &Redaction) -> PathBuf {
    recorder.flush().unwrap();
    let (reader, path) = (
        Reader::open(recorder.path()).unwrap(),
        recorder.path().with_extension("qdb"),
    );
    let extra = bundle::Attachments::default();
    bundle::write(
        &reader,
        time(from),
        time(to),
        &extra,
        &[STREAM, qd_facts::HOST_STREAM],
        rules,
        &path,
    )
    .unwrap();
    assert_eq!(reader.damage(), None);
    path
}

/// Returns a sample in which processes start, change and end as time passes.
pub(crate) fn sample(second: u32) -> Sample {
    let process = |pid: u32| Process {
        id: ProcessId { pid, start_ticks: 1 },
        info: Arc::new(ProcessInfo {
            name: format!("worker-{}", pid + second / 50),
            ..ProcessInfo::default()
        }),
        cpu_time: Duration::from_millis((second / pid).into()),
        ..Process::default()
    };
    let socket = |cookie: u32| Socket {
        cookie: ((cookie + second / 3) % 7).into(),
        ..Socket::default()
    };
    Sample {
        time: time(second.into()),
        uptime: Duration::from_secs(1000 + u64::from(second)),
        memory: Some(Memory {
            total: second.into(),
            ..Memory::default()
        }),
        processes: (1..40)
            .filter(|pid| !(pid + second / 5).is_multiple_of(6))
            .map(process)
            .map(Arc::new)
            .collect(),
        sockets: Arc::new((0..5).map(socket).collect()),
        ..Sample::default()
    }
}

/// Returns the states of consecutive samples.
pub(crate) fn series(samples: impl IntoIterator<Item = Sample>) -> Vec<Arc<HostState>> {
    let mut previous = None;
    let state = |sample| {
        let sample = Arc::new(sample);
        Arc::new(HostState {
            previous: previous.replace(Arc::clone(&sample)),
            sample,
            findings: Vec::new(),
        })
    };
    samples.into_iter().map(state).collect()
}

/// Returns a state in which every field has a value of its own, and every free text ends with `suffix`.
///
/// No struct is completed with `..Default::default()`, so that a new field of the model must be added here.
pub(crate) fn complete_state(suffix: &str) -> HostState {
    let counter = Cell::new(0_u32);
    let small = || counter.replace(counter.get() + 1) + 1;
    let number = || u64::from(small());
    let duration = || Duration::from_millis(number() * 37);
    let text = || format!("t{:04} {suffix}", small());
    let path = || Arc::<str>::from(text());
    let id = || ProcessId {
        pid: small(),
        start_ticks: number(),
    };
    let process = || {
        Arc::new(Process {
            id: id(),
            ppid: small(),
            info: Arc::new(ProcessInfo {
                name: text(),
                command: Some(vec![text(), text()]),
                uid: Some(small()),
                user: Some(text()),
                cgroup: Some(path()),
                other_cgroups: vec![path()],
                unit: Some(text()),
                fd_limit: Some(number()),
                is_kernel_thread: true,
                application: None,
            }),
            state: 'D',
            nice: -5,
            threads: small(),
            cpu_time: duration(),
            system_time: duration(),
            children_cpu_time: duration(),
            rss: number(),
            virtual_size: number(),
            swap: Some(number()),
            major_faults: number(),
            io: Some(ProcessIo {
                read_bytes: number(),
                write_bytes: number(),
                cancelled_write_bytes: number(),
            }),
            fds: Some(small()),
            wait_channel: Some(path()),
        })
    };
    let cpu_times = || CpuTimes {
        user: number(),
        nice: number(),
        system: number(),
        idle: number(),
        iowait: number(),
        irq: number(),
        softirq: number(),
        steal: number(),
    };
    let line = || PressureLine {
        avg10: small() as f32,
        avg60: small() as f32,
        total: duration(),
    };
    let pressure = || {
        Some(Pressure {
            some: line(),
            full: Some(line()),
        })
    };
    let pressures = || Pressures {
        cpu: pressure(),
        memory: pressure(),
        io: pressure(),
    };
    let usage = || {
        Some(Usage {
            used: number(),
            limit: number(),
        })
    };
    let socket = |(state, protocol)| Socket {
        cookie: number(),
        protocol,
        state,
        local: "192.0.2.7:80".parse().ok(),
        peer: "[2001:db8::1]:4000".parse().ok(),
        path: Some(text()),
        receive_queue: small(),
        send_queue: small(),
        drops: Some(small()),
        retransmits: Some(small()),
        uid: Some(small()),
        inode: number(),
        owner: Some(id()),
        namespace: Some(number()),
    };
    let states = [
        SocketState::Closed,
        SocketState::Listen,
        SocketState::SynSent,
        SocketState::SynReceived,
        SocketState::Established,
        SocketState::FinWait1,
        SocketState::FinWait2,
        SocketState::CloseWait,
        SocketState::Closing,
        SocketState::LastAck,
        SocketState::TimeWait,
    ];
    let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Unix].into_iter().cycle();
    let sample = Sample {
        time: time(0.0),
        uptime: duration(),
        machine: Arc::new(Machine {
            hostname: text(),
            kernel: "6.1.0".to_owned(),
            boot_id: "boot".to_owned(),
            boot_time: time(-9.0),
            cpus: small(),
            sampler_pid: small(),
        }),
        cpu: Some(Cpu {
            total: cpu_times(),
            cores: vec![cpu_times()],
            load: [0.5, 1.5, 2.5],
            running: small(),
            blocked: small(),
            context_switches: number(),
            forks: number(),
        }),
        memory: Some(Memory {
            total: 1 << 30,
            available: 1 << 28,
            free: number(),
            cached: number(),
            shared: number(),
            dirty: number(),
            slab: number(),
            swap_total: number(),
            swap_free: number(),
            swapped_in: Some(number()),
            swapped_out: Some(number()),
            major_faults: Some(number()),
            oom_kills: Some(number()),
        }),
        pressure: pressures(),
        tables: KernelTables {
            files: usage(),
            threads: usage(),
            conntrack: usage(),
        },
        tcp: Some(TcpCounters {
            established: number(),
            opened: number(),
            accepted: number(),
            segments_sent: number(),
            retransmitted: number(),
            resets_sent: number(),
            listen_overflows: Some(number()),
        }),
        processes: vec![process(), process()],
        exits: vec![ProcessExit {
            time: time(-1.0),
            pid: small(),
            ppid: Some(small()),
            name: Some(text()),
            code: Some(3),
            signal: Some(11),
            lifetime: Some(duration()),
            sibling_index: Some(small()),
            is_fork: true,
            process: Some(process()),
        }],
        oom_kills: vec![OomKill {
            time: time(-2.0),
            pid: Some(small()),
            name: Some(text()),
            cgroup: Some(path()),
            rss: Some(number()),
            process: Some(process()),
            is_inferred: true,
        }],
        disks: vec![Disk {
            name: text(),
            reads: number(),
            writes: number(),
            read_bytes: number(),
            write_bytes: number(),
            read_time: duration(),
            write_time: duration(),
            busy_time: duration(),
            in_flight: number(),
            is_stacked: true,
        }],
        filesystems: vec![Filesystem {
            mount_point: text(),
            source: text(),
            kind: "ext4".to_owned(),
            device: number(),
            is_read_only: true,
            usage: Some(FilesystemUsage {
                size: number(),
                used: number(),
                available: number(),
                inodes: Some(number()),
                inodes_free: Some(number()),
            }),
            unresponsive_for: Some(duration()),
            writers: vec![(id(), text(), number())],
            seen_from: Some(id()),
        }],
        deleted_files: Arc::new(vec![DeletedFile {
            process: id(),
            fd: small(),
            path: text(),
            device: number(),
            inode: number(),
            size: number(),
        }]),
        interfaces: vec![Interface {
            name: text(),
            is_up: Some(false),
            is_virtual: true,
            rx_bytes: number(),
            tx_bytes: number(),
            rx_packets: number(),
            tx_packets: number(),
            errors: number(),
            drops: number(),
        }],
        sockets: Arc::new(states.into_iter().zip(protocols).map(socket).collect()),
        cgroups: vec![Arc::new(Cgroup {
            path: path(),
            tasks: Some(number()),
            task_limit: Some(number()),
            cpu_time: Some(duration()),
            cpu_limit: Some(0.25),
            throttling: Some(Throttling {
                periods: number(),
                throttled_periods: number(),
                throttled_time: duration(),
            }),
            memory: Some(number()),
            working_set: Some(number()),
            memory_limit: Some(number()),
            oom_kills: Some(number()),
            read_bytes: Some(number()),
            write_bytes: Some(number()),
            pressure: pressures(),
        })],
        units: Arc::new(vec![Unit {
            name: text(),
            cgroup: Some(path()),
            description: Some(text()),
            active_state: Some("failed".to_owned()),
            sub_state: Some("dead".to_owned()),
            result: Some("oom-kill".to_owned()),
            restarts: Some(small()),
            changed_at: Some(duration()),
        }]),
        notices: vec![text()],
    };
    let finding = Finding {
        rule: "disk-full".to_owned(),
        subject: text(),
        severity: Severity::Error,
        summary: text(),
        evidence: vec![text()],
        advice: Some(text()),
        culprit: Some(Culprit {
            pid: Some(small()),
            name: text(),
            process: Some(process()),
        }),
        cgroup: Some(path()),
        unit: Some(text()),
        since: time(-4.0),
        began_earlier: true,
        ended: Some(time(-3.0)),
    };
    HostState {
        sample: Arc::new(sample),
        previous: None,
        findings: vec![Arc::new(finding)],
    }
}

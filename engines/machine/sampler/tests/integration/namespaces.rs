//! Mounts and listeners in namespaces of the tests' own. These need root.

use std::{
    env,
    fs::{self, File},
    io::{Read, Write},
    net::TcpListener,
    os::unix::process::CommandExt,
    process::{Command, Stdio},
    sync::mpsc,
    time::{Duration, Instant},
};

use qd_host_model::{Filesystem, Sample};
use qd_host_sampler::Sampler;
use qd_test_support::{skip, test_name};

use crate::{
    fixture::{has_notice, sample_until},
    live::Shell,
};

/// Set in a copy of the test binary that plays a part in a test.
const ROLE: &str = "QD_SAMPLER_TEST_ROLE";

fn can_unshare() -> bool {
    let status = Command::new("unshare")
        .args(["-mnpf", "true"])
        .stderr(Stdio::null())
        .status();
    let is_able = status.is_ok_and(|status| status.success());
    if !is_able {
        skip("creating namespaces needs root");
    }
    is_able
}

/// Returns a command that runs the current test again with [`ROLE`] set.
fn rerun(wrapper: &[&str], role: &str) -> Command {
    let mut command = Command::new("env");
    command
        .args(wrapper)
        .arg(env::current_exe().unwrap())
        .args(["--exact", &test_name(), "--nocapture"])
        .env(ROLE, role);
    command
}

fn assert_passes(command: &mut Command) {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && text.contains(" 1 passed"), "{text}");
}

fn filesystem<'a>(sample: &'a Sample, source: &str) -> Option<&'a Filesystem> {
    sample.filesystems.iter().find(|filesystem| filesystem.source == source)
}

#[test]
fn a_full_file_system_in_another_namespace_is_listed_with_its_writer() {
    if !can_unshare() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let point = directory.path().to_str().unwrap();
    let mut sampler = Sampler::default();
    let mut shell = Shell::start(&["unshare", "-m"]);
    let source = format!("full-{}", shell.pid());
    let id = shell.wait_until(&mut sampler, |process| process.info.name == "sh").id;
    shell.run(&format!(
        "mount -t tmpfs -o size=1m,nr_inodes=50 {source} {point} && exec 5>{point}/big && cat /dev/zero >&5"
    ));

    let is_full = |filesystem: &&Filesystem| {
        filesystem
            .writers
            .first()
            .is_some_and(|writer| (writer.0, writer.2) == (id, 1 << 20))
    };
    let found = sample_until(&mut sampler, |sample| {
        filesystem(sample, &source)
            .filter(is_full)
            .filter(|found| found.usage.is_some_and(|usage| usage.available == 0))
            .cloned()
    });
    assert_eq!((found.mount_point.as_str(), found.seen_from), (point, Some(id)));
    assert_eq!(found.writers[0].1, format!("{point}/big"));
    let usage = found.usage.unwrap();
    assert_eq!(
        (usage.size, usage.used, usage.inodes, usage.inodes_free),
        (1 << 20, 1 << 20, Some(50), Some(48))
    );

    shell.run(&format!("rm {point}/big"));
    let is_held = |sample: &Sample| {
        sample
            .deleted_files
            .iter()
            .any(|file| (file.process, file.device) == (id, found.device))
    };
    sample_until(&mut sampler, |sample| is_held(sample).then_some(()));
    drop(shell);
    sample_until(&mut sampler, |sample| {
        filesystem(sample, &source).is_none().then_some(())
    });
}

#[test]
fn a_listener_in_another_network_namespace_is_listed() {
    if env::var_os(ROLE).is_some() {
        let _listener = TcpListener::bind("0.0.0.0:8123").unwrap();
        std::io::stdin().read_to_end(&mut Vec::new()).unwrap();
        return;
    }
    if !can_unshare() {
        return;
    }
    let mut server = rerun(&["unshare", "-n"], "server")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let socket = sample_until(&mut Sampler::default(), |sample| {
        sample
            .sockets
            .iter()
            .find(|socket| socket.owner.is_some_and(|id| id.pid == server.id()) && socket.local.is_some())
            .cloned()
    });
    let namespace = fs::read_link(format!("/proc/{}/ns/net", server.id())).unwrap();
    assert!(server.wait().unwrap().success());
    assert_eq!(socket.local, "0.0.0.0:8123".parse().ok());
    assert_eq!(
        Some(format!("net:[{}]", socket.namespace.unwrap()).as_str()),
        namespace.to_str()
    );
}

#[test]
fn a_procfs_of_another_pid_namespace_gives_the_right_cpu_times() {
    if env::var_os(ROLE).is_none() {
        if can_unshare() {
            assert_passes(&mut rerun(&["unshare", "-pf"], "inside"));
        }
        return;
    }
    let pid: u32 = fs::read_link("/proc/self").unwrap().to_str().unwrap().parse().unwrap();
    let mut sampler = Sampler::default();
    let first = sampler.sample();
    assert_eq!((first.machine.sampler_pid, std::process::id()), (pid, 1));
    let before = first.process_by_pid(pid).unwrap().cpu_time;
    sample_until(&mut sampler, |sample| {
        (sample.process_by_pid(pid)?.cpu_time > before).then_some(())
    });
}

#[test]
fn without_root_the_hidden_values_are_unknown_and_explained() {
    if env::var_os(ROLE).is_none() {
        if !can_unshare() {
            return;
        }
        // The test binary may lie in a directory that only root can enter.
        let binary = File::open(env::current_exe().unwrap()).unwrap();
        let mut command = Command::new("/proc/self/fd/0");
        command
            .args(["--exact", &test_name()])
            .env(ROLE, "user")
            .stdin(binary)
            .current_dir("/")
            .uid(65_534)
            .gid(65_534);
        return assert_passes(&mut command);
    }
    let parent = std::os::unix::process::parent_id();
    let sample = sample_until(&mut Sampler::default(), |sample| {
        sample
            .process_by_pid(parent)?
            .info
            .command
            .as_ref()
            .map(|_| sample.clone())
    });
    let root_process = sample.process_by_pid(parent).unwrap();
    assert_eq!((root_process.info.uid, root_process.io), (Some(0), None));
    assert!(root_process.rss > 0 && sample.process_by_pid(std::process::id()).unwrap().io.is_some());
    assert!(has_notice(&sample, "run qd with sudo"), "{:?}", sample.notices);
}

/// Serves a FUSE mount: completes the handshake, then accepts requests and never answers them.
fn accept_requests(mut device: File, accepted: &mpsc::Sender<()>) {
    const FUSE_STATFS: u32 = 17;
    const FUSE_INIT: u32 = 26;
    let mut request = vec![0; 1 << 20];
    while device.read(&mut request).is_ok() {
        match u32::from_ne_bytes(request[4..8].try_into().unwrap()) {
            FUSE_INIT => {
                let mut reply = [0; 80];
                reply[..4].copy_from_slice(&80_u32.to_ne_bytes());
                reply[8..16].copy_from_slice(&request[8..16]);
                reply[16..24].copy_from_slice([7_u32.to_ne_bytes(), 31_u32.to_ne_bytes()].as_flattened());
                device.write_all(&reply).unwrap();
            }
            FUSE_STATFS => drop(accepted.send(())),
            _ => {}
        }
    }
}

fn mount(arguments: &[&str], stdin: impl Into<Stdio>) {
    assert!(
        Command::new("mount")
            .args(["-i", "--no-canonicalize"])
            .args(arguments)
            .stdin(stdin)
            .status()
            .unwrap()
            .success()
    );
}

#[test]
fn a_hung_mount_blocks_neither_samples_nor_other_mounts_nor_exit() {
    match env::var(ROLE).as_deref() {
        Err(_) if !can_unshare() => {}
        Err(_) if File::open("/dev/fuse").is_err() => skip("/dev/fuse is unavailable"),
        // The pid namespace ends every process that is left, and hides the machine's own mounts in other namespaces.
        Err(_) => assert_passes(&mut rerun(&["unshare", "-mpf", "--mount-proc"], "daemon")),
        Ok("daemon") => {
            mount(&["-t", "tmpfs", "-o", "size=4m", "healthy", "/mnt"], Stdio::null());
            fs::create_dir("/mnt/hung").unwrap();
            let device = File::options().read(true).write(true).open("/dev/fuse").unwrap();
            mount(
                &[
                    "-t",
                    "fuse",
                    "-o",
                    "fd=0,rootmode=40000,user_id=0,group_id=0",
                    "hung",
                    "/mnt/hung",
                ],
                device.try_clone().unwrap(),
            );
            let (sender, accepted) = mpsc::channel();
            std::thread::spawn(move || accept_requests(device, &sender));

            let mut child = rerun(&[], "sampler").spawn().unwrap();
            let deadline = Instant::now() + Duration::from_secs(200);
            while child.try_wait().unwrap().is_none() {
                assert!(Instant::now() < deadline, "the sampling process does not exit");
                std::thread::sleep(Duration::from_millis(50));
            }
            assert!(child.wait().unwrap().success());
            assert!(accepted.try_recv().is_ok(), "the daemon received no request");
        }
        Ok(_) => {
            let mut sampler = Sampler::default();
            let hung = sample_until(&mut sampler, |sample| {
                filesystem(sample, "hung")
                    .filter(|fs| fs.unresponsive_for.is_some())
                    .cloned()
            });
            assert_eq!(hung.usage, None);
            fs::write("/mnt/data", vec![1; 1 << 20]).unwrap();
            sample_until(&mut sampler, |sample| {
                (filesystem(sample, "healthy")?.usage?.used >= 1 << 20).then_some(())
            });
            for _ in 0..100 {
                assert!(filesystem(&sampler.sample(), "hung").unwrap().unresponsive_for >= hung.unresponsive_for);
            }
            let processes = sampler.sample().processes;
            assert_eq!(
                processes.iter().filter(|process| process.info.name == "stat").count(),
                1
            );
            assert!(fs::read_dir("/proc/self/task").unwrap().count() < 40);
        }
    }
}

/// Repeats a command on a tmpfs until the sampler reports a trend, with the shell as the writer of `name`.
fn assert_writer_is_found(command: &str, name: &str) {
    if !can_unshare() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let point = directory.path().to_str().unwrap();
    let mut shell = Shell::start(&["unshare", "-m"]);
    shell.run(&format!(
        "mount -t tmpfs -o size=64m,nr_inodes=4000 none {point} && cd {point} || exit"
    ));
    shell.run("exec 5>large 6>log; head -c 32m /dev/zero >&5");
    let mut sampler = Sampler::default();
    let deadline = Instant::now() + Duration::from_secs(90);
    loop {
        shell.run(command);
        sampler.sample();
        let details = sampler.details();
        let files = details
            .space_trends
            .keys()
            .filter_map(|device| details.growing_files.get(device));
        if let Some(file) = files
            .chain(details.growing_directories.values())
            .find(|file| file.path == format!("{point}/{name}"))
        {
            assert_eq!(file.writers[0].pid, shell.pid());
            break;
        }
        assert!(Instant::now() < deadline, "{:?}", details.space_trends);
        std::thread::sleep(Duration::from_millis(40));
    }
}

#[test]
fn the_open_file_that_grows_is_named_rather_than_the_largest() {
    assert_writer_is_found("printf %8192s >&6", "log");
}

#[test]
fn a_writer_that_closes_its_file_at_once_is_found() {
    assert_writer_is_found("printf %8192s >>brief", "brief");
}

#[test]
fn the_directory_that_gains_files_is_found() {
    assert_writer_is_found("n=$((n+1)); : >empty$n", "");
}

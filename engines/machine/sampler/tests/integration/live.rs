//! The real /proc, with processes and sockets of the tests' own.

use std::{
    fs,
    io::Write,
    net::{TcpListener, TcpStream, UdpSocket},
    os::unix::net::UnixListener,
    process::{Child, Command, Stdio},
    sync::Arc,
    time::Duration,
};

use qd_host_model::{Process, Protocol, SocketState};
use qd_host_sampler::Sampler;

use crate::fixture::sample_until;

/// A shell that runs the lines that it is sent. It is killed when dropped.
pub(crate) struct Shell(Child);

impl Shell {
    pub(crate) fn start(wrapper: &[&str]) -> Self {
        let mut command = Command::new("env");
        command.args(wrapper).arg("sh").current_dir("/");
        Self(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        )
    }

    pub(crate) fn run(&mut self, line: &str) {
        writeln!(self.0.stdin.as_ref().unwrap(), "{line}").unwrap();
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }

    #[track_caller]
    pub(crate) fn wait_until(&self, sampler: &mut Sampler, condition: impl Fn(&Process) -> bool) -> Arc<Process> {
        sample_until(sampler, |sample| {
            sample
                .process_by_pid(self.pid())
                .filter(|process| condition(process))
                .cloned()
        })
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_process_is_followed_through_work_exec_and_exit() {
    let mut shell = Shell::start(&[]);
    let mut sampler = Sampler::default();
    shell.run("exec 7</dev/null 8</dev/null; i=0; while [ $i -lt 50000 ]; do i=$((i+1)); done");
    let worked = shell.wait_until(&mut sampler, |p| {
        p.info.name == "sh" && p.state == 'S' && p.cpu_time > Duration::from_millis(10)
    });
    assert_eq!((worked.ppid, worked.threads), (std::process::id(), 1));

    shell.run("ulimit -n 77; exec sleep 600");
    let slept = shell.wait_until(&mut sampler, |p| {
        p.state == 'S' && p.info.command == Some(vec!["sleep".into(), "600".into()])
    });
    assert_eq!(
        (slept.id, slept.info.name.as_str(), slept.info.fd_limit),
        (worked.id, "sleep", Some(77))
    );
    let fds = || fs::read_dir(format!("/proc/{}/fd", shell.pid())).unwrap().count() as u32;
    shell.wait_until(&mut sampler, |process| process.fds == Some(fds()));

    shell.0.kill().unwrap();
    shell.wait_until(&mut sampler, |process| process.state == 'Z');
    drop(shell);
    assert_eq!(sampler.sample().process(slept.id), None);
}

#[test]
fn a_new_process_is_in_the_next_sample_and_a_thread_is_not() {
    let mut sampler = Sampler::default();
    for _ in 0..10 {
        let shell = Shell::start(&[]);
        let (sample, tid) = std::thread::scope(|scope| {
            scope
                .spawn(|| (sampler.sample(), rustix::thread::gettid()))
                .join()
                .unwrap()
        });
        assert!(sample.process_by_pid(shell.pid()).is_some());
        assert_eq!(sample.process_by_pid(tid.as_raw_pid().cast_unsigned()), None);
    }
}

#[test]
fn sockets_have_their_queues_and_owners() {
    let mut sampler = Sampler::default();
    sampler.sample();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    rustix::net::listen(&listener, 9).unwrap();
    let address = listener.local_addr().ok();
    let mut client = TcpStream::connect(address.unwrap()).unwrap();
    let _accepted = listener.accept().unwrap();
    client.write_all(b"unread").unwrap();
    let _waiting = TcpStream::connect(address.unwrap()).unwrap();
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("api.sock");
    let _unix = UnixListener::bind(&path).unwrap();

    sample_until(&mut sampler, |sample| {
        let own = || {
            sample
                .sockets
                .iter()
                .filter(|socket| socket.owner.is_some_and(|id| id.pid == std::process::id()))
        };
        own().find(|s| {
            (s.local, s.state, s.receive_queue, s.send_queue, s.drops) == (address, SocketState::Listen, 1, 9, Some(0))
        })?;
        own().find(|s| {
            (s.local, s.peer, s.receive_queue) == (address, client.local_addr().ok(), 6) && s.retransmits.is_some()
        })?;
        own().find(|s| (s.protocol, s.local) == (Protocol::Udp, udp.local_addr().ok()))?;
        own().find(|s| s.path.as_deref() == path.to_str()).map(drop)
    });
}

#[test]
fn a_file_is_found_when_it_is_deleted_while_its_holder_sleeps() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("old log");
    fs::write(&path, vec![1; 1 << 20]).unwrap();
    let mut shell = Shell::start(&[]);
    shell.run(&format!("exec sleep 600 5>>'{}' 6>&5", path.display()));
    let mut sampler = Sampler::default();
    let id = shell
        .wait_until(&mut sampler, |process| {
            process.info.name == "sleep" && process.state == 'S'
        })
        .id;
    let held = |sample: &qd_host_model::Sample| {
        sample
            .deleted_files
            .iter()
            .filter(|file| file.process == id)
            .cloned()
            .collect::<Vec<_>>()
    };
    assert!((0..5).all(|_| held(&sampler.sample()).is_empty()));

    fs::remove_file(&path).unwrap();
    let files = sample_until(&mut sampler, |sample| {
        Some(held(sample)).filter(|files| !files.is_empty())
    });
    assert_eq!(
        (files.len(), files[0].fd, Some(files[0].path.as_str())),
        (1, 5, path.to_str())
    );
    assert!(files[0].size >= 1 << 20);
    drop(shell);
    assert_eq!(held(&sampler.sample()), []);
}

#[test]
fn a_replaced_root_gives_its_own_load_and_the_real_processes() {
    if !qd_test_support::is_isolated() {
        return;
    }
    let machine = tempfile::tempdir().unwrap();
    let proc = machine.path().join("proc");
    fs::create_dir_all(proc.join("pressure")).unwrap();
    fs::write(proc.join("loadavg"), "71.00 72.00 73.00 1/100 1\n").unwrap();
    fs::write(proc.join("pressure/io"), "some avg10=41.00 avg60=0.00 total=0\n").unwrap();
    qd_inspect::Root::install(|| qd_inspect::Root::replaced_by(machine.path()));

    let mut sampler = Sampler::default();
    let sample = sampler.sample();
    assert_eq!(sample.cpu.unwrap().load, [71.0, 72.0, 73.0]);
    assert_eq!(sample.pressure.io.unwrap().some.avg10, 41.0);
    assert!(sample.pressure.cpu.is_none());
    let shell = Shell::start(&[]);
    assert!(sampler.sample().process_by_pid(shell.0.id()).is_some());
}

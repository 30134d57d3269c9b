//! Each probe reports what a known workload did.

use qd_core::{Clock, RealClock, SourceId};
use qd_probe::{Histogram, block, exec, open, signal, tcp};
use qd_test_support::skip;
use serde_json::json;

use crate::support::{Workload, can_trace, collect, matching, one};

#[test]
fn exec_reports_arguments_failures_and_exits() {
    if !can_trace() {
        return;
    }
    let mut workload = Workload::start(
        r#"
ready()
subprocess.run(["/bin/sh", "-c", "sleep 0.2; exit 3", "a b", ""])
subprocess.run(["/bin/sh", "-c", "kill -TERM $$"])
subprocess.run(["/bin/true", "x" * 9000])
try: os.execv("/missing/program", ["program", "--flag"])
except OSError: pass
for _ in range(8): threading.Thread(target=time.sleep, args=[60]).start()
os._exit(7)
"#,
    );
    let (events, pid) = (workload.trace(exec::start), workload.child.id());
    let command = "/bin/sh -c 'sleep 0.2; exit 3' 'a b' ''";
    let started = one(
        &events,
        json!({"event": "exec", "command": command, "path": "/bin/sh", "ppid": pid, "result": "ok"}),
    );
    let exit = one(
        &events,
        json!({"event": "exit", "command": command, "pid": started["pid"], "result": "exit 3", "status": 3}),
    );
    assert!(exit["duration"].as_f64().unwrap() >= 0.2);
    one(&events, json!({"event": "exit", "result": "SIGTERM", "status": null}));
    one(&events, json!({"path": "/bin/true", "truncated": true}));
    one(
        &events,
        json!({"path": "/missing/program", "command": "program --flag", "result": "ENOENT", "truncated": null}),
    );
    one(&events, json!({"event": "exit", "pid": pid, "status": 7}));
}

#[test]
fn open_reports_flags_results_and_paths_that_were_not_paged_in() {
    if !can_trace() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let mut workload = Workload::start(&format!(
        r#"
import mmap
os.chdir({:?})
open("name", "wb").write(b"/from/a/mapping\0")
mapping = mmap.mmap(os.open("name", os.O_RDWR), 0)
untouched = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(mapping)))
libc, here = ctypes.CDLL(None), os.open(".", os.O_RDONLY)
ready()
print(os.open("new\x1b\n", os.O_WRONLY | os.O_CREAT, dir_fd=here), here)
libc.open(untouched, 0)
libc.open(ctypes.c_void_p(8), 0)
libc.syscall(437, -100, b"name", struct.pack("QQQ", os.O_RDWR | os.O_APPEND, 0, 0), 24)
"#,
        directory.path()
    ));
    let before = RealClock::new().now();
    let events = workload.trace(open::start);
    let numbers: Vec<u32> = workload.line().split(' ').map(|word| word.parse().unwrap()).collect();
    let created = one(
        &events,
        json!({"path": "new\x1b\n", "fd": numbers[0], "directory_fd": numbers[1], "result": "ok"}),
    );
    assert!(created["flags"].as_str().unwrap().starts_with("WRONLY|CREAT|CLOEXEC"));
    one(
        &events,
        json!({"path": "/from/a/mapping", "result": "ENOENT", "fd": null, "level": "warn"}),
    );
    one(&events, json!({"path": null, "result": "EFAULT"}));
    one(&events, json!({"path": "name", "flags": "RDWR|APPEND"}));

    let record = open::KIND
        .parse(&created.to_string(), &SourceId::new("pane"), before)
        .unwrap();
    assert_eq!(qd_probe::to_json(&record), *created);
    assert!(before.wall <= record.wall() && record.wall() <= RealClock::new().now().wall);
}

#[test]
fn tcp_reports_owners_payload_sizes_and_failures() {
    if !can_trace() {
        return;
    }
    let mut workload = Workload::start(
        r#"
import fcntl
assert ctypes.CDLL(None).unshare(0x40000000) == 0
fcntl.ioctl(socket.socket(), 0x8914, struct.pack("16sH22x", b"lo", 1))
server = socket.create_server(("::", 80), family=socket.AF_INET6, dualstack_ipv6=True)
old = socket.create_connection(("127.0.0.1", 80), source_address=("127.0.0.1", 1000))
old_peer, _ = server.accept()
ready()
for host, port in ("127.0.0.1", 1004), ("::1", 1006):
    if not (child := os.fork()):
        client = socket.create_connection((host, 80), source_address=(host, port))
        client.sendall(b"x" * 1000)
        while client.recv(100): pass
        os._exit(0)
    print(child)
    peer, _ = server.accept()
    peer.recv(1000, socket.MSG_WAITALL)
    peer.sendall(b"y" * 30)
    peer.shutdown(socket.SHUT_WR)
    peer.recv(1)
    os.wait()
socket.socket().connect_ex(("127.0.0.1", 81))
socket.socket().connect_ex(("192.0.2.1", 82))
socket.socket(type=socket.SOCK_DGRAM).connect_ex(("192.0.2.1", 83))
open("/proc/sys/net/ipv4/ip_local_port_range", "w").write("2000 2000")
first, second = socket.socket(), socket.socket()
first.connect(("127.0.0.1", 80))
second.connect_ex(("127.0.0.1", 80))
old.shutdown(socket.SHUT_WR)
old_peer.recv(1)
old_peer.close()
old.recv(1)
"#,
    );
    let mut source = tcp::start(&workload.target()).unwrap_or_else(|error| panic!("{error}"));
    workload.resume();
    let events = collect(source.as_mut(), |source, _| source.target_end().is_some());
    if source.lost() > 0 {
        return skip("an interrupt made the kernel skip a program");
    }
    let server = workload.child.id();
    for (host, port) in [("127.0.0.1", 1004), ("[::1]", 1006)] {
        let client: u32 = workload.line().parse().unwrap();
        let (near, far) = (format!("{host}:{port}"), format!("{host}:80"));
        one(
            &events,
            json!({"event": "connect", "pid": client, "local": near, "remote": far, "result": "ok"}),
        );
        one(
            &events,
            json!({"event": "accept", "pid": server, "local": far, "remote": near}),
        );
        one(
            &events,
            json!({"event": "close", "pid": client, "local": near, "sent": 1000, "received": 30}),
        );
        let close = one(
            &events,
            json!({"event": "close", "pid": server, "remote": near, "sent": 30, "received": 1000}),
        );
        assert!(close["duration"].is_f64());
    }
    one(
        &events,
        json!({"remote": "127.0.0.1:81", "event": "connect", "result": "ECONNREFUSED"}),
    );
    one(
        &events,
        json!({"remote": "192.0.2.1:82", "result": "ENETUNREACH", "local": null}),
    );
    one(&events, json!({"remote": "127.0.0.1:80", "result": "EADDRNOTAVAIL"}));
    one(
        &events,
        json!({"event": "close", "local_port": 1000, "pid": server, "duration": null}),
    );
    assert_eq!(matching(&events, &json!({"event": "connect"})).len(), 6);
}

#[test]
fn signal_reports_senders_results_and_failures() {
    if !can_trace() {
        return;
    }
    let mut workload = Workload::start(
        r#"
signal.signal(signal.SIGUSR1, signal.SIG_IGN)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR2, signal.SIGALRM])
child = subprocess.Popen(["sleep", "60"])
ready()
print(child.pid)
for number in signal.SIGUSR1, signal.SIGUSR2, signal.SIGUSR2: os.kill(os.getpid(), number)
child.terminate()
child.wait()
ctypes.CDLL(None).kill(1 << 30, 1)
signal.setitimer(signal.ITIMER_REAL, 0.01)
signal.sigwait([signal.SIGALRM])
"#,
    );
    let (events, pid) = (workload.trace(signal::start), workload.child.id());
    let child: u32 = workload.line().parse().unwrap();
    one(
        &events,
        json!({"signal": "SIGUSR1", "pid": pid, "target_pid": pid, "result": "ignored"}),
    );
    one(&events, json!({"signal": "SIGUSR2", "result": "ok"}));
    one(&events, json!({"signal": "SIGUSR2", "result": "pending"}));
    one(
        &events,
        json!({"signal": "SIGTERM", "pid": pid, "target_pid": child, "target": "sleep", "result": "ok"}),
    );
    one(&events, json!({"signal": "SIGCHLD", "pid": child, "target_pid": pid}));
    one(
        &events,
        json!({"signal": "SIGHUP", "target_pid": 1 << 30, "result": "ESRCH"}),
    );
    one(
        &events,
        json!({"signal": "SIGALRM", "pid": null, "process": "[kernel]"}),
    );
}

#[test]
fn block_counts_the_direct_reads_of_its_target() {
    if !can_trace() {
        return;
    }
    if !std::path::Path::new("/dev/loop-control").exists() {
        return skip("there are no loop devices");
    }
    let mut workload = Workload::start(
        r#"
import fcntl, mmap
image = os.memfd_create("image")
os.ftruncate(image, 1 << 20)
while True:
    name = "loop%d" % fcntl.ioctl(os.open("/dev/loop-control", os.O_RDWR), 0x4C82)
    disk = os.open("/dev/" + name, os.O_RDWR | os.O_DIRECT)
    # LOOP_CONFIGURE with LO_FLAGS_AUTOCLEAR
    try: fcntl.ioctl(disk, 0x4C0A, struct.pack("II52xI240x", image, 0, 4)); break
    except OSError as error: assert error.errno == 16, error
page = mmap.mmap(-1, 4096)
ready()
print(name)
for number in range(200): os.preadv(disk, [page], number * 4096)
"#,
    );
    let mut source = block::start(&workload.target()).unwrap_or_else(|error| panic!("{error}"));
    workload.resume();
    let events = collect(source.as_mut(), |source, _| source.target_end().is_some());
    let reads = matching(
        &events,
        &json!({"disk": workload.line(), "operation": "read", "errors": 0}),
    );
    let total = |field: &str| reads.iter().map(|event| event[field].as_u64().unwrap()).sum::<u64>();
    assert!(
        (200u64.saturating_sub(source.lost())..=200).contains(&total("count")),
        "{events:?}"
    );
    assert_eq!(total("bytes"), total("count") * 4096);
    let mut histogram = Histogram::default();
    for event in &reads {
        assert!(event["mean"].as_f64() <= event["max"].as_f64());
        histogram.add(
            &block::KIND
                .parse(&event.to_string(), &SourceId::new("pane"), RealClock::new().now())
                .unwrap(),
        );
    }
    assert_eq!(histogram.count(), total("count"));
}

#[test]
fn events_and_losses_add_up_when_the_ring_overflows() {
    if !can_trace() {
        return;
    }
    let mut workload = Workload::start(
        "libc = ctypes.CDLL(None)\nready()\nfor _ in range(20000): libc.open(b'/x' * 500, 0)\nprint('done')\nready()",
    );
    let mut source = open::start(&workload.target()).unwrap();
    workload.resume();
    assert_eq!(workload.line(), "done");
    let events = collect(source.as_mut(), |_, _| true);
    assert!(source.lost() > 0);
    assert_eq!(events.len() as u64 + source.lost(), 20_000);
}

#[test]
fn a_probe_over_its_budget_pauses_and_resumes() {
    if !can_trace() {
        return;
    }
    let mut workload = Workload::start(
        r#"
libc = ctypes.CDLL(None)
ready()
for n in range(1 << 60):
    libc.open(b"/missing/%d" % n, 0)
    n % 20 or time.sleep(0.002)
"#,
    );
    let mut source = open::start(&workload.target()).unwrap();
    workload.resume();
    let mut polls = 0;
    collect(source.as_mut(), |source, events| {
        // A pause under so small a budget is long, so it is ended early.
        polls += 1;
        source.set_budget(if polls % 10 == 0 { "off" } else { "0.01" }.parse().unwrap());
        let number = |event: &serde_json::Value| event["path"].as_str()?.strip_prefix("/missing/")?.parse().ok();
        // An event after a gap that losses do not explain.
        let last: Option<u64> = events.last().and_then(number);
        last.is_some_and(|last| last >= events.len() as u64 + source.lost())
    });
    let total = source.overhead().unwrap().total;
    assert!(
        total.is_sampled() && total.coverage > 0.0 && total.cost > 0.0,
        "{total:?}"
    );
}

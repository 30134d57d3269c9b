//! The options of `TrafficProbe` that `qd probe http` does not use, on a process of the test's own.

use std::{
    io::{BufRead, BufReader, Write},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use qd_probe_loader::{Capability, Target, kernel_btf, require};
use qd_probe_protocols::Protocol;
use qd_test_support::{installed, skip};

use crate::{ObservedOperation, Role, TrafficConfig, TrafficProbe};

/// Both ends of a TLS connection, which carries the next request or response at each line of input. It loads a private
/// copy of libssl, so that the uprobes reach no other process.
const WORKLOAD: &str = r#"
import ctypes, re, shutil, socket, subprocess, sys, tempfile, threading
maps = subprocess.check_output([sys.executable, "-c", "import ssl; print(open('/proc/self/maps').read())"], text=True)
directory = tempfile.TemporaryDirectory()
for path in set(re.findall(r"/\S*/libssl\.so\S*", maps)):
    ctypes.CDLL(shutil.copy(path, directory.name))
import ssl
def wrap(plain, is_server):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, ssl.TLSVersion.TLSv1_2
    context.set_ciphers("aNULL:@SECLEVEL=0")
    return context.wrap_socket(plain, is_server, do_handshake_on_connect=False)
listener = socket.create_server(("127.0.0.1", 0))
sender, receiver = wrap(socket.create_connection(listener.getsockname()), False), wrap(listener.accept()[0], True)
thread = threading.Thread(target=sender.do_handshake)
thread.start()
receiver.do_handshake()
thread.join()
print(listener.getsockname()[1], flush=True)
for number, _ in enumerate(sys.stdin):
    sender.send([b"GET /a?b HTTP/1.1\r\n\r\n", b"HTTP/1.1 204 No Content\r\n\r\n"][number % 2])
    receiver.recv()
    sender, receiver = receiver, sender
"#;

fn wait_for_one(mut read: impl FnMut() -> Vec<ObservedOperation>) -> ObservedOperation {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        match read().as_slice() {
            [] => assert!(Instant::now() < deadline, "timed out"),
            [only] => return only.clone(),
            several => panic!("{several:?}"),
        }
    }
}

#[test]
fn a_server_is_timed_until_its_plaintext_is_requested() {
    let needed = [
        Capability::Bpf,
        Capability::Perfmon,
        Capability::SysAdmin,
        Capability::SysPtrace,
    ];
    if require(&needed).and_then(|()| kernel_btf()).map_err(skip).is_err() || !installed("python3") {
        return;
    }
    let mut command = Command::new("python3");
    command
        .args(["-c", WORKLOAD])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let (mut child, mut port) = (command.spawn().unwrap(), String::new());
    BufReader::new(child.stdout.take().unwrap())
        .read_line(&mut port)
        .unwrap();
    let target = Target {
        pid: Some(child.id()),
        ..Target::default()
    };
    let config = TrafficConfig {
        is_server_only: true,
        ..TrafficConfig::default()
    };
    let mut probe = TrafficProbe::start(&target, config, &[]).unwrap();

    for (protocol, shape) in [(Protocol::Tls, None), (Protocol::Http1, Some("GET /a"))] {
        writeln!(child.stdin.as_ref().unwrap()).unwrap();
        let pending = wait_for_one(|| {
            assert!(probe.poll().unwrap().is_empty());
            probe.pending()
        });
        writeln!(child.stdin.as_ref().unwrap()).unwrap();
        for observed in [pending, wait_for_one(|| probe.poll().unwrap())] {
            assert_eq!(
                (observed.operation.protocol, observed.operation.shape.as_deref()),
                (protocol, shape)
            );
            assert_eq!((observed.pid, observed.role), (child.id(), Role::Server));
            assert_eq!(
                observed.server.unwrap().to_string(),
                format!("127.0.0.1:{}", port.trim())
            );
        }
        assert!(probe.trace_tls(child.id()).unwrap());
    }
    let coverage = probe.coverage();
    assert_eq!(coverage.observed, coverage.elapsed);
    assert!(probe.finish().is_empty());
    assert_eq!(
        probe.coverage().observed,
        probe.coverage().observed,
        "a stopped probe observes nothing"
    );
    assert!(child.wait().unwrap().success());
}

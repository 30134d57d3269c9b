use std::{
    io::Write,
    net::{TcpListener, TcpStream},
    os::unix::net::{UnixListener, UnixStream},
    process::Command,
    sync::Arc,
};

use qd_host_model::{Process, Protocol, Socket};

use super::{sockets::SocketTable, threads::Sampler, *};

fn wait_until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        std::thread::sleep(MIN_PAUSE);
    }
}

#[test]
fn unaccepted_and_unread_connections_are_counted() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("socket");
    let (tcp, unix) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        UnixListener::bind(&path).unwrap(),
    );
    let _clients = [(); 2].map(|()| {
        let mut client = TcpStream::connect(tcp.local_addr().unwrap()).unwrap();
        client.write_all(b"request").unwrap();
        (client, UnixStream::connect(&path).unwrap())
    });
    let _accepted = (tcp.accept().unwrap(), unix.accept().unwrap());
    let listeners = [
        Socket {
            local: tcp.local_addr().ok(),
            ..Socket::default()
        },
        Socket {
            protocol: Protocol::Unix,
            path: Some(path.display().to_string()),
            ..Socket::default()
        },
    ];
    let mut table = SocketTable::default();
    wait_until(|| {
        table = SocketTable::read(std::process::id(), &listeners.each_ref(), &table);
        (table.unaccepted, table.clients.len(), table.stalled.len()) == (2, 2, 1)
    });
}

#[test]
fn a_blocked_process_is_seen_with_the_holder_of_its_lock() {
    if !qd_test_support::is_isolated() || !qd_test_support::installed("flock") {
        return;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().canonicalize().unwrap().display().to_string();
    let mut process = Process::default();
    rustix::fs::flock(&file, rustix::fs::FlockOperation::LockExclusive).unwrap();
    let mut child = Command::new("flock").args([&path, "true"]).spawn().unwrap();
    process.id.pid = child.id();
    let (scene, service) = (
        Scene::default(),
        Service {
            processes: vec![Arc::new(process)],
            ..Service::default()
        },
    );
    let mut sampler = Sampler::new(&scene, &service);
    wait_until(|| {
        sampler.round();
        sampler
            .threads()
            .any(|it| it.serving.contains_key(&Activity::FileLock(path.clone())))
    });
    drop(file);
    child.wait().unwrap();
    assert_eq!(sampler.finish().blockers[&path].pid, std::process::id());
}

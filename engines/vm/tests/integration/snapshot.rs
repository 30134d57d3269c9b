//! Tests saving and restoring snapshots.

use crate::common;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixListener;
use std::path::Path;

use crate::common::{Rig, can};
use qd_vm::model::snapshot::{BackendType, Create, Load, MemBackend, SnapshotType};
use qd_vm::{Machine, Options, State, StopReason};
use vm_memory::{Bytes, GuestAddress};

const TRACKED: &str = r#", "machine-config": {"vcpu_count": 1, "mem_size_mib": 16, "track_dirty_pages": true}"#;

fn create(dir: &Path, name: &str, kind: SnapshotType) -> Create {
    Create {
        snapshot_type: kind,
        snapshot_path: dir.join(format!("{name}.state")).to_str().unwrap().to_owned(),
        mem_file_path: dir.join(format!("{name}.mem")).to_str().unwrap().to_owned(),
    }
}

fn load(c: &Create) -> Load {
    Load {
        snapshot_path: c.snapshot_path.clone(),
        mem_backend: None,
        mem_file_path: Some(c.mem_file_path.clone()),
        enable_diff_snapshots: false,
        track_dirty_pages: true,
        resume_vm: false,
        network_overrides: Vec::new(),
        ..Load::default()
    }
}

fn memory(m: &Machine) -> Vec<u8> {
    let mut all = vec![0; 16 << 20];
    m.memory().read_slice(&mut all, GuestAddress(0)).unwrap();
    all
}

/// Compares memory, except for the generation ID.
fn same(m: &Machine, wanted: &[u8]) {
    let mut all = memory(m);
    all[0xf_0000..0xf_0010].copy_from_slice(&wanted[0xf_0000..0xf_0010]);
    let first = all.iter().zip(wanted).position(|(a, b)| a != b);
    assert_eq!(first, None, "memory differs");
}

/// Returns the guest counter's current value.
fn asked(rig: &mut Rig) -> u64 {
    rig.say("?");
    rig.expect("at ");
    rig.expect("\n").trim().parse().unwrap()
}

fn ends(rig: &mut Rig) {
    rig.say(".");
    assert_eq!(rig.end().0, StopReason::Reset);
}

#[test]
fn a_machine_goes_on_where_it_was_and_where_it_is() {
    if !can() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut rig = Rig::test("counter", TRACKED);
    rig.expect("counting");
    let before = asked(&mut rig);
    let full = create(dir.path(), "full", SnapshotType::Full);
    assert!(rig.machine.snapshot(&full).unwrap_err().to_string().contains("paused"));
    rig.machine.pause().unwrap();
    rig.machine.snapshot(&full).unwrap();
    let then = memory(&rig.machine);
    assert!(std::fs::read(&full.mem_file_path).unwrap() == then);
    // The original resumes, and a diff is written onto a copy of the first snapshot.
    rig.machine.resume().unwrap();
    let middle = asked(&mut rig);
    rig.machine.pause().unwrap();
    let merged = create(dir.path(), "merged", SnapshotType::Diff);
    std::fs::copy(&full.mem_file_path, &merged.mem_file_path).unwrap();
    rig.machine.snapshot(&merged).unwrap();
    let later = memory(&rig.machine);
    assert!(std::fs::read(&merged.mem_file_path).unwrap() == later);
    // A diff alone has few pages.
    rig.machine.resume().unwrap();
    asked(&mut rig);
    rig.machine.pause().unwrap();
    let alone = create(dir.path(), "alone", SnapshotType::Diff);
    rig.machine.snapshot(&alone).unwrap();
    use std::os::unix::fs::MetadataExt;
    let blocks = std::fs::metadata(&alone.mem_file_path).unwrap().blocks() * 512;
    assert!(blocks < 1 << 20, "{blocks}");
    ends_after_resume(rig);

    for (files, content, least) in [(&full, &then, before), (&merged, &later, middle)] {
        let copy = Machine::restore(&load(files), Options::default()).unwrap();
        assert_eq!(copy.state(), State::Paused);
        same(&copy, content);
        drop(copy);
        let mut copy = Rig::with(tempfile::tempdir().unwrap(), |o| Machine::restore(&load(files), o));
        let now = asked(&mut copy);
        assert!(now >= least, "{now} {least}");
        // A copy can be written again.
        copy.machine.pause().unwrap();
        let again = create(dir.path(), "again", SnapshotType::Full);
        copy.machine.snapshot(&again).unwrap();
        copy.machine.resume().unwrap();
        ends(&mut copy);
        let mut third = Rig::with(tempfile::tempdir().unwrap(), |o| Machine::restore(&load(&again), o));
        assert!(asked(&mut third) >= now);
        ends(&mut third);
    }
}

fn ends_after_resume(mut rig: Rig) {
    rig.machine.resume().unwrap();
    ends(&mut rig);
}

#[test]
fn many_copies_run_at_once_and_differ() {
    if !can() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let files = create(dir.path(), "s", SnapshotType::Full);
    let mut rig = Rig::test("counter", TRACKED);
    rig.expect("counting");
    rig.machine.pause().unwrap();
    rig.machine.snapshot(&files).unwrap();
    drop(rig);
    let mut all: Vec<Rig> = (0..20)
        .map(|_| Rig::with(tempfile::tempdir().unwrap(), |o| Machine::restore(&load(&files), o)))
        .collect();
    let mut seen = std::collections::HashSet::new();
    for rig in &mut all {
        asked(rig);
        let id: [u8; 16] = rig.machine.memory().read_obj(GuestAddress(0xf_0000)).unwrap();
        assert!(seen.insert(id), "two copies have one generation");
    }
    for rig in &mut all {
        ends(rig);
    }
}

#[test]
fn devices_go_on_with_their_queues() {
    if !can() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let disk = common::write(dir.path(), "disk", &[9; 4096]);
    let more = format!(
        r#", "drives": [{{"drive_id": "d", "is_root_device": false, "path_on_host": {disk:?}}}], "vsock": {{"guest_cid": 3, "uds_path": {:?}}}{TRACKED}"#,
        dir.path().join("v")
    );
    let mut rig = Rig::boot(qd_vm_guest::demo().unwrap(), "", tempfile::tempdir().unwrap(), &more);
    rig.expect("demo> ");
    rig.say("blk\r");
    rig.expect("demo> ");
    rig.machine.pause().unwrap();
    // Unread input is part of the snapshot.
    rig.say("echo later\r");
    let files = create(dir.path(), "s", SnapshotType::Full);
    rig.machine.snapshot(&files).unwrap();
    drop(rig);
    let mut copy = Rig::with(tempfile::tempdir().unwrap(), |o| Machine::restore(&load(&files), o));
    copy.expect("\nlater\r\n");
    copy.say("blk\r");
    copy.expect("restoring it: ok");
    copy.say("ticks\r");
    copy.expect("ticks of 10 ms");
    drop(copy);
    std::fs::remove_file(&disk).unwrap();
    let why = Machine::restore(&load(&files), Options::default())
        .unwrap_err()
        .to_string();
    assert!(why.contains("drive") && why.contains("disk"), "{why}");
}

#[test]
fn files_that_are_none_are_named() {
    if !can() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let files = create(dir.path(), "s", SnapshotType::Full);
    let mut rig = Rig::test("counter", "");
    rig.expect("counting");
    rig.machine.pause().unwrap();
    let diff = create(dir.path(), "d", SnapshotType::Diff);
    let why = rig.machine.snapshot(&diff).unwrap_err().to_string();
    assert!(why.contains("track_dirty_pages"), "{why}");
    let nowhere = create(Path::new("/none"), "s", SnapshotType::Full);
    assert!(rig.machine.snapshot(&nowhere).is_err());
    rig.machine.snapshot(&files).unwrap();
    drop(rig);
    let says = |l: &Load, what: &str| {
        let why = Machine::restore(l, Options::default()).unwrap_err().to_string();
        assert!(why.contains(what) && !why.contains('\n'), "{what}: {why}");
    };
    let mut l = load(&files);
    l.snapshot_path = "/none".to_owned();
    says(&l, "/none");
    l.snapshot_path = files.mem_file_path.clone();
    says(&l, "not a Quarterdeck snapshot");
    File::options()
        .write(true)
        .open(&files.mem_file_path)
        .unwrap()
        .set_len(4096)
        .unwrap();
    says(&load(&files), "has 4096 bytes");
    let mut state = std::fs::read(&files.snapshot_path).unwrap();
    let middle = state.len() / 2;
    state[middle] ^= 1;
    std::fs::write(&files.snapshot_path, state).unwrap();
    says(&load(&files), "damaged");
}

/// Runs a userfaultfd handler on a thread until the test ends.
fn handler(listener: UnixListener, path: String) {
    use vmm_sys_util::sock_ctrl_msg::ScmSocket;
    let stream = listener.accept().unwrap().0;
    let mut text = vec![0; 4096];
    let (n, uffd) = stream.recv_with_fd(&mut text).unwrap();
    let uffd = uffd.unwrap();
    let regions: Vec<serde_json::Value> = serde_json::from_slice(&text[..n]).unwrap();
    let file = File::open(path).unwrap();
    let get = |r: &serde_json::Value, k: &str| r[k].as_u64().unwrap();
    loop {
        let mut poll = libc::pollfd {
            fd: uffd.as_raw_fd(),
            events: libc::POLLIN,
            revents: 0,
        };
        let mut message = [0u8; 32];
        #[allow(unsafe_code)]
        // SAFETY: the kernel writes one message of 32 bytes at the most, and one pollfd.
        let n = unsafe {
            libc::poll(&raw mut poll, 1, -1);
            libc::read(uffd.as_raw_fd(), message.as_mut_ptr().cast(), message.len())
        };
        if n != 32 || message[0] != 0x12 {
            continue;
        }
        let at = u64::from_le_bytes(message[16..24].try_into().unwrap()) & !4095;
        let region = regions
            .iter()
            .find(|r| (get(r, "base_host_virt_addr")..get(r, "base_host_virt_addr") + get(r, "size")).contains(&at))
            .unwrap();
        let mut page = vec![0u8; 4096];
        file.read_exact_at(
            &mut page,
            at - get(region, "base_host_virt_addr") + get(region, "offset"),
        )
        .unwrap();
        let mut copy = [at, u64::try_from(page.as_ptr().addr()).unwrap(), 4096, 0, 0];
        #[allow(unsafe_code)]
        // SAFETY: the kernel reads the page and writes the last word.
        unsafe {
            libc::ioctl(uffd.as_raw_fd(), 0xc028_aa03, copy.as_mut_ptr());
        }
    }
}

#[test]
fn another_process_fills_memory() {
    if !can() {
        return;
    }
    if File::open("/dev/userfaultfd").is_err() {
        qd_test_support::skip("cannot open /dev/userfaultfd");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let files = create(dir.path(), "s", SnapshotType::Full);
    let mut rig = Rig::test("counter", "");
    rig.expect("counting");
    let before = asked(&mut rig);
    rig.machine.pause().unwrap();
    rig.machine.snapshot(&files).unwrap();
    drop(rig);
    let socket = dir.path().join("uffd");
    let listener = UnixListener::bind(&socket).unwrap();
    let path = files.mem_file_path.clone();
    std::thread::spawn(move || handler(listener, path));
    let l = Load {
        mem_file_path: None,
        mem_backend: Some(MemBackend {
            backend_path: socket.to_str().unwrap().to_owned(),
            backend_type: BackendType::Uffd,
        }),
        ..load(&files)
    };
    let mut copy = Rig::with(tempfile::tempdir().unwrap(), |o| Machine::restore(&l, o));
    assert!(asked(&mut copy) >= before);
    ends(&mut copy);
}

//! Each device with a guest that has no operating system, through KVM, real sockets and a real tap.

use crate::common;
use std::io::{Read, Write};
use std::net::UdpSocket;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Command;

use crate::common::{Rig, can};
use qd_vm::model::VmConfig;
use qd_vm::model::config::{BalloonUpdate, DriveUpdate, NetworkUpdate, RateLimiter, TokenBucket};
use qd_vm::{Machine, Options, StopReason};

/// Runs a test in a new network namespace with a tap, or reports a skip.
fn in_a_network(test: impl FnOnce() + Send + 'static) {
    if !can() {
        return;
    }
    let run = move || {
        // Only this thread, and what it starts, is in the new network.
        #[allow(unsafe_code)]
        // SAFETY: the call takes no pointers.
        if unsafe { libc::unshare(libc::CLONE_NEWNET) } != 0 {
            qd_test_support::skip(format!(
                "cannot create a network namespace: {}",
                std::io::Error::last_os_error()
            ));
            return;
        }
        for args in [
            "tuntap add tap0 mode tap",
            "addr add 10.0.0.1/24 dev tap0",
            "link set tap0 up",
        ] {
            match Command::new("ip").args(args.split(' ')).output() {
                Ok(o) if o.status.success() => {}
                Ok(o) => return qd_test_support::skip(format!("ip {args}: {}", String::from_utf8_lossy(&o.stderr))),
                Err(e) => return qd_test_support::skip(format!("cannot run ip: {e}")),
            }
        }
        test();
    };
    std::thread::Builder::new()
        .name(qd_test_support::test_name())
        .spawn(run)
        .unwrap()
        .join()
        .unwrap();
}

const TAP: &str =
    r#", "network-interfaces": [{"iface_id": "net", "host_dev_name": "tap0", "guest_mac": "02:00:00:00:00:07"}]"#;

#[test]
fn frames_go_through_a_tap() {
    in_a_network(|| {
        let mut rig = Rig::test("net", TAP);
        rig.expect("up\r\n");
        let socket = UdpSocket::bind("10.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(common::LIMIT)).unwrap();
        let mut got = [0; 2000];
        for n in [1, 100, 1472] {
            let sent: Vec<u8> = (0..n).map(|i| (i % 40 + 48) as u8).collect();
            socket.send_to(&sent, "10.0.0.2:7").unwrap();
            let (m, from) = socket.recv_from(&mut got).unwrap();
            assert_eq!((&got[..m], from.to_string()), (&sent[..], "10.0.0.2:7".to_owned()));
        }
        // The tap is taken as long as the machine is there.
        let dir = tempfile::tempdir().unwrap();
        let kernel = common::write(dir.path(), "k", qd_vm_guest::test().unwrap());
        let text = format!(r#"{{"boot-source": {{"kernel_image_path": {kernel:?}}}{TAP}}}"#);
        let why = Machine::build(&VmConfig::read(&text).unwrap(), Options::default()).unwrap_err();
        assert!(why.to_string().contains("tap0 is in use"), "{why}");
        let slow = Some(RateLimiter {
            bandwidth: Some(TokenBucket {
                size: 1000,
                one_time_burst: None,
                refill_time: 1,
            }),
            ops: None,
        });
        let update = |id: &str| NetworkUpdate {
            iface_id: id.to_owned(),
            rx_rate_limiter: slow,
            tx_rate_limiter: slow,
        };
        rig.machine.update_network(&update("net")).unwrap();
        assert!(rig.machine.update_network(&update("other")).is_err());
        socket.send_to(b".", "10.0.0.2:7").unwrap();
        socket.recv_from(&mut got).unwrap();
        assert_eq!(rig.end(), (StopReason::Reset, "4 came back\n".to_owned()));
    });
}

#[test]
fn a_guest_asks_mmds() {
    in_a_network(|| {
        let mmds = r#", "mmds-config": {"network_interfaces": ["net"]}"#;
        let dir = tempfile::tempdir().unwrap();
        let kernel = common::write(dir.path(), "k", qd_vm_guest::test().unwrap());
        let text =
            format!(r#"{{"boot-source": {{"kernel_image_path": {kernel:?}, "boot_args": "t=mmds"}}{TAP}{mmds}}}"#);
        let mut rig = Rig::with(dir, |options| {
            options.mmds.put(serde_json::json!({"a": {"b": "found"}})).unwrap();
            Machine::build(&VmConfig::read(&text).unwrap(), options)
        });
        let (end, said) = rig.end();
        assert!(
            end == StopReason::Reset && said.starts_with("HTTP/1.1 200 OK") && said.ends_with("\n\nfound\n"),
            "{end} {said}"
        );
    });
}

#[test]
fn vsock_carries_data_both_ways() {
    if !can() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("v");
    let listener = UnixListener::bind(dir.path().join("v_99")).unwrap();
    let more = format!(r#", "vsock": {{"guest_cid": 3, "uds_path": {path:?}}}"#);
    let mut rig = Rig::boot(qd_vm_guest::test().unwrap(), "t=vsock", dir, &more);
    let mut s = listener.accept().unwrap().0;
    let mut got = [0; 4];
    s.read_exact(&mut got).unwrap();
    assert_eq!(&got, b"ping");
    s.write_all(b"pong").unwrap();
    rig.expect("pong\r\n");
    assert_eq!(s.read(&mut got).unwrap(), 0, "the guest has ended");
    rig.expect("over\r\n");
    let mut s = UnixStream::connect(&path).unwrap();
    s.write_all(b"CONNECT 52\n").unwrap();
    let mut line = [0; 14];
    s.read_exact(&mut line).unwrap();
    assert_eq!(&line, b"OK 1073741824\n");
    let sent: Vec<u8> = (0..3000u32).map(|i| (i % 251) as u8).collect();
    s.write_all(&sent).unwrap();
    let mut got = vec![0; sent.len()];
    s.read_exact(&mut got).unwrap();
    assert_eq!(got, sent);
    drop(s);
    assert_eq!(rig.end(), (StopReason::Reset, "3000 echoed\ngone\n".to_owned()));
    drop(rig);
    assert!(!path.exists());
}

#[test]
fn a_balloon_takes_memory_away() {
    if !can() {
        return;
    }
    let more = r#", "balloon": {"amount_mib": 1, "deflate_on_oom": false}"#;
    let mut rig = Rig::test("balloon", more);
    assert_eq!(rig.end(), (StopReason::Reset, "256 given, 256 empty\n".to_owned()));
    let s = rig.machine.balloon_statistics().unwrap();
    assert_eq!((s.target_mib, s.actual_mib), (1, 1));
    rig.machine.update_balloon(&BalloonUpdate { amount_mib: 3 }).unwrap();
    assert_eq!(rig.machine.balloon_statistics().unwrap().target_pages, 768);
    assert_eq!(rig.machine.current().balloon.unwrap().amount_mib, 3);
    assert!(Rig::test("hello", "").machine.balloon_statistics().is_err());
}

#[test]
fn a_drive_gets_another_file_and_the_console_one_as_well() {
    if !can() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let disk = common::write(dir.path(), "disk", &[3; 8192]);
    let other = common::write(dir.path(), "other", &[4; 1024]);
    let out = dir.path().join("out");
    let more = format!(
        r#", "drives": [{{"drive_id": "d", "is_root_device": false, "path_on_host": {disk:?}}}], "serial": {{"serial_out_path": {out:?}}}"#
    );
    let dir2 = tempfile::tempdir().unwrap();
    let mut rig = Rig::boot(qd_vm_guest::demo().unwrap(), "", dir2, &more);
    rig.expect("demo> ");
    let update = |path: &str| DriveUpdate {
        drive_id: "d".to_owned(),
        path_on_host: Some(path.to_owned()),
        rate_limiter: None,
    };
    assert!(rig.machine.update_drive(&update("/none")).is_err());
    rig.machine.update_drive(&update(other.to_str().unwrap())).unwrap();
    assert_eq!(rig.machine.current().drives[0].path_on_host.as_deref(), other.to_str());
    rig.say("blk\r");
    rig.expect("restoring it: ok");
    rig.say("halt\r");
    let (end, _) = rig.end();
    assert_eq!(end, StopReason::PowerOff);
    let all = rig.machine.console().read(0, 1 << 20).bytes;
    drop(rig);
    assert_eq!(std::fs::read(&out).unwrap(), all, "all that was said is in the file");
}

#[test]
fn whatever_a_driver_does_the_machine_lives_on() {
    in_a_network(|| {
        for seed in 0..12 {
            let dir = tempfile::tempdir().unwrap();
            let disk = common::write(dir.path(), "disk", &[3; 8192]);
            let more = format!(
                r#", "drives": [{{"drive_id": "d", "is_root_device": false, "path_on_host": {disk:?}}}], "vsock": {{"guest_cid": 3, "uds_path": {:?}}},
                "balloon": {{"amount_mib": 1, "deflate_on_oom": true, "stats_polling_interval_s": 1, "free_page_hinting": true, "free_page_reporting": true}},
                "mmds-config": {{"network_interfaces": ["net"]}}, "entropy": {{}}{TAP}"#,
                dir.path().join("v")
            );
            let mut rig = Rig::boot(
                qd_vm_guest::test().unwrap(),
                &format!("t=garbage seed={seed}"),
                dir,
                &more,
            );
            assert_eq!(rig.end(), (StopReason::Reset, "alive\n".to_owned()), "seed {seed}");
        }
    });
}

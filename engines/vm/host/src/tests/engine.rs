//! Tests the engine: supervision, commands, console records and cleanup.

use std::sync::Arc;
use std::time::Duration;

use qd_core::{EngineHandle, Handle, Overflow, RealClock, Severity, SourceId, Supervisor, supervise::Policy};

use crate::tests::api::until;
use crate::{
    Command, Demo, EngineConfig, LifecycleState, Source, VmAction, VmEngine, VmSpec, names, snapshots::SnapshotStore,
};

fn ask(h: &EngineHandle<VmEngine>, c: Command) -> Result<String, String> {
    h.call(c).unwrap().wait().unwrap()
}

fn life(h: &EngineHandle<VmEngine>, id: &str) -> LifecycleState {
    let picture = h.snapshot();
    let m = picture.machines.iter().find(|m| m.instance.id() == id);
    m.map(|m| m.instance.life()).unwrap_or_default()
}

#[test]
fn machines_are_created_controlled_and_removed() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap();
    let supervisor = Supervisor::new(runtime.handle().clone(), Arc::new(RealClock::new()));
    let dir = tempfile::tempdir().unwrap();
    let birth = |id: &str, source, start| VmSpec {
        id: id.to_owned(),
        source,
        start,
        api_sock: None,
        patience: Duration::ZERO,
    };
    let shelf = tempfile::tempdir().unwrap();
    let missing = birth("missing", Source::File("/none/vm.json".to_owned()), true);
    // A stale socket from a killed session.
    let _left = std::os::unix::net::UnixListener::bind(dir.path().join("old.sock"));
    drop(_left);
    let config = EngineConfig {
        births: vec![missing],
        dir: Some(dir.path().to_owned()),
        shelf: SnapshotStore(shelf.path().to_owned()),
        wake: Arc::new(|| ()),
        cwd: shelf.path().to_owned(),
        on_reboot: crate::OnReboot::Restart,
    };
    let h = supervisor
        .start::<VmEngine>(SourceId::new("vms"), config, Policy::default())
        .unwrap();
    let mut records = h.subscribe(1000, Overflow::DropOldest);
    until("it is refused", || {
        matches!(life(&h, "missing"), LifecycleState::Refused(_))
    });
    assert!(life(&h, "missing").reason().unwrap().contains("/none/vm.json"));
    assert_eq!(names::alive(dir.path()), ["missing"], "what was left is gone");
    assert!(ask(&h, Command::Tell("nobody".to_owned(), VmAction::Start)).is_err());
    assert!(ask(&h, Command::Create(Box::new(birth("a b", Source::Api, false)))).is_err());

    let demo = match (Demo::new(), qd_vm::host()) {
        (Ok(demo), Ok(_)) => Arc::new(demo),
        (Err(e), _) => return qd_test_support::skip(e),
        (_, Err(e)) => return qd_test_support::skip(e),
    };
    for (name, demo) in [("demo", Arc::clone(&demo)), ("demo-2", Arc::new(Demo::new().unwrap()))] {
        let made = ask(&h, Command::Create(Box::new(birth("demo", Source::Demo(demo), true))));
        assert_eq!(made.as_deref(), Ok(name));
        assert_eq!(life(&h, name), LifecycleState::Running);
    }
    let tell = |id: &str, verb| ask(&h, Command::Tell(id.to_owned(), verb));
    // Two machines never boot from one writable drive.
    ask(&h, Command::Create(Box::new(birth("twin", Source::Demo(demo), true)))).unwrap();
    assert!(life(&h, "twin").reason().unwrap().contains("is in use"));
    // The replacement has the same name, and its relative paths are those of the engine's directory.
    std::fs::write(shelf.path().join("kernel"), qd_vm_guest::demo().unwrap()).unwrap();
    let limited = r#"{"boot-source": {"kernel_image_path": "kernel"},
        "serial": {"serial_out_path": "out", "rate_limiter": {"size": 11, "refill_time": 100000000}}}"#;
    let limited = Source::Config(Box::new(qd_vm::model::VmConfig::read(limited).unwrap()));
    let replaced = ask(
        &h,
        Command::Replace("twin".to_owned(), Box::new(birth("twin", limited, true))),
    );
    assert_eq!(
        (replaced.as_deref(), life(&h, "twin")),
        (Ok("twin"), LifecycleState::Running)
    );
    let twin = Arc::clone(&h.snapshot().machines.last().unwrap().instance);
    until("output is dropped", || {
        twin.view().metrics["uart"]["rate_limiter_dropped_bytes"].as_u64() > Some(0)
    });
    tell("twin", VmAction::Remove).unwrap();
    assert_eq!(std::fs::read(shelf.path().join("out")).unwrap(), b"Quarterdeck");
    assert!(tell("demo", VmAction::Pause).is_ok() && life(&h, "demo") == LifecycleState::Paused);
    assert!(tell("demo", VmAction::Resume).is_ok() && life(&h, "demo") == LifecycleState::Running);
    let machine = h
        .snapshot()
        .machines
        .iter()
        .find(|m| m.instance.id() == "demo")
        .unwrap()
        .clone();
    // A clone continues from the snapshot's state.
    assert!(tell("demo", VmAction::Snapshot).unwrap().ends_with("demo-s1"));
    assert_eq!(life(&h, "demo"), LifecycleState::Running);
    assert_eq!(h.snapshot().snapshots.len(), 1);
    assert_eq!(ask(&h, Command::Clone("demo-s1".to_owned())).as_deref(), Ok("demo-3"));
    let copy = h
        .snapshot()
        .machines
        .iter()
        .find(|m| m.instance.id() == "demo-3")
        .unwrap()
        .clone();
    assert_eq!(
        copy.instance.life(),
        LifecycleState::Running,
        "{:?}",
        copy.instance.life()
    );
    assert_ne!(
        copy.instance.config().drives,
        machine.instance.config().drives,
        "a clone has its own drive"
    );
    copy.instance.input(b"echo hello\r");
    until("the copy answers", || {
        let out = copy.instance.output().unwrap().console.read(0, 1 << 16).bytes;
        String::from_utf8_lossy(&out).contains("\nhello")
    });
    // No guest is killed for a snapshot that cannot be restored.
    std::fs::remove_file(shelf.path().join("demo-s1/state")).unwrap();
    assert!(tell("demo-3", VmAction::Restart).is_err() && life(&h, "demo-3").is_alive());
    assert!(ask(&h, Command::Restore("demo-s1".to_owned())).is_err() && life(&h, "demo").is_alive());
    assert!(tell("demo-3", VmAction::Remove).is_ok());
    // Another pane has reused the name, so the snapshot is deleted only after it was listed.
    std::fs::write(shelf.path().join("demo-s1/about.json"), r#"{"vm": "demo", "at": 1}"#).unwrap();
    assert!(
        ask(&h, Command::Forget("demo-s1".to_owned()))
            .unwrap_err()
            .contains("replaced")
    );
    assert!(ask(&h, Command::Forget("demo-s1".to_owned())).is_ok() && h.snapshot().snapshots.is_empty());
    machine.instance.input(b"echo \x1b[31mhi\rcrash\r");
    until("it crashes", || life(&h, "demo").as_str() == "crashed");
    let mut told = Vec::new();
    until("its reason is a record", || {
        while let Some(r) = records.try_recv() {
            told.push((r.severity(), r.get("vm").unwrap().to_string(), r.body().to_owned()));
        }
        told.iter()
            .any(|(s, vm, b)| *s == Severity::Error && vm == "demo" && b.contains("triple fault"))
    });
    assert!(
        told.iter().any(|(_, _, b)| b.contains("Quarterdeck demo guest")),
        "{told:?}"
    );
    assert!(tell("demo", VmAction::Restart).is_ok() && life(&h, "demo") == LifecycleState::Running);
    assert_eq!(machine.instance.output().unwrap().life, 2);
    until("a reset is no boot loop", || {
        machine.instance.view().uptime > Some(Duration::from_secs(1))
    });
    machine.instance.input(b"reboot\r");
    until("it boots again", || machine.instance.output().unwrap().life == 3);
    until("it prompts", || {
        machine
            .instance
            .output()
            .unwrap()
            .console
            .read(0, 4096)
            .bytes
            .ends_with(b"demo> ")
    });
    machine.instance.input(b"halt\r");
    until("it stays off", || {
        life(&h, "demo") == LifecycleState::Ended(qd_vm::StopReason::PowerOff)
    });
    assert!(tell("demo-2", VmAction::Remove).is_ok());
    assert_eq!(names::alive(dir.path()), ["demo", "missing"]);
    runtime.block_on(h.shutdown(Duration::from_secs(30)));
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "no socket is left");
    assert_eq!(machine.instance.life().as_str(), "ended");
}

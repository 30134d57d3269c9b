//! Guests that misbehave. The tests' runtime has one thread, which any of them could starve.

use crate::Command;

use crate::tests::support::{Fixture, PRINT, SLEEP, job, state, terminated};

#[tokio::test]
async fn busy_guests_do_not_block_a_neighbour_and_can_be_stopped() {
    let fixture = Fixture::new();
    fixture.program("loop", "", "(loop (br 0))");
    fixture.program("flood", "y\n", &format!("(loop {PRINT} (br 0))"));
    let busy = [
        ("loop", ""),
        ("flood", ""),
        ("sleep", ""),
        ("loop", "resources: {limits: {cpu: 1m}}"),
    ];
    let document = |(index, (program, container))| job(&format!("p{index}"), program, container, "");
    let runner = fixture
        .run(&(String::from_iter(busy.into_iter().enumerate().map(document)) + &job("ok", "hello", "", "")))
        .await;
    assert_eq!(runner.output("ok").await, "hello\n");
    for index in 0..busy.len() {
        let name = format!("p{index}");
        let pod = runner.wait(&name, |pod| state(pod).running.is_some()).await;
        runner.command(Command::Stop(pod.uid.clone())).await;
        assert_eq!(runner.handle.snapshot().pod(&pod.uid).unwrap().exit_code(), Some(137));
    }
}

#[tokio::test]
async fn oversized_guests_are_killed() {
    let fixture = Fixture::new();
    fixture.program("grow", "", "(loop (drop (memory.grow (i32.const 1))) (br 0))");
    fixture.write("memory.wat", r#"(module (memory 65536) (func (export "_start")))"#);
    fixture.write(
        "table.wat",
        r#"(module (table 1000000000 funcref) (func (export "_start")))"#,
    );
    fixture.program("fits", "", &format!("(drop (memory.grow (i32.const 15))) {SLEEP}"));
    let limit = "resources: {limits: {memory: 1Mi}}";
    let pods = [("grow", limit), ("memory", ""), ("table", ""), ("fits", limit)];
    let runner = fixture
        .run(&pods.map(|(name, container)| job(name, name, container, "")).concat())
        .await;
    for name in ["grow", "memory", "table"] {
        let state = terminated(&*runner.finished(name).await);
        assert_eq!(
            (state.exit_code, state.reason.as_deref()),
            (137, Some("OOMKilled")),
            "{name}: {state:?}"
        );
    }
    runner
        .wait("fits", |pod| pod.containers[0].memory == Some(1 << 20))
        .await;
}

#[tokio::test]
async fn a_trap_logs_its_backtrace() {
    let fixture = Fixture::new();
    fixture.program("recurse", "", "(call $start)");
    let runner = fixture.run(&job("recurse", "recurse", "", "")).await;
    let log = runner.output("recurse").await;
    assert!(log.contains("call stack exhausted") && log.contains("!start"), "{log}");
    assert_eq!(runner.finished("recurse").await.exit_code(), Some(134));
}

#[tokio::test]
async fn open_files_are_limited() {
    let fixture = Fixture::new();
    let body = "(loop (drop (call $open (i32.const 1))) (local.set $i (i32.add (local.get $i) (i32.const 1)))
        (br_if 0 (i32.lt_u (local.get $i) (i32.const 4097))))";
    fixture.program("files", "file", body);
    let runner = fixture
        .run(&job(
            "files",
            "files",
            "volumeMounts: [{name: v, mountPath: /v}]",
            "volumes: [{name: v}]",
        ))
        .await;
    let state = terminated(&*runner.finished("files").await);
    assert!(
        state
            .message
            .as_ref()
            .is_some_and(|message| message.starts_with("too many open files")),
        "{state:?}"
    );
}

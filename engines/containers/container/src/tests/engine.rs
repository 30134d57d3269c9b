use std::sync::Arc;

use qd_core::{EngineHandle, Handle, Overflow, Policy, RealClock, Receiver, Record, SourceId, Supervisor};
use serde_json::json;

use crate::tests::{TIMEOUT, daemon, mock::MockDaemon, until};
use crate::{Command, ContainerEngine, Operation, Reply, Snapshot};

struct Running {
    _supervisor: Supervisor,
    handle: EngineHandle<ContainerEngine>,
    records: Receiver<Record>,
}

impl Running {
    async fn start(daemon: &MockDaemon) -> Self {
        let supervisor = Supervisor::new(tokio::runtime::Handle::current(), Arc::new(RealClock::new()));
        let handle = supervisor.start(SourceId::new("test"), Some(daemon.endpoint.clone()), Policy::default());
        let handle: EngineHandle<ContainerEngine> = handle.unwrap();
        let running = Self {
            _supervisor: supervisor,
            records: handle.subscribe(64, Overflow::DropNewest),
            handle,
        };
        running.wait("the first list", |snapshot| snapshot.is_loaded).await;
        running
    }

    async fn wait(&self, what: &str, condition: impl Fn(&Snapshot) -> bool) -> Arc<Snapshot> {
        until(what, || {
            Some(self.handle.snapshot()).filter(|snapshot| condition(snapshot))
        })
        .await
    }

    async fn next_record(&mut self) -> String {
        let record = tokio::time::timeout(TIMEOUT, self.records.recv())
            .await
            .unwrap()
            .unwrap();
        format!("{}: {}", record.severity(), record.body())
    }
}

#[tokio::test]
async fn events_update_rows_and_become_records() {
    let (_dir, daemon) = daemon(&["web"]);
    let mut engine = Running::start(&daemon).await;
    let health = json!({"Health": {"Status": "unhealthy", "Log": [{"Output": "refused"}]}});
    let exit = |code: u8, is_oom: bool| json!({"Status": "exited", "ExitCode": code, "OOMKilled": is_oom});
    for (action, fields, record, status) in [
        (
            "health_status: unhealthy",
            health,
            "warn: web is unhealthy: refused",
            "unhealthy",
        ),
        ("die", exit(3, false), "warn: web exited with code 3", "exited 3"),
        (
            "die",
            exit(137, true),
            "error: web exited with code 137: out of memory",
            "exited OOM",
        ),
        (
            "start",
            json!({"Status": "running", "Health": null}),
            "info: web started",
            "running",
        ),
        ("kill", json!({}), "info: web was sent a signal", "running"),
        (
            "die",
            exit(137, false),
            "info: web exited with code 137 on request",
            "exited 137",
        ),
    ] {
        daemon.state().change("web", action, fields);
        assert_eq!(engine.next_record().await, record.replace("web", "container web"));
        engine
            .wait(status, |snapshot| snapshot.rows[0].container.status == status)
            .await;
    }
    daemon.state().change("web", "destroy", json!({}));
    assert_eq!(engine.next_record().await, "info: container web removed");
    engine.wait("no rows", |snapshot| snapshot.rows.is_empty()).await;
}

#[tokio::test]
async fn only_requested_containers_are_sampled() {
    let (_dir, daemon) = daemon(&["hidden", "shown"]);
    let engine = Running::start(&daemon).await;
    let id = engine.handle.snapshot().rows[1].container.id.clone();
    let snapshot = until("a CPU rate", || {
        let _ = engine.handle.call(Command::Sample([id.clone()].into()));
        Some(engine.handle.snapshot()).filter(|snapshot| snapshot.rows[1].usage.cpu == Some(25.0))
    });
    assert_eq!(snapshot.await.rows[0].usage.memory, None);
    let is_other = |request: &String| request.contains("/stats") && !request.contains(&id);
    assert!(!daemon.state().requests.iter().any(is_other));
    engine
        .wait("the request to expire", |snapshot| snapshot.rows[1].usage.cpu.is_none())
        .await;
}

#[tokio::test]
async fn rows_are_stale_until_a_lost_daemon_returns() {
    let (_dir, daemon) = daemon(&["db", "web"]);
    let mut engine = Running::start(&daemon).await;
    daemon.state().set_down(true);
    let snapshot = engine.wait("an error", |snapshot| !snapshot.errors.is_empty()).await;
    assert_eq!(snapshot.rows.iter().filter(|row| row.is_stale).count(), 2);
    assert!(
        engine
            .next_record()
            .await
            .starts_with("warn: container events are not recorded")
    );
    daemon.state().containers.remove(0);
    daemon.state().set_down(false);
    let snapshot = engine
        .wait("the reconnection", |snapshot| snapshot.errors.is_empty())
        .await;
    assert!(snapshot.rows.len() == 1 && !snapshot.rows[0].is_stale);
}

#[tokio::test]
async fn a_daemon_without_events_is_polled() {
    let (_dir, daemon) = daemon(&["web"]);
    daemon.state().rejects_events = true;
    let mut engine = Running::start(&daemon).await;
    daemon
        .state()
        .change("web", "die", json!({"Status": "exited", "ExitCode": 1}));
    assert_eq!(engine.next_record().await, "warn: container web exited with code 1");
    assert!(engine.handle.snapshot().notices[0].contains("events are disabled"));
}

#[tokio::test]
async fn an_operation_continues_after_a_failure() {
    let (_dir, daemon) = daemon(&["db", "web"]);
    daemon.state().find("web").unwrap()["State"]["Status"] = json!("exited");
    let engine = Running::start(&daemon).await;
    let all = Vec::from_iter(
        engine
            .handle
            .snapshot()
            .rows
            .iter()
            .map(|row| Arc::clone(&row.container)),
    );
    let reply = engine
        .handle
        .ask(Command::Perform(
            Operation::Remove {
                force: false,
                volumes: false,
            },
            all,
        ))
        .await;
    assert!(matches!(reply, Ok(Reply::Done(failures)) if failures.len() == 1 && failures[0].0 == "db"));
    engine.wait("one row", |snapshot| snapshot.rows.len() == 1).await;
}

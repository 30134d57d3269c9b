//! Phases, restarts, commands and resumption.

use std::time::Duration;

use crate::{Command, CommandError, LogOptions, RunnerConfig};

use crate::tests::support::{Fixture, TestRunner, job, pod, state, terminated};

const COMPONENT: &str = r#"(component
  (core module $m (func (export "run") (result i32) i32.const 1))
  (core instance $i (instantiate $m))
  (func $run (result (result)) (canon lift (core func $i "run")))
  (instance $cli (export "run" (func $run)))
  (export "wasi:cli/run@0.2.0" (instance $cli)))"#;

#[tokio::test]
async fn exit_codes_decide_the_phase() {
    let fixture = Fixture::new();
    fixture.write("error.wat", COMPONENT);
    fixture.write("ok.wat", &COMPONENT.replace("i32.const 1", "i32.const 0"));
    let cases = [
        ("hello", 0, "Completed"),
        ("fail", 200, "Error"),
        ("ok", 0, "Completed"),
        ("error", 1, "Error"),
    ];
    let runner = fixture
        .run(&cases.map(|(name, ..)| job(name, name, "", "")).concat())
        .await;
    for (name, code, status) in cases {
        let pod = runner.finished(name).await;
        assert_eq!((pod.exit_code(), pod.display_status().as_str()), (Some(code), status));
    }
    assert_eq!(runner.output("fail").await, "failed\n");
}

#[tokio::test]
async fn restarts_back_off_and_keep_two_logs() {
    let fixture = Fixture::new();
    let once = pod(
        "once",
        "restartPolicy: OnFailure, containers: [{name: main, image: hello.wat}]",
    );
    let mut runner = fixture
        .run(&(once + &pod("always", "containers: [{name: main, image: hello.wat}]")))
        .await;
    let mut delays = Vec::new();
    // On a very busy machine a run may last long enough to reset the delay.
    while !delays.ends_with(&[20, 40, 80, 160, 320, 600, 600]) {
        let record = runner.record("reason", "BackOff").await;
        let delay = record
            .body()
            .strip_prefix("Back-off ")
            .and_then(|rest| rest.split_once("ms restarting container main"));
        delays.push(delay.unwrap().0.parse::<u32>().unwrap());
        assert!(delays.len() < 50, "{delays:?}");
    }
    let pod = runner
        .wait("always", |pod| pod.display_status() == "CrashLoopBackOff")
        .await;
    let status = pod.container_statuses().next().unwrap();
    assert!(pod.phase() == "Running" && status.restart_count >= 6 && !status.ready);
    assert_eq!(
        status.last_state.clone().unwrap().terminated.unwrap().reason.unwrap(),
        "Completed"
    );
    runner.command(Command::Stop(pod.uid.clone())).await;
    assert_eq!(
        runner
            .log(
                "always",
                LogOptions {
                    previous: true,
                    ..LogOptions::default()
                }
            )
            .await,
        "hello\n"
    );
    assert!(!pod.containers[0].log.as_ref().unwrap().with_file_name("3.log").exists());
    assert_eq!(
        runner
            .finished("once")
            .await
            .container_statuses()
            .next()
            .unwrap()
            .restart_count,
        0
    );
}

#[tokio::test]
async fn a_failed_init_container_blocks_the_others() {
    let fixture = Fixture::new();
    let spec = "initContainers: [{name: a, image: hello.wat}, {name: b, image: fail.wat}], containers: [{name: main, image: hello.wat}]";
    let runner = fixture
        .run(&(pod("never", &format!("restartPolicy: Never, {spec}")) + &pod("always", spec)))
        .await;
    let never = runner.finished("never").await;
    assert_eq!(
        (never.exit_code(), never.display_status().as_str()),
        (Some(200), "Init:Error")
    );
    let always = runner
        .wait("always", |pod| {
            pod.container_statuses().any(|status| status.restart_count > 1)
        })
        .await;
    assert_eq!(
        (
            always.phase(),
            always.container_statuses().next().unwrap().restart_count
        ),
        ("Pending", 0)
    );
    assert_eq!(state(&always).waiting.unwrap().reason.unwrap(), "PodInitializing");
}

#[tokio::test]
async fn failed_starts_have_the_kubelets_reasons() {
    let fixture = Fixture::new();
    fixture.write("elf.wat", "\x7fELF");
    fixture.write("library.wat", "(module)");
    fixture.write(
        "import.wat",
        r#"(module (import "env" "log" (func)) (func (export "_start")))"#,
    );
    let cases = [
        ("elf.wat", "CreateContainerError: elf.wat: not a WebAssembly module"),
        ("library.wat", "CreateContainerError: not a WASI command"),
        ("import.wat", "CreateContainerError: unknown import: `env::log`"),
        ("missing.wasm", "missing.wasm: No such file"),
        ("UPPER", "InvalidImageName: "),
        ("app, imagePullPolicy: Never", "ErrImageNeverPull: "),
        (
            "hello.wat, envFrom: [{secretRef: {name: db}}]",
            "CreateContainerConfigError: secret \"db\" not found",
        ),
    ];
    let document = |(index, (image, _))| {
        pod(
            &format!("p{index}"),
            &format!("containers: [{{name: main, image: {image}}}]"),
        )
    };
    let runner = fixture
        .run(&String::from_iter(cases.into_iter().enumerate().map(document)))
        .await;
    for (index, (_, expected)) in cases.iter().enumerate() {
        let failure = runner.failure(&format!("p{index}")).await;
        assert!(failure.contains(expected), "{failure}");
    }
    assert!(runner.handle.snapshot().pods.iter().all(|pod| pod.phase() == "Pending"));
}

#[tokio::test]
async fn a_node_keeps_pods_that_it_cannot_run_pending() {
    let fixture = Fixture::new();
    let mut config = fixture.config(&["file", "tty"].map(|name| job(name, "hello", "", "")).concat());
    config.pods[0].base_dir = None;
    config.pods[1].pod.spec.as_mut().unwrap().containers[0].tty = Some(true);
    let runner = TestRunner::start(config).await;
    assert!(runner.failure("file").await.contains("is a local file"));
    let pod = runner.wait("tty", |pod| pod.display_status() == "Unsupported").await;
    assert_eq!(
        pod.status.message.as_deref(),
        Some("spec.containers.0.tty: unsupported field `tty`")
    );
    assert_eq!(pod.phase(), "Pending");
    let mut request = runner.requests[0].clone();
    request.pod.metadata.uid = Some("../x".to_owned());
    let reply = runner.handle.ask(Command::Apply(Box::new(request))).await.unwrap();
    assert_eq!(reply, Err(CommandError::InvalidUid("../x".to_owned())));
}

#[tokio::test]
async fn a_deadline_fails_the_pod() {
    let fixture = Fixture::new();
    let runner = fixture.run(&job("slow", "sleep", "", "activeDeadlineSeconds: 1")).await;
    let pod = runner.finished("slow").await;
    assert_eq!(
        (pod.exit_code(), pod.display_status().as_str()),
        (Some(137), "DeadlineExceeded")
    );
}

#[tokio::test]
async fn the_next_runner_resumes_without_repeating_finished_containers() {
    let fixture = Fixture::new();
    let daemon = pod(
        "daemon",
        "initContainers: [{name: init, image: hello.wat}], containers: [{name: main, image: sleep.wat}]",
    );
    let manifests = [
        job("done", "hello", "", ""),
        job("lost", "sleep", "", ""),
        daemon,
        job("gone", "hello", "", ""),
    ];
    let mut config = RunnerConfig {
        backoff: Duration::from_secs(3600),
        ..fixture.config(&manifests.concat())
    };
    let mut first = TestRunner::start(config.clone()).await;
    for _ in 0..5 {
        first.record("reason", "Started").await;
    }
    let (done, gone) = (first.finished("done").await, first.finished("gone").await);
    first.command(Command::Stop(done.uid.clone())).await;
    first.shutdown().await;

    fixture.program("hello", "", "unreachable");
    config.pods.pop();
    let runner = TestRunner::start(config).await;
    assert_eq!(runner.finished("done").await.status, done.status);
    assert_eq!(runner.output("done").await, "hello\n");
    assert_eq!(
        terminated(&*runner.finished("lost").await).reason.unwrap(),
        "ContainerStatusUnknown"
    );
    let daemon = runner.wait("daemon", |pod| state(pod).running.is_some()).await;
    assert_eq!(
        Vec::from_iter(daemon.container_statuses().map(|status| status.restart_count)),
        [0, 1]
    );

    let has_log = |pod: &crate::PodSnapshot| pod.containers[0].log.as_ref().unwrap().exists();
    runner.command(Command::Prune).await;
    assert!(!has_log(&gone) && has_log(&daemon));
    runner.command(Command::Remove(daemon.uid.clone())).await;
    assert!(!has_log(&daemon) && runner.handle.snapshot().pod(&daemon.uid).is_none());
}

//! Only one running pipeline uses a checkpoint.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, time::Duration};

use qd_pipeline_config::{Format, LoadOptions, load_text};
use serde_json::{Value, json};

use crate::{Options, Pipeline, Plan, facade};

const DEADLINE: Duration = Duration::from_secs(30);

fn plan(data_dir: &Path, id: &str, source: &Value) -> Plan {
    let config = json!({"data_dir": data_dir, "sources": {id: source},
        "sinks": {"out": {"type": "blackhole", "inputs": [id]}}});
    let loaded = load_text("c.json", &config.to_string(), Format::Json, &LoadOptions::default()).unwrap();
    Plan::new(&loaded.config, &facade::full_catalog()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_pipeline_with_the_same_checkpoint_is_refused_while_the_first_runs() {
    let directory = tempfile::tempdir().unwrap();
    let (data_dir, journalctl) = (directory.path(), directory.path().join("journalctl"));
    fs::write(
        &journalctl,
        "#!/bin/sh\n[ $1 = --version ] || exec sleep 60\necho systemd 257\n",
    )
    .unwrap();
    fs::set_permissions(&journalctl, fs::Permissions::from_mode(0o700)).unwrap();
    let socket = format!("unix://{}/docker.sock", data_dir.display());
    let _silent_daemon = std::os::unix::net::UnixListener::bind(data_dir.join("docker.sock")).unwrap();
    for mut source in [
        json!({"type": "docker_logs", "docker_host": socket}),
        json!({"type": "journald", "journalctl_path": journalctl}),
    ] {
        let start = async |id, source: &Value| Pipeline::start(plan(data_dir, id, source), Options::default()).await;
        let first = start("in", &source).await.unwrap();
        source["log_namespace"] = json!(false);
        first.reload(plan(data_dir, "in", &source)).await.unwrap();
        let refusal = start("in", &source).await.err().unwrap().to_string();
        assert!(refusal.contains("already in use by another pipeline"), "{refusal}");
        start("other", &source).await.unwrap().stop_within(DEADLINE).await;
        first.stop_within(DEADLINE).await;
        start("in", &source).await.unwrap().stop_within(DEADLINE).await;
    }
}

//! Tests the API over its socket: framing, limits, status codes, and a machine driven only by requests.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::api::{Api, PAYLOAD, Paths};
use crate::{Demo, Instance, LifecycleState, Settings, client};

/// A generous timeout for loaded hosts.
const LIMIT: Duration = Duration::from_secs(120);

struct Rig {
    runtime: tokio::runtime::Runtime,
    dir: tempfile::TempDir,
    instance: Arc<Instance>,
    _api: Api,
}

/// A keep-alive connection.
struct Client(BufReader<UnixStream>);

impl Client {
    fn new(path: &Path) -> Client {
        let stream = UnixStream::connect(path).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        Client(BufReader::new(stream))
    }

    fn raw(&mut self, text: &str) -> (u16, Value) {
        self.0.get_mut().write_all(text.as_bytes()).unwrap();
        self.answer()
    }

    fn answer(&mut self) -> (u16, Value) {
        let (mut status, mut length) = (0, 0);
        loop {
            let mut line = String::new();
            assert!(self.0.read_line(&mut line).unwrap() > 0, "the connection ended");
            let line = line.trim_end().to_ascii_lowercase();
            if let Some(rest) = line.strip_prefix("http/1.1 ") {
                status = rest.split(' ').next().unwrap().parse().unwrap();
            } else if let Some(n) = line.strip_prefix("content-length:") {
                length = n.trim().parse().unwrap();
            } else if line.is_empty() && status == 100 {
                status = 0;
            } else if line.is_empty() {
                break;
            }
        }
        let mut body = vec![0; length];
        self.0.read_exact(&mut body).unwrap();
        (status, serde_json::from_slice(&body).unwrap_or_default())
    }

    fn call(&mut self, method: &str, path: &str, body: &str) -> (u16, Value) {
        self.raw(&format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nAccept: */*\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        ))
    }
}

impl Rig {
    fn new(paths: Paths) -> Rig {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let dir = tempfile::tempdir().unwrap();
        let instance = Instance::new(Settings::new("t", Arc::new(|| ())));
        let api = runtime.block_on(async {
            tokio::spawn(Arc::clone(&instance).monitor(|_| ()));
            Api::listen(&dir.path().join("s"), &instance, paths, PAYLOAD).unwrap()
        });
        Rig {
            runtime,
            dir,
            instance,
            _api: api,
        }
    }

    fn client(&self) -> Client {
        Client::new(&self.dir.path().join("s"))
    }

    fn file(&self, name: &str, bytes: &[u8]) -> String {
        let path = self.dir.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        path.display().to_string()
    }
}

pub(crate) fn until(what: &str, mut cond: impl FnMut() -> bool) {
    let end = Instant::now() + LIMIT;
    while !cond() {
        assert!(Instant::now() < end, "never came: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

#[test]
fn requests_come_in_every_form_of_http() {
    let rig = Rig::new(Paths::Firecracker);
    let mut c = rig.client();
    let (status, info) = c.call("GET", "/", "");
    assert_eq!(
        (status, &info["state"], &info["id"]),
        (200, &json!("Not started"), &json!("t"))
    );
    // On the same connection: a chunked body, then `Expect: 100-continue`.
    let (status, _) = c.raw(
        "PUT /machine-config HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n\
         f\r\n{\"vcpu_count\":2\r\n14\r\n,\"mem_size_mib\":256}\r\n0\r\n\r\n",
    );
    assert_eq!(status, 204);
    let body = r#"{"mem_size_mib": 512}"#;
    let head = format!(
        "PATCH /machine-config HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    assert_eq!(c.raw(&format!("{head}{body}")).0, 204);
    let (_, machine) = c.call("GET", "/machine-config", "");
    assert_eq!(
        (&machine["vcpu_count"], &machine["mem_size_mib"]),
        (&json!(2), &json!(512))
    );
    // Two requests at once are answered in their order.
    let two = "GET /version HTTP/1.1\r\nHost: x\r\n\r\nGET / HTTP/1.1\r\nHost: x\r\n\r\n";
    assert!(c.raw(two).1["firecracker_version"].is_string());
    assert_eq!(c.answer().1["app_name"], "Firecracker");
    for (method, path) in [
        ("POST", "/"),
        ("GET", "/nothing"),
        ("HEAD", "/x/y/z/w"),
        ("GET", "/qd/state"),
    ] {
        let mut c = rig.client();
        if method != "HEAD" {
            let (status, v) = c.call(method, path, "");
            assert_eq!(status, 400, "{method} {path}");
            assert!(
                v["fault_message"].as_str().unwrap().contains("Invalid request method"),
                "{v}"
            );
        }
    }
    let big = format!("{{\"x\": \"{}\"}}", "y".repeat(PAYLOAD));
    let (status, v) = rig.client().call("PUT", "/mmds", &big);
    assert!(
        status == 400 && v["fault_message"].as_str().unwrap().contains("larger than the limit"),
        "{v}"
    );
    // Invalid HTTP closes only its own connection.
    let mut bad = rig.client();
    bad.0.get_mut().write_all(b"\x00\xff nonsense\r\n\r\n").unwrap();
    let _closed = bad.0.read_to_end(&mut Vec::new());
    assert_eq!(c.call("GET", "/version", "").0, 200);
    std::thread::scope(|s| {
        for _ in 0..40 {
            s.spawn(|| {
                let mut c = rig.client();
                for _ in 0..5 {
                    assert_eq!(c.call("GET", "/vm/config", "").0, 200);
                }
            });
        }
    });
}

/// Requests before the start, with the class of their answers. `K` is a kernel's file, `D` a drive's, `T` a directory.
const BEFORE: &[(&str, &str, &str, u16)] = &[
    ("GET", "/version", "", 200),
    ("GET", "/machine-config", "", 200),
    ("GET", "/vm/config", "", 200),
    ("GET", "/balloon", "", 400),
    ("GET", "/", "{}", 400),
    ("PUT", "/boot-source", "", 400),
    ("PUT", "/boot-source", "{", 400),
    ("PUT", "/boot-source", "{}", 400),
    ("PUT", "/boot-source", r#"{"kernel_image_path": "/none"}"#, 400),
    ("PUT", "/boot-source", r#"{"kernel_image_path": "T"}"#, 400),
    ("PUT", "/boot-source", r#"{"kernel_image_path": "K", "more": 1}"#, 400),
    (
        "PUT",
        "/boot-source",
        r#"{"kernel_image_path": "K", "initrd_path": "/none"}"#,
        400,
    ),
    (
        "PUT",
        "/boot-source",
        r#"{"kernel_image_path": "K", "boot_args": "a"}"#,
        204,
    ),
    (
        "PUT",
        "/machine-config",
        r#"{"vcpu_count": 0, "mem_size_mib": 16}"#,
        400,
    ),
    (
        "PUT",
        "/machine-config",
        r#"{"vcpu_count": 33, "mem_size_mib": 16}"#,
        400,
    ),
    ("PUT", "/machine-config", r#"{"vcpu_count": 1, "mem_size_mib": 0}"#, 400),
    ("PUT", "/machine-config", r#"{"vcpu_count": 1}"#, 400),
    (
        "PUT",
        "/machine-config",
        r#"{"vcpu_count": 1, "mem_size_mib": 16}"#,
        204,
    ),
    ("PATCH", "/machine-config", "{}", 400),
    (
        "PUT",
        "/drives/a",
        r#"{"drive_id": "b", "path_on_host": "D", "is_root_device": false}"#,
        400,
    ),
    (
        "PUT",
        "/drives/a",
        r#"{"drive_id": "a", "path_on_host": "/none", "is_root_device": false}"#,
        400,
    ),
    ("PUT", "/drives/a", r#"{"drive_id": "a", "path_on_host": "D"}"#, 400),
    (
        "PUT",
        "/drives/a-b",
        r#"{"drive_id": "a-b", "path_on_host": "D", "is_root_device": false}"#,
        400,
    ),
    (
        "PUT",
        "/drives/a",
        r#"{"drive_id": "a", "path_on_host": "D", "is_root_device": false}"#,
        204,
    ),
    ("PATCH", "/drives/a", r#"{"drive_id": "a", "path_on_host": "D"}"#, 400),
    ("PUT", "/network-interfaces/e", r#"{"iface_id": "e"}"#, 400),
    ("PUT", "/vsock", r#"{"guest_cid": 2, "uds_path": "v"}"#, 400),
    ("PUT", "/balloon", r#"{"amount_mib": 17, "deflate_on_oom": false}"#, 400),
    ("PUT", "/entropy", r#"{"rate_limiter": {"ops": {"size": 1}}}"#, 400),
    ("PUT", "/entropy", "{}", 204),
    ("PUT", "/logger", r#"{"log_path": "/none/log"}"#, 400),
    (
        "PUT",
        "/logger",
        r#"{"log_path": "T/log", "level": "Info", "show_level": true}"#,
        204,
    ),
    ("PUT", "/metrics", r#"{"metrics_path": "/none/m"}"#, 400),
    ("PUT", "/metrics", r#"{"metrics_path": "T/metrics"}"#, 204),
    ("PUT", "/metrics", r#"{"metrics_path": "T/metrics"}"#, 400),
    ("PUT", "/serial", r#"{"serial_out_path": "T/serial"}"#, 204),
    ("PUT", "/pmem/p", "{}", 400),
    ("PUT", "/hotplug/memory", "{}", 400),
    ("PATCH", "/vm", r#"{"state": "Paused"}"#, 400),
    (
        "PUT",
        "/snapshot/create",
        r#"{"snapshot_path": "s", "mem_file_path": "m"}"#,
        400,
    ),
    ("PUT", "/actions", r#"{"action_type": "FlushMetrics"}"#, 400),
    ("PUT", "/actions", r#"{"action_type": "Dance"}"#, 400),
];

#[test]
fn every_request_has_its_class_of_answer_and_a_machine_lives_by_them() {
    let rig = Rig::new(Paths::Ours);
    let dir = rig.dir.path().display().to_string();
    let kernel = rig.file("kernel", qd_vm_guest::demo().unwrap_or(b"none"));
    let disk = rig.file("disk", &[7; 4096]);
    let mut c = rig.client();
    let fill = |body: &str| {
        let body = body.replace("\"K\"", &format!("{kernel:?}"));
        body.replace("\"D\"", &format!("{disk:?}"))
            .replace("\"T\"", &format!("{dir:?}"))
            .replace("\"T/", &format!("\"{dir}/"))
    };
    assert_eq!(
        c.call("PUT", "/actions", r#"{"action_type": "InstanceStart"}"#).0,
        400,
        "nothing to start"
    );
    for (method, path, body, wanted) in BEFORE {
        let (status, v) = c.call(method, path, &fill(body));
        assert_eq!(status, *wanted, "{method} {path} {body}: {v}");
        let told = v["fault_message"].as_str().is_some_and(|f| !f.contains('\n'));
        assert!(*wanted != 400 || told, "{method} {path} {body}: {v}");
    }
    let text = std::fs::read_to_string(rig.dir.path().join("log")).unwrap();
    assert!(
        text.lines().all(|l| l.contains("[t:api")) && text.contains("/metrics failed"),
        "{text}"
    );
    if let Err(e) = qd_vm::host() {
        let (status, v) = c.call("PUT", "/actions", r#"{"action_type": "InstanceStart"}"#);
        assert!(
            status == 400 && v["fault_message"].as_str().unwrap().contains("/dev/kvm"),
            "{v}"
        );
        qd_test_support::skip(e);
        return;
    }
    if qd_vm_guest::demo().is_none() {
        qd_test_support::skip("the C compiler could not build the guests");
        return;
    }
    assert_eq!(c.call("PUT", "/actions", r#"{"action_type": "InstanceStart"}"#).0, 204);
    assert_eq!(c.call("GET", "/", "").1["state"], "Running");
    let other = rig.file("other", &[9; 8192]);
    for (method, path, body, wanted) in [
        ("PUT", "/actions", r#"{"action_type": "InstanceStart"}"#, 400),
        (
            "PUT",
            "/drives/b",
            r#"{"drive_id": "b", "path_on_host": "D", "is_root_device": false}"#,
            400,
        ),
        (
            "PUT",
            "/machine-config",
            r#"{"vcpu_count": 1, "mem_size_mib": 16}"#,
            400,
        ),
        ("PATCH", "/drives/x", r#"{"drive_id": "x", "path_on_host": "D"}"#, 400),
        (
            "PATCH",
            "/drives/a",
            r#"{"drive_id": "a", "path_on_host": "/none"}"#,
            400,
        ),
        ("PUT", "/actions", r#"{"action_type": "FlushMetrics"}"#, 204),
        ("PATCH", "/vm", r#"{"state": "Paused"}"#, 204),
        ("PATCH", "/vm", r#"{"state": "Paused"}"#, 204),
        ("PATCH", "/vm", r#"{"state": "Resumed"}"#, 204),
        ("PATCH", "/vm", r#"{"state": "Gone"}"#, 400),
    ] {
        let (status, v) = c.call(method, path, &fill(body));
        assert_eq!(status, wanted, "{method} {path} {body}: {v}");
    }
    let body = json!({ "drive_id": "a", "path_on_host": other }).to_string();
    assert_eq!(c.call("PATCH", "/drives/a", &body).0, 204);
    // Its console, joined as the command line does.
    let said = rig.runtime.block_on(async {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let mut console = client::console(&rig.dir.path().join("s")).await.unwrap();
        console.write_all(b"blk\rcrash\r").await.unwrap();
        let mut said = Vec::new();
        tokio::time::timeout(LIMIT, console.read_to_end(&mut said))
            .await
            .unwrap()
            .unwrap();
        String::from_utf8(said).unwrap()
    });
    assert!(
        said.contains("drive of 16 sectors") && said.contains("going down"),
        "{said}"
    );
    until("it is not started again", || {
        c.call("GET", "/", "").1["state"] == "Not started"
    });
    assert_eq!(rig.instance.life().as_str(), "crashed");
    let copied = std::fs::read_to_string(rig.dir.path().join("serial")).unwrap();
    assert_eq!(copied, said, "the file has what the console had");
    let metrics = std::fs::read_to_string(rig.dir.path().join("metrics")).unwrap();
    let lines: Vec<Value> = metrics.lines().map(|l| serde_json::from_str(l).unwrap()).collect();
    assert!(
        lines.len() >= 2 && lines[0]["put_api_requests"]["drive_fails"].as_u64().unwrap() >= 4,
        "{metrics}"
    );
    // The same configuration starts again.
    assert_eq!(c.call("PUT", "/actions", r#"{"action_type": "InstanceStart"}"#).0, 204);
    assert_eq!(c.call("PUT", "/qd/kill", "").0, 204);
    assert!(matches!(rig.instance.life(), LifecycleState::Ended(_)));
}

#[test]
fn start_failure_reports_the_reason() {
    let rig = Rig::new(Paths::Ours);
    let empty = rig.file("empty", b"");
    let mut c = rig.client();
    let body = json!({ "kernel_image_path": empty }).to_string();
    assert_eq!(c.call("PUT", "/boot-source", &body).0, 204);
    let (status, v) = c.call("PUT", "/actions", r#"{"action_type": "InstanceStart"}"#);
    let why = v["fault_message"].as_str().unwrap();
    assert!(status == 400 && why.starts_with("Start microvm error: "), "{v}");
    assert_eq!(rig.instance.life().as_str(), "refused");
    assert_eq!(c.call("GET", "/qd/state", "").1["state"], "refused");
    if Demo::new().is_err() || qd_vm::host().is_err() {
        qd_test_support::skip("needs /dev/kvm and the demo guest");
        return;
    }
    let demo = Demo::new().unwrap();
    rig.instance.forget();
    rig.instance.configure(demo.config()).unwrap();
    rig.instance.restart().unwrap();
    assert_eq!(rig.instance.life(), LifecycleState::Running);
    until("it speaks", || rig.instance.view().boot.is_some());
    assert!(rig.instance.view().resident > 0);
    rig.instance.stop(Duration::ZERO);
    assert_eq!(rig.instance.life().as_str(), "ended");
}

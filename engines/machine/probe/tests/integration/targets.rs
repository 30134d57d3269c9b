//! The filter in the kernel selects the right processes.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use qd_probe::{block, exec, open, signal, tcp};
use qd_probe_loader::{Target, start_ticks};
use qd_test_support::{installed, skip};
use serde_json::{Value, json};

use crate::support::{Start, Workload, can_trace, collect, matching, one};

const OPEN_MARK: &str = "def mark(name): ctypes.CDLL(None).open(b'/mark/' + name.encode(), 0)\n";

fn marks(events: &[Value]) -> Vec<&str> {
    let mut names: Vec<_> = events
        .iter()
        .filter_map(|event| event["path"].as_str()?.strip_prefix("/mark/"))
        .collect();
    names.sort_unstable();
    names
}

/// A cgroup below the test's own, with a child `inner`.
struct Cgroup(PathBuf);

impl Cgroup {
    /// `controller` is that of a v1 hierarchy, or empty for v2.
    fn create(controller: &str, name: &str) -> Option<Self> {
        let roots = if controller.is_empty() {
            ["", "unified"]
        } else {
            [controller; 2]
        };
        let root = roots
            .map(|name| Path::new("/sys/fs/cgroup").join(name))
            .into_iter()
            .find(|root| root.join("cgroup.procs").exists())?;
        let own = fs::read_to_string("/proc/self/cgroup").ok()?;
        let own = own
            .lines()
            .find_map(|line| line.split_once(':')?.1.strip_prefix(&format!("{controller}:/")))?;
        let path = root.join(own).join(format!("qd-probe-{name}-{}", std::process::id()));
        fs::create_dir_all(path.join("inner")).ok().map(|()| Self(path))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _removed = fs::remove_dir(self.0.join("inner")).and_then(|()| fs::remove_dir(&self.0));
    }
}

#[test]
fn a_pid_selects_existing_future_and_orphaned_descendants() {
    if !can_trace() {
        return;
    }
    let mut other = Workload::start(&format!("{OPEN_MARK}ready()\nmark('other')\nprint('done')"));
    let mut workload = Workload::start(&format!(
        r#"{OPEN_MARK}
gate, opener = os.pipe()
if not os.fork():
    os.close(opener); os.read(gate, 1)
    if not os.fork(): time.sleep(0.3); mark("orphan"); os._exit(0)
    mark("existing"); os._exit(0)
ready()
thread = threading.Thread(target=mark, args=["thread"]); thread.start(); thread.join()
assert ctypes.CDLL(None).unshare(0x20000000) == 0
if not (child := os.fork()): mark("namespace"); os._exit(0)
print(child)
"#
    ));
    let mut source = open::start(&workload.target()).unwrap();
    other.resume();
    assert_eq!(other.line(), "done");
    workload.resume();
    let events = collect(source.as_mut(), |source, _| source.target_end().is_some());
    assert_eq!(marks(&events), ["existing", "namespace", "orphan", "thread"]);
    one(
        &events,
        json!({"path": "/mark/namespace", "pid": workload.line().parse::<u32>().unwrap()}),
    );
    let thread = one(&events, json!({"path": "/mark/thread", "pid": workload.child.id()}));
    assert_ne!(thread["tid"], thread["pid"]);
    assert_eq!(
        source.target_end().unwrap(),
        format!("process {} has exited", workload.child.id())
    );
}

#[test]
fn a_uid_selects_its_processes() {
    if !can_trace() {
        return;
    }
    let uid = 3_000_000_000 + std::process::id();
    let mut workload = Workload::start(&format!(
        "{OPEN_MARK}ready()\nmark('root')\nos.setuid({uid})\nmark('user')\nprint('done')"
    ));
    let target = Target {
        uid: Some(uid),
        ..Target::default()
    };
    let mut source = open::start(&target).unwrap();
    workload.resume();
    assert_eq!(workload.line(), "done");
    let events = collect(source.as_mut(), |_, _| true);
    assert_eq!(marks(&events), ["user"]);
    assert_eq!(matching(&events, &json!({"uid": uid})).len(), events.len());
}

fn check_cgroup(controller: &str) {
    let Some(cgroup) = Cgroup::create(controller, "filter") else {
        return skip("cannot create such a cgroup");
    };
    let mut workload = Workload::start(&format!(
        r#"{OPEN_MARK}
ready()
mark("outside")
for name in ".", "inner":
    with open({:?} + "/" + name + "/cgroup.procs", "w") as file: file.write("0")
    mark(name)
"#,
        cgroup.0
    ));
    let target = Target {
        cgroup: Some(cgroup.0.clone()),
        ..Target::default()
    };
    let mut source = open::start(&target).unwrap_or_else(|error| panic!("{error}"));
    workload.resume();
    assert!(workload.child.wait().unwrap().success());
    assert_eq!(source.target_end(), None);
    drop(cgroup);
    assert_eq!(
        marks(&collect(source.as_mut(), |source, _| source.target_end().is_some())),
        [".", "inner"]
    );
}

#[test]
fn a_v2_cgroup_selects_its_descendants() {
    if can_trace() {
        check_cgroup("");
    }
}

#[test]
fn a_v1_cgroup_selects_its_descendants() {
    if can_trace() {
        check_cgroup("pids");
    }
}

/// The verifier leaves out the code of unused filters, so it can reject a program for one filter alone.
#[test]
fn every_probe_loads_with_every_filter() {
    if !can_trace() {
        return;
    }
    let Some(cgroup) = Cgroup::create("", "load").or_else(|| Cgroup::create("pids", "load")) else {
        return skip("cannot create a cgroup");
    };
    let workload = Workload::start("ready()");
    let filtered = Target {
        cgroup: Some(cgroup.0.clone()),
        uid: Some(0),
        ..workload.target()
    };
    let probes: [Start; 5] = [block::start, exec::start, open::start, signal::start, tcp::start];
    for start in probes {
        for target in [&Target::default(), &filtered] {
            assert_eq!(start(target).err().map(|error| error.to_string()), None);
        }
    }
}

#[test]
fn every_probe_loads_in_a_pid_namespace() {
    if !can_trace() || !installed("unshare") {
        return;
    }
    let output = Command::new("unshare")
        .args(["--pid", "--fork", "--mount-proc"])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", "targets::every_probe_loads_with_every_filter"])
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("ok. 1 passed"), "{report}");
}

#[test]
fn an_oom_kill_names_its_victim() {
    if !can_trace() {
        return;
    }
    let Some(cgroup) = Cgroup::create("memory", "oom").or_else(|| Cgroup::create("", "oom")) else {
        return skip("cannot create a cgroup");
    };
    let set = |file: &str, value: &str| fs::write(cgroup.0.join(file), value);
    if set("memory.limit_in_bytes", "16M")
        .or_else(|_| set("memory.max", "16M"))
        .is_err()
    {
        return skip("the memory controller is not available");
    }
    let _no_swap = set("memory.swappiness", "0").or_else(|_| set("memory.swap.max", "0"));
    let mut workload = Workload::start("ready()\nmemory = b'x' * (256 << 20)");
    set("cgroup.procs", &workload.child.id().to_string()).unwrap();
    let events = workload.trace(signal::start);
    one(
        &events,
        json!({"event": "oom", "target_pid": workload.child.id(), "signal": "SIGKILL", "level": "error"}),
    );
}

#[test]
fn a_missing_or_reused_target_is_refused() {
    let error = |pid, started, cgroup: Option<&str>| {
        let target = Target {
            pid,
            started,
            cgroup: cgroup.map(PathBuf::from),
            ..Target::default()
        };
        open::start(&target).err().unwrap().to_string()
    };
    let own = std::process::id();
    assert_eq!(
        error(Some(1 << 30), None, None),
        "cannot trace process 1073741824: not found"
    );
    assert!(error(Some(own), start_ticks(own).map(|ticks| ticks + 1), None).contains("another process has its ID"));
    assert_eq!(
        error(None, None, Some("/no/such.slice")),
        "cgroup /no/such.slice not found"
    );
    let thread = std::thread::spawn(move || error(Some(rustix::thread::gettid().as_raw_pid() as u32), None, None));
    assert!(thread.join().unwrap().contains("it is a thread"));
}

//! Profiles of `workload.c` and `names.cc`. Tests wait for a number of samples, so a busy machine only slows them.

use std::{
    collections::BTreeMap,
    io::{Read, Write},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use qd_probe_loader::{LoadError, Progress, Target};
use qd_test_support::{installed, skip};
use tempfile::TempDir;

use crate::{Profile, Profiler, percent};

const TIMEOUT: Duration = Duration::from_secs(120);
const FREQUENCY: u32 = 499;
const WORKLOAD: (&str, &str, &str) = ("cc", "c", include_str!("workload.c"));
const NAMES: (&str, &str, &str) = ("c++", "c++", include_str!("names.cc"));

struct Program {
    path: PathBuf,
    dir: TempDir,
}

fn compile((compiler, language, source): (&str, &str, &str), flags: &[&str]) -> Option<Program> {
    installed(compiler).then_some(())?;
    let dir = tempfile::tempdir().unwrap();
    let (path, source_path) = (dir.path().join("workload"), dir.path().join("source"));
    std::fs::write(&source_path, source).unwrap();
    let mut command = Command::new(compiler);
    command.args(["-O0", "-fno-omit-frame-pointer", "-pthread", "-x", language]);
    stdout(command.arg(source_path).args(flags).arg("-o").arg(&path));
    Some(Program { path, dir })
}

fn stdout(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

struct Process(Child);

impl Process {
    /// Returns once the program waits for [`Process::resume`].
    fn start(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        Self(child)
    }

    fn resume(&mut self) {
        self.0.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

struct Run {
    profiler: Profiler,
    profile: Profile,
    stacks: BTreeMap<String, u64>,
    process: Process,
}

impl Run {
    fn start(program: &Program, args: &[&str]) -> Option<Self> {
        Self::attach(Process::start(Command::new(&program.path).args(args)), FREQUENCY)
    }

    fn attach(mut process: Process, frequency: u32) -> Option<Self> {
        let target = Target {
            pid: Some(process.0.id()),
            ..Target::default()
        };
        let profiler = match Profiler::start(&target, frequency) {
            Err(error @ (LoadError::Capabilities(_) | LoadError::Unsupported(_))) => {
                skip(error);
                return None;
            }
            result => result.unwrap_or_else(|error| panic!("{error}")),
        };
        process.resume();
        Some(Self {
            profiler,
            profile: Profile::default(),
            stacks: BTreeMap::new(),
            process,
        })
    }

    fn collect(&mut self) {
        for batch in self.profiler.take_batches() {
            assert_eq!(batch.samples, batch.stacks.iter().map(|stack| stack.count).sum::<u64>());
            self.profile.add(&batch);
            for stack in batch.stacks {
                *self.stacks.entry(stack.frames.join(";")).or_default() += stack.count;
            }
        }
    }

    /// Returns the number of samples whose stack contains `text`.
    fn count(&self, text: &str) -> u64 {
        let matching = self.stacks.iter().filter(|(stack, _)| stack.contains(text));
        matching.map(|(_, count)| count).sum()
    }

    fn wait_for(&mut self, text: &str, samples: u64) {
        let deadline = Instant::now() + TIMEOUT;
        while self.count(text) < samples {
            assert!(
                Instant::now() < deadline,
                "too few samples of {text}: {:#?}",
                self.stacks
            );
            self.profiler.poll(Duration::from_millis(50)).unwrap();
            self.collect();
        }
    }

    fn broken_percent(&self) -> Option<f64> {
        self.profile.quality.as_ref().unwrap().broken_percent()
    }
}

#[test]
fn a_three_to_one_split_is_measured_in_every_kind_of_executable() {
    for flags in [["-fPIE", "-pie"], ["-fno-PIE", "-no-pie"], ["-static", "-no-pie"]] {
        let Some(program) = compile(WORKLOAD, &flags) else {
            return;
        };
        let Some(mut run) = Run::start(&program, &[]) else {
            return;
        };
        run.wait_for("workload;", 600);
        let (heavy, light) = (run.count(";main;heavy;spin"), run.count(";main;light;spin"));
        assert!(heavy + light > 450, "{flags:?}: {:#?}", run.stacks);
        assert!(
            (62.0..88.0).contains(&percent(heavy, heavy + light)),
            "{heavy} to {light}"
        );
        assert_eq!(&*run.profile.tree.top_functions()[0].name, "spin");
        assert!(run.broken_percent().unwrap() < 10.0, "{:#?}", run.stacks);
        assert_eq!(run.count("workload;"), run.profile.tree.samples());
    }
}

#[test]
fn threads_and_children_are_sampled_until_they_exit() {
    let Some(program) = compile(WORKLOAD, &[]) else { return };
    let Some(mut run) = Run::start(&program, &["family"]) else {
        return;
    };
    run.wait_for(";in_thread;spin", 50);
    run.wait_for(";main;in_child;spin", 50);
    assert!(run.broken_percent().unwrap() < 15.0, "{:#?}", run.stacks);
    assert_eq!(run.profiler.target_end(), None);
    run.process.0.kill().unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while run.profiler.target_end().is_none() {
        assert!(Instant::now() < deadline, "the exit was not noticed");
        run.profiler.poll(Duration::from_millis(50)).unwrap();
    }
}

#[test]
fn a_stripped_function_never_gets_a_neighbours_name() {
    let Some(program) = compile(WORKLOAD, &["-s", "-Wl,--export-dynamic-symbol=light"]) else {
        return;
    };
    let Some(mut run) = Run::start(&program, &[]) else {
        return;
    };
    run.wait_for(";[workload];light;[workload]", 50);
    // `heavy` precedes the only symbol, and `main` follows it.
    assert!(run.count("light") * 2 < run.count("[workload]"), "{:#?}", run.stacks);
    assert!(
        !run.profile
            .tree
            .functions()
            .iter()
            .any(|f| ["spin", "heavy", "main"].contains(&&*f.name))
    );
    assert!(run.broken_percent().unwrap() < 15.0, "{:#?}", run.stacks);
}

#[test]
fn stacks_without_frame_pointers_count_as_broken() {
    let Some(program) = compile(WORKLOAD, &["-fomit-frame-pointer", "-DREUSE_FRAME_REGISTER"]) else {
        return;
    };
    let Some(mut run) = Run::start(&program, &[]) else {
        return;
    };
    run.wait_for("spin", 100);
    assert!(run.broken_percent().unwrap() > 85.0, "{:#?}", run.stacks);
    let hint = run.profile.quality.unwrap().hint().unwrap();
    assert_eq!(hint, "callers are missing; build with frame pointers: workload");
}

#[test]
fn a_deep_stack_is_marked_as_truncated() {
    let Some(program) = compile(WORKLOAD, &[]) else { return };
    let Some(mut run) = Run::start(&program, &["deep"]) else {
        return;
    };
    run.wait_for("workload;[truncated];recurse;recurse;", 50);
    assert!(run.profile.quality.unwrap().broken < 25, "{:#?}", run.stacks);
}

#[test]
fn kernel_frames_follow_the_user_frames() {
    let Some(program) = compile(WORKLOAD, &[]) else { return };
    let Some(mut run) = Run::start(&program, &["syscalls"]) else {
        return;
    };
    run.wait_for(";vfs_read_[k];", 50);
    for stack in run.stacks.keys() {
        assert!(
            stack.split(';').is_sorted_by_key(|frame| frame.ends_with("_[k]")),
            "{stack}"
        );
    }
    assert!(run.count(";main;") >= 25, "{:#?}", run.stacks);
}

#[test]
fn a_replaced_executable_keeps_its_own_symbols() {
    let Some((program, other)) = compile(WORKLOAD, &[]).zip(compile(WORKLOAD, &["-Dspin=other"])) else {
        return;
    };
    let process = Process::start(&mut Command::new(&program.path));
    std::fs::rename(&other.path, &program.path).unwrap();
    let Some(mut run) = Run::attach(process, FREQUENCY) else {
        return;
    };
    run.wait_for(";main;heavy;spin", 20);
    assert_eq!(run.count(";other"), 0);
}

#[test]
fn symbols_change_at_exec_although_the_addresses_do_not() {
    let programs = compile(WORKLOAD, &["-no-pie"]).zip(compile(WORKLOAD, &["-no-pie", "-Dspin=second"]));
    let Some((first, second)) = programs else { return };
    let Some(mut run) = Run::start(&first, &["exec", second.path.to_str().unwrap()]) else {
        return;
    };
    run.wait_for(";before_exec;spin", 20);
    run.process.resume();
    run.wait_for(";heavy;second", 20);
    assert_eq!((run.count(";heavy;spin"), run.count(";before_exec;second")), (0, 0));
}

#[test]
fn a_container_has_its_own_files_and_perf_map() {
    let Some(program) = compile(WORKLOAD, &["-static"]).filter(|_| installed("unshare")) else {
        return;
    };
    let unshare = ["--pid", "--fork", "--kill-child", "--root"];
    if !Command::new("unshare")
        .args(unshare)
        .args(["/", "true"])
        .status()
        .unwrap()
        .success()
    {
        return skip("cannot create a pid namespace");
    }
    std::fs::create_dir(program.dir.path().join("tmp")).unwrap();
    let mut command = Command::new("unshare");
    let process = Process::start(command.args(unshare).arg(program.dir.path()).args(["/workload", "jit"]));
    let Some(mut run) = Run::attach(process, FREQUENCY) else {
        return;
    };
    run.wait_for(";main;generated; loop.js:1_[j]", 20);
    assert!(program.dir.path().join("tmp/perf-1.map").exists());
}

#[test]
fn samples_that_overflow_the_ring_buffer_are_counted() {
    let Some(program) = compile(WORKLOAD, &[]) else { return };
    let process = Process::start(Command::new(&program.path).arg("deep"));
    let Some(mut run) = Run::attach(process, 999) else {
        return;
    };
    let deadline = Instant::now() + TIMEOUT;
    while run.profiler.lost() == 0 {
        assert!(Instant::now() < deadline, "nothing was lost");
        std::thread::sleep(Duration::from_millis(50));
    }
    run.profiler.finish();
    run.collect();
    run.collect();
    assert_eq!(run.profile.quality.unwrap().lost, run.profiler.lost());
}

#[test]
fn names_equal_those_of_cxxfilt() {
    let Some(program) = compile(NAMES, &[]).filter(|_| installed("nm") && installed("c++filt")) else {
        return;
    };
    let symbols = stdout(Command::new("nm").arg(&program.path));
    let demangled = |part: &str| {
        let symbol = symbols.split_whitespace().find(|word| word.contains(part)).unwrap();
        stdout(Command::new("c++filt").arg(symbol)).trim().to_owned()
    };
    let expected = format!(
        ";main;shop::store::open;{};{}",
        demangled("checkout"),
        demangled("total")
    );
    assert!(expected.contains("shop::Cart<shop::Item, 3>::total("), "{expected}");
    let Some(mut run) = Run::start(&program, &[]) else {
        return;
    };
    run.wait_for(&expected, 10);
}

/// Returns the number of perf's samples that have `heavy` and `light` on their stack.
fn perf_counts(pid: u32, data: &Path) -> Option<[u64; 2]> {
    let mut record = Command::new("perf");
    record.args([
        "record",
        "-q",
        "-N",
        "-e",
        "cpu-clock",
        "-F",
        "499",
        "-g",
        "-p",
        &pid.to_string(),
        "-o",
    ]);
    let output = record.arg(data).args(["sleep", "1"]).output().unwrap();
    output.status.success().then_some(())?;
    let script = stdout(Command::new("perf").args(["script", "-F", "ip,sym", "-i"]).arg(data));
    Some([" heavy", " light"].map(|name| script.lines().filter(|line| line.ends_with(name)).count() as u64))
}

#[test]
fn shares_agree_with_perf() {
    let Some(program) = compile(WORKLOAD, &[]).filter(|_| installed("perf")) else {
        return;
    };
    let Some(mut run) = Run::start(&program, &[]) else {
        return;
    };
    let (deadline, mut theirs) = (Instant::now() + TIMEOUT, [0, 0]);
    while theirs[0] + theirs[1] < 600 {
        assert!(Instant::now() < deadline, "perf has too few samples: {theirs:?}");
        let Some([heavy, light]) = perf_counts(run.process.0.id(), &program.dir.path().join("perf.data")) else {
            return skip("perf cannot record on this kernel");
        };
        theirs = [theirs[0] + heavy, theirs[1] + light];
    }
    run.wait_for(";spin", 600);
    let ours = percent(run.count(";heavy"), run.count(";heavy") + run.count(";light"));
    assert!(
        (ours - percent(theirs[0], theirs[0] + theirs[1])).abs() < 15.0,
        "{ours} and {theirs:?}"
    );
}

#[test]
fn node_without_a_perf_map_gets_a_hint() {
    if !installed("node") {
        return;
    }
    let script = "fs.writeSync(1, '.'); function spin(n) { let sum = 0; while (n--) sum += n % 7; return sum }
        for (;;) globalThis.last = spin(1e6)";
    let process = Process::start(Command::new("node").args(["-e", script]));
    let Some(mut run) = Run::attach(process, FREQUENCY) else {
        return;
    };
    run.wait_for("[anonymous]", 200);
    let quality = run.profile.quality.as_ref().unwrap();
    assert_eq!(quality.broken_in["anonymous (Node.js)"], run.count("[anonymous]"));
    let hint = quality.hint().unwrap();
    assert!(
        hint.starts_with("JavaScript functions have no names; start node with --perf-basic-prof"),
        "{hint}"
    );
}

//! Compares random command lines on random trees with a real `rg`: standard output, the presence of standard error
//! output, and the exit code.
//!
//! The reference is `QD_RG`, or `rg` on the path, and must be ripgrep 15.2 with PCRE2. `QD_RG_CASES` sets the number of
//! trees (default: 60), each with ten command lines, and `QD_RG_SEED` sets the first seed. The program under test is
//! `QD_RG_OURS` or the `rg` example. As root, both run as `nobody` if possible, so that some files are unreadable.

mod rng;
mod trees;
mod words;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rng::Rng;
use words::{FLAGS, PATTERNS, VALUED};

const NOBODY: u32 = 65534;

/// Flags whose output differs from ripgrep's by design.
const ANSWERS: [&str; 6] = ["--generate", "--version", "--help", "-h", "-V", "--pcre2-version"];

/// Maximum bytes of output to compare. A line may be printed once per match.
const LONGEST: u64 = 64 << 20;

/// One invocation of both programs.
struct Case {
    arguments: Vec<OsString>,
    config: bool,
    input: Input,
    /// Whether standard output is closed.
    closed: bool,
}

enum Input {
    Nothing,
    File,
    Pipe,
}

impl Case {
    fn new(rng: &mut Rng) -> Case {
        let mut arguments = arguments(rng);
        if rng.one_in(100) {
            arguments.push(OsString::from_vec(b"a\xFF".to_vec()));
        }
        Case {
            arguments,
            config: rng.one_in(8),
            input: match rng.below(16) {
                0 => Input::File,
                1 => Input::Pipe,
                _ => Input::Nothing,
            },
            closed: rng.one_in(40),
        }
    }

    fn has(&self, list: &[&str]) -> bool {
        self.arguments.iter().any(|a| list.iter().any(|l| a == l))
    }

    /// Returns whether the arguments certainly determine the file order.
    fn has_order(&self) -> bool {
        let unclear = self.has(&["none", "--no-sort-files", "-j", "--threads", "accessed", "created"]);
        !unclear && self.has(&["--sort=path", "--sort-files", "-j1", "modified"])
    }

    /// Returns whether the errors reported before the search ends are nondeterministic.
    fn may_complain(&self) -> bool {
        self.closed || (!self.has_order() && self.has(&["-q", "--quiet"]))
    }
}

fn arguments(rng: &mut Rng) -> Vec<OsString> {
    // Without one of these the order of files may differ from run to run, and less can be compared.
    let mut arguments: Vec<String> = match rng.below(3) {
        0 => vec!["--sort=path".to_owned()],
        1 => vec!["-j1".to_owned()],
        _ => Vec::new(),
    };
    for _ in 0..rng.below(5) {
        if rng.one_in(2) {
            arguments.push(rng.pick(FLAGS).to_owned());
        } else {
            let (flag, values) = VALUED[rng.below(VALUED.len())];
            arguments.push(flag.to_owned());
            arguments.push(rng.pick(values).to_owned());
        }
    }
    if rng.one_in(8) {
        arguments.push("--".to_owned());
    }
    if !rng.one_in(30) {
        arguments.push(rng.pick(PATTERNS).to_owned());
    }
    for _ in 0..[0, 0, 0, 1, 1, 2][rng.below(6)] {
        let path = rng.pick(&[
            "a.rs", "src", ".", "./", "./src", "absent", "d.txt", "-", "c.py", ".hidden", "a.rs/", "z.gz", "link",
            "y.bz2", "a.rs", "e.md", "src/..",
        ]);
        arguments.push(path.to_owned());
    }
    arguments.into_iter().map(OsString::from).collect()
}

struct Answer {
    /// There was more than is compared.
    long: bool,
    stdout: Vec<u8>,
    stderr: Vec<u8>,
    code: Option<i32>,
}

fn ask(program: &Path, root: &Path, case: &Case, nobody: bool) -> io::Result<Answer> {
    let mut command = Command::new(program);
    command.args(&case.arguments).current_dir(root);
    command.env_remove("RIPGREP_CONFIG_PATH").env("HOME", root);
    if case.config {
        command.env("RIPGREP_CONFIG_PATH", root.join("config"));
    }
    if nobody {
        command.uid(NOBODY).gid(NOBODY);
    }
    command.stdin(match case.input {
        Input::Nothing => Stdio::null(),
        Input::File => fs::File::open(root.join("patterns"))?.into(),
        Input::Pipe => Stdio::piped(),
    });
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    if let Some(mut pipe) = child.stdin.take() {
        // It may not be read.
        let _ = pipe.write_all(b"foo bar\nneedle\nFoo\n");
    }
    if case.closed {
        drop(child.stdout.take());
    }
    let (out, err) = (child.stdout.take(), child.stderr.take());
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    std::thread::scope(|scope| {
        scope.spawn(|| err.map(|e| e.take(LONGEST).read_to_end(&mut stderr)));
        // What is left is not read: it ends there.
        out.map(|o| o.take(LONGEST).read_to_end(&mut stdout))
    })
    .transpose()?;
    let code = child.wait()?.code();
    Ok(Answer {
        long: stdout.len() as u64 == LONGEST,
        stdout,
        stderr,
        code,
    })
}

/// Removes nondeterminism: timings, and the file order of unsorted output.
fn settled(stdout: &[u8], sorted: bool) -> Vec<u8> {
    let mut lines: Vec<Vec<u8>> = Vec::new();
    // With --null and --null-data, lines and paths end with NUL.
    for line in stdout.split_inclusive(|b| matches!(b, b'\n' | 0)) {
        let text = String::from_utf8_lossy(line);
        let summary = text.starts_with("{\"type\":\"summary\"") || text.starts_with("{\"data\":");
        let time = text.ends_with("seconds spent searching\n") || text.ends_with("seconds total\n");
        if time || (summary && text.contains("elapsed_total")) {
            continue;
        }
        match text.find("\"stats\":{\"elapsed\"") {
            Some(at) if text.starts_with("{\"type\":\"end\"") => {
                let rest = text[at..].find("\"searches\"").map_or("", |s| &text[at + s..]);
                lines.push(format!("{}{rest}", &text[..at]).into_bytes());
            }
            _ => lines.push(line.to_vec()),
        }
    }
    if !sorted {
        lines.sort();
    }
    lines.concat()
}

fn same(case: &Case, theirs: &Answer, ours: &Answer) -> bool {
    let sorted = case.has_order();
    if theirs.long || ours.long {
        return theirs.long == ours.long && (!sorted || theirs.stdout == ours.stdout);
    }
    let answered = case.has(&ANSWERS);
    // Debug logging always produces output.
    let output = answered || case.closed || settled(&theirs.stdout, sorted) == settled(&ours.stdout, sorted);
    let complaints = case.may_complain() || theirs.stderr.is_empty() == ours.stderr.is_empty();
    // With closed output, the search may stop before or after an error.
    let code = (case.closed && !sorted) || theirs.code == ours.code;
    output && complaints && code && theirs.stdout.is_empty() == ours.stdout.is_empty()
}

fn ours() -> Option<PathBuf> {
    if let Some(path) = std::env::var_os("QD_RG_OURS") {
        return Some(path.into());
    }
    qd_test_support::example("rg")
}

fn reference() -> Option<PathBuf> {
    let path = std::env::var_os("QD_RG").map_or_else(|| PathBuf::from("rg"), PathBuf::from);
    qd_test_support::has_version(&path, "--version", "15.2").then_some(())?;
    let answers = Command::new(&path).arg("--pcre2-version").output();
    let is_usable = answers.is_ok_and(|o| o.status.success());
    if !is_usable {
        qd_test_support::skip("neither QD_RG nor PATH has an rg with PCRE2");
    }
    is_usable.then_some(path)
}

/// Whether both programs can be run as `nobody`, which takes the rights of root.
fn as_nobody(programs: [&Path; 2], root: &Path) -> bool {
    programs.iter().all(|p| {
        let mut command = Command::new(p);
        command
            .arg("--files")
            .current_dir(root)
            .uid(NOBODY)
            .gid(NOBODY)
            .stdout(Stdio::null());
        command.status().is_ok_and(|s| s.code().is_some_and(|c| c < 2))
    })
}

#[test]
fn the_same_as_ripgrep() {
    let (Some(reference), Some(ours)) = (reference(), ours()) else {
        return;
    };
    let number = |name, default| std::env::var(name).ok().and_then(|v| v.parse().ok()).unwrap_or(default);
    let (cases, first): (u64, u64) = (number("QD_RG_CASES", 60), number("QD_RG_SEED", 0));
    let mut different = 0;
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(dir.path().join("file"), "").unwrap();
    let nobody = as_nobody([&reference, &ours], dir.path());
    for seed in first..first + cases {
        let mut rng = Rng(seed);
        let root = dir.path().join(seed.to_string());
        fs::create_dir(&root).unwrap();
        trees::tree(&mut rng, &root);
        for _ in 0..10 {
            let case = Case::new(&mut rng);
            let theirs = ask(&reference, &root, &case, nobody).unwrap();
            let mine = ask(&ours, &root, &case, nobody).unwrap();
            // How much ripgrep prints of a corrupt archive depends on timing.
            let also = || (0..12).any(|_| same(&case, &ask(&reference, &root, &case, nobody).unwrap(), &mine));
            if !same(&case, &theirs, &mine) && !also() {
                different += 1;
                let stdin = ["nothing", "patterns", "a pipe"][match case.input {
                    Input::Nothing => 0,
                    Input::File => 1,
                    Input::Pipe => 2,
                }];
                println!(
                    "seed {seed}: rg {:?}, stdin {stdin}, config {}, closed {}",
                    case.arguments, case.config, case.closed
                );
                for (who, answer) in [("rg:  ", &theirs), ("ours:", &mine)] {
                    println!(
                        "  {who} {:?} {:?} {:?}",
                        answer.code,
                        show(&answer.stdout),
                        show(&answer.stderr)
                    );
                }
            }
        }
        trees::allow(&root);
        fs::remove_dir_all(&root).unwrap();
    }
    println!("{} command lines on {cases} trees, {different} differences", cases * 10);
    assert_eq!(different, 0);
}

#[test]
fn every_flag_of_ripgrep_is_tried() {
    let Some(reference) = reference() else {
        return;
    };
    let answer = Command::new(reference)
        .args(["--generate", "complete-fish"])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&answer.stdout).into_owned();
    let tried: BTreeSet<&str> = FLAGS.iter().copied().chain(VALUED.iter().map(|v| v.0)).collect();
    let mut missing = Vec::new();
    for line in text.lines().filter(|l| l.starts_with("complete ")) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let after = |flag| words.iter().position(|w| *w == flag).and_then(|i| words.get(i + 1));
        let names = [
            after("-l").map(|l| format!("--{l}")),
            after("-s").map(|s| format!("-{s}")),
        ];
        if !names.iter().flatten().any(|n| tried.contains(n.as_str())) {
            missing.push(names);
        }
    }
    assert!(missing.is_empty(), "{missing:?}");
}

fn show(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let short: String = text.chars().take(700).collect();
    if short.len() < text.len() {
        format!("{short}… ({} bytes)", bytes.len())
    } else {
        short
    }
}

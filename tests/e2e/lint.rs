//! The lint engine, with the binary as its ruff.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use qd_compiler_messages::Store;
use qd_core::{EngineHandle, Policy, RealClock, SourceId, Supervisor};
use qd_lint::{FixKind, FixScope, LintCommand, LintConfig, LintEngine, LintError, LintReply, Preview, Report};

use crate::harness::{qd, until};

const NOTEBOOK: &str = r#"{"cells": [{"cell_type": "code", "execution_count": null, "metadata": {}, "outputs": [], "source": ["x=1"]},
 {"cell_type": "code", "execution_count": null, "metadata": {}, "outputs": [], "source": ["import os\n", "y=f'é'"]}],
 "metadata": {}, "nbformat": 4, "nbformat_minor": 4}"#;

struct Project {
    root: PathBuf,
    store: Arc<Store>,
    engine: EngineHandle<LintEngine>,
    _supervisor: Supervisor,
    _runtime: tokio::runtime::Runtime,
    _dir: tempfile::TempDir,
}

fn write(root: &Path, files: &[(&str, &str)]) {
    for (name, text) in files {
        fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
        fs::write(root.join(name), text).unwrap();
    }
}

/// Returns the contents of a directory without subdirectories.
fn tree(root: &Path) -> BTreeMap<std::ffi::OsString, String> {
    let entries = fs::read_dir(root).unwrap().map(Result::unwrap);
    entries
        .map(|entry| (entry.file_name(), fs::read_to_string(entry.path()).unwrap()))
        .collect()
}

impl Project {
    fn start(files: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (root, store) = (
            dir.path().canonicalize().unwrap().join("project"),
            Arc::new(Store::default()),
        );
        write(&root, files);
        symlink(qd(), dir.path().join("ruff")).unwrap();
        let mut config = LintConfig::new(root.clone(), dir.path().join("state"), Arc::clone(&store));
        config.program = Some("../ruff".into());
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let supervisor = Supervisor::new(runtime.handle().clone(), Arc::new(RealClock::new()));
        let engine = supervisor
            .start(SourceId::new("lint"), config, Policy::default())
            .unwrap();
        let project = Self {
            root,
            store,
            engine,
            _supervisor: supervisor,
            _runtime: runtime,
            _dir: dir,
        };
        until("the first check", || (project.engine.snapshot().runs > 0).then_some(()));
        project
    }

    /// Waits for these rows: a location, the code or else the message, and whether the row is stale.
    fn wait_rows(&self, expected: &[&str]) {
        let rows = || {
            let entries = self.store.snapshot().entries().into_iter();
            let mut rows: Vec<_> = entries
                .map(|entry| {
                    let (found, stale) = (entry.diagnostic, if entry.is_stale { " stale" } else { "" });
                    let location = found.location(&self.root).unwrap_or_default();
                    format!("{location} {}{stale}", found.code.as_ref().unwrap_or(&found.message))
                })
                .collect();
            rows.sort();
            rows
        };
        let mut last = Vec::new();
        until(&format!("the rows {expected:?}"), || {
            if std::mem::replace(&mut last, rows()) != last {
                println!("{last:?}");
            }
            (last == expected).then_some(())
        });
    }

    fn finding(&self, location: &str) -> FixScope {
        let mut findings = self
            .store
            .snapshot()
            .entries()
            .into_iter()
            .map(|entry| entry.diagnostic);
        FixScope::Finding(
            findings
                .find(|found| found.location(&self.root).as_deref() == Some(location))
                .expect(location),
        )
    }

    fn call(&self, command: LintCommand) -> Result<LintReply, LintError> {
        self.engine.call(command).unwrap().wait().unwrap()
    }

    fn preview(&self, kind: FixKind, scope: FixScope) -> Arc<Preview> {
        match self.call(LintCommand::Preview(kind, scope)) {
            Ok(LintReply::Preview(preview)) => preview,
            other => panic!("{other:?}"),
        }
    }

    fn change(&self, command: LintCommand) -> Report {
        match self.call(command) {
            Ok(LintReply::Written(report)) => report,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn fixes_equal_the_command_line_and_undo_restores_every_byte() {
    let files = [
        ("ruff.toml", "fix-only = true\nlint.select = ['F']\n"),
        ("crlf.py", "\u{feff}import os\r\nx=f'é'\r\n"),
        ("unsafe.py", "def f():\n    x=1\n"),
        ("emptied.py", "import os\n"),
        ("bad.py", "def (\n"),
        ("a.ipynb", NOTEBOOK),
        ("a.md", "```python\nx=1\n```\n"),
    ];
    let project = Project::start(&files);
    for (kind, command, count) in [
        (FixKind::Safe, "check", 3),
        (FixKind::Unsafe, "check --unsafe-fixes", 4),
        (FixKind::Format, "format", 4),
    ] {
        let copy = tempfile::tempdir().unwrap();
        write(copy.path(), &files);
        let before = tree(copy.path());
        let mut lint = Command::new(qd());
        lint.arg("lint")
            .args(command.split(' '))
            .arg("-n")
            .current_dir(&copy)
            .output()
            .unwrap();
        let preview = project.preview(kind, FixScope::Project);
        assert_eq!(tree(&project.root), before, "looking wrote");
        assert!(
            matches!(&preview.skipped[..], [(path, _)] if path.ends_with("bad.py")),
            "{preview:?}"
        );
        let report = project.change(LintCommand::Apply(preview));
        assert_eq!((report.done.len(), report.refused), (count, vec![]), "{command}");
        assert_eq!(tree(&project.root), tree(copy.path()), "{command}");
        project.change(LintCommand::Undo);
        assert_eq!(tree(&project.root), before, "{command}");
    }
    assert_eq!(
        project.call(LintCommand::Undo).unwrap_err().to_string(),
        "nothing to undo"
    );
}

#[test]
fn a_single_fix_changes_only_its_finding() {
    let text = "\u{feff}a = '😀', f'x'\r\nb = 1\rc = '\té', f'y', f'z'";
    let unsafe_text = "def f():\n    x = 1\n";
    let project = Project::start(&[
        ("ruff.toml", "lint.select = ['F']"),
        ("a.py", text),
        ("b.py", unsafe_text),
        ("a.ipynb", NOTEBOOK),
    ]);
    let (path, later) = (project.root.join("a.py"), project.finding("a.py:3:11"));
    for (finding, old) in [(project.finding("a.py:1:10"), "f'x'"), (later.clone(), "f'y'")] {
        project.change(LintCommand::Apply(project.preview(FixKind::Safe, finding)));
        assert_eq!(fs::read_to_string(&path).unwrap(), text.replace(old, &old[1..]));
        project.change(LintCommand::Undo);
    }
    let refused = project.call(LintCommand::Preview(FixKind::Safe, project.finding("b.py:2:5")));
    assert_eq!(refused.unwrap_err().to_string(), "cannot fix: its fix is unsafe");
    let preview = project.preview(FixKind::Unsafe, project.finding("b.py:2:5"));
    assert_eq!(
        preview.files[0].diff,
        "@@ -1,2 +1,2 @@\n def f():\n-    x = 1\n+    pass\n"
    );
    let diff = &project
        .preview(FixKind::Safe, project.finding("a.ipynb:cell 2:1:8"))
        .files[0]
        .diff;
    assert!(diff.contains("+    \"y='é'\"\n"), "{diff}");

    let preview = project.preview(FixKind::Safe, later.clone());
    fs::write(&path, format!("\n{}", &text[3..])).unwrap();
    assert_eq!(
        project.change(LintCommand::Apply(preview)).refused,
        [(path.clone(), "changed since the preview".into())]
    );
    assert_eq!(
        project.preview(FixKind::Safe, later).skipped[0].1,
        "cannot fix: the file changed since it was checked"
    );
    fs::set_permissions(&path, fs::Permissions::from_mode(0o444)).unwrap();
    assert_eq!(
        project.preview(FixKind::Format, FixScope::File(path)).skipped[0].1,
        "cannot fix: the file is read-only"
    );
    let rule = project.call(LintCommand::Rule("F401".into()));
    assert!(matches!(rule, Ok(LintReply::Rule(text)) if text.starts_with("# unused-import")));
}

#[test]
fn saves_are_checked_and_failures_are_rows() {
    let config = "lint.select = ['F']\nexclude = ['skip']\n";
    let project = Project::start(&[
        ("ruff.toml", config),
        ("a.py", "import os\n"),
        ("b.py", ""),
        ("skip/ruff.toml", "["),
    ]);
    let save = |name: &str, text: &str| write(&project.root, &[(name, text)]);
    project.wait_rows(&["a.py:1:8 F401"]);
    save("skip/c.py", "import os\n");
    save("b.py", "x\n");
    project.wait_rows(&["a.py:1:8 F401", "b.py:1:1 F821"]);
    save("new/c.py", "x\n");
    fs::remove_file(project.root.join("b.py")).unwrap();
    project.wait_rows(&["a.py:1:8 F401", "new/c.py:1:1 F821"]);
    save("ruff.toml", "\nunknown = 1\n");
    project.wait_rows(&[
        "a.py:1:8 F401 stale",
        "new/c.py:1:1 F821 stale",
        "ruff.toml:1:1 unknown field `unknown`",
    ]);
    save("ruff.toml", config);
    // This sum overflows ruff's stack.
    save("deep.py", &format!("x = 1{}\n", " + 1".repeat(300_000)));
    until("the crash", || {
        let entries = project.store.snapshot().entries();
        let is_crash =
            |entry: &&qd_compiler_messages::Entry| entry.diagnostic.message.starts_with("ruff crashed (stack overflow");
        let crash = entries.iter().find(is_crash)?;
        assert_eq!(crash.diagnostic.location(&project.root).as_deref(), Some("deep.py"));
        assert_eq!(entries.iter().filter(|entry| !entry.is_stale).count(), 3);
        Some(())
    });
}

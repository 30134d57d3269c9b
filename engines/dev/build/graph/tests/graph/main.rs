//! Builds of small projects whose commands are shell scripts.
#![allow(clippy::unwrap_used, clippy::panic)]

mod cache;
mod concurrent;
mod law;
mod leftovers;
mod links;
mod outputs;
mod plan;
mod process;
mod remote;

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_build_graph::*;

#[derive(Default)]
struct Recorder {
    log: Mutex<Vec<u8>>,
    warnings: Mutex<Vec<String>>,
}

impl Observer for Recorder {
    fn on_event(&self, event: Event<'_>) {
        match event {
            Event::Log { bytes, .. } => self.log.lock().extend(bytes),
            Event::Warning { message, .. } => self.warnings.lock().push(message.to_owned()),
            _ => {}
        }
    }
}

struct Project {
    directory: tempfile::TempDir,
    options: RunOptions,
    recorder: Arc<Recorder>,
}

impl Project {
    fn new(files: &[(&str, &str)]) -> Self {
        let options = RunOptions {
            jobs: 4,
            ..RunOptions::default()
        };
        let project = Self {
            directory: tempfile::tempdir().unwrap(),
            options,
            recorder: Arc::default(),
        };
        files.iter().for_each(|(path, text)| project.write(path, text));
        project
    }

    fn path(&self, path: &str) -> PathBuf {
        self.directory.path().join(path)
    }

    fn write(&self, path: &str, text: &str) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        fs::write(self.path(path), text).unwrap();
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).unwrap_or_else(|_| "missing".to_owned())
    }

    fn shell(&self, script: &str) {
        let mut shell = std::process::Command::new("sh");
        assert!(
            shell
                .args(["-ec", script])
                .current_dir(self.path(""))
                .status()
                .unwrap()
                .success(),
            "{script}"
        );
    }

    fn graph(&self, actions: &[Action]) -> Graph {
        Graph::new(self.directory.path(), actions.to_vec()).unwrap()
    }

    fn executor(&self) -> Executor {
        Executor::new(self.options.clone(), self.recorder.clone())
    }

    /// Builds, and returns each action's state with its reasons.
    fn build(&self, actions: &[Action]) -> Vec<String> {
        describe(&self.executor().run(&self.graph(actions), &CancelToken::default()))
    }

    fn warnings(&self) -> String {
        std::mem::take(&mut *self.recorder.warnings.lock()).join("\n")
    }

    fn log(&self) -> String {
        String::from_utf8(std::mem::take(&mut *self.recorder.log.lock())).unwrap()
    }

    /// Returns the content, the executable bit or the link target of everything below a directory.
    fn tree(&self, directory: &str) -> BTreeMap<PathBuf, String> {
        let (mut found, mut pending) = (BTreeMap::new(), vec![self.path(directory)]);
        while let Some(path) = pending.pop() {
            let Ok(metadata) = path.symlink_metadata() else {
                continue;
            };
            let text = if metadata.is_dir() {
                pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
                continue;
            } else if metadata.is_symlink() {
                format!("-> {}", path.read_link().unwrap().display())
            } else {
                format!(
                    "{:o} {}",
                    metadata.permissions().mode() & 0o100,
                    String::from_utf8_lossy(&fs::read(&path).unwrap())
                )
            };
            found.insert(path.strip_prefix(self.directory.path()).unwrap().to_owned(), text);
        }
        found
    }
}

fn describe(result: &BuildResult) -> Vec<String> {
    let describe = |action: &ActionResult| {
        let causes: Vec<_> = action
            .error
            .iter()
            .cloned()
            .chain(action.reasons.iter().map(Reason::to_string))
            .collect();
        format!("{} {}", action.state.as_str(), causes.join(", "))
            .trim()
            .to_owned()
    };
    result.actions.iter().map(describe).collect()
}

fn strings(items: &[&str]) -> Vec<String> {
    items.iter().map(|item| (*item).to_owned()).collect()
}

/// Returns a task in the package that its ID names before `#`.
fn task(id: &str, script: &str, dependencies: &[&str], outputs: &[&str]) -> Action {
    let (mut action, mut command) = (Action::default(), Command::default());
    command.directory = id.split('#').next().unwrap().to_owned();
    command.arguments = strings(&["sh", "-ec", script]);
    command.pass_through_env = Arc::new([("PATH".into(), std::env::var_os("PATH").unwrap())].into());
    action.id = id.to_owned();
    action.dependencies = strings(dependencies);
    action.inputs = vec![Arc::new(FileSet::Sources {
        directory: command.directory.clone(),
        exclude: Vec::new(),
    })];
    action.outputs = Outputs::Globs {
        include: strings(outputs),
        exclude: Vec::new(),
    };
    action.operation = Operation::Run(command);
    (action.inherits_keys, action.is_cacheable) = (true, true);
    action
}

fn set_variable(action: &mut Action, value: &str) {
    let Operation::Run(command) = &mut action.operation else {
        panic!("not a command")
    };
    command.env.insert("MODE".to_owned(), value.into());
}

fn wait_until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn is_alive(pid: &str) -> bool {
    fs::read_to_string(Path::new("/proc").join(pid.trim()).join("stat")).is_ok_and(|status| !status.contains(") Z "))
}

//! Shared helpers for booting a test guest and waiting for its output.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use qd_vm::model::VmConfig;
use qd_vm::{Machine, Options, StopReason, VmError};

/// A generous timeout for loaded hosts.
pub(crate) const LIMIT: Duration = Duration::from_secs(300);

/// Returns whether machines can run here, and reports a skip otherwise.
pub(crate) fn can() -> bool {
    if let Err(e) = qd_vm::host() {
        qd_test_support::skip(e);
        return false;
    }
    if qd_vm_guest::test().is_none() {
        qd_test_support::skip("the C compiler could not build the guests");
        return false;
    }
    true
}

/// A machine with what it needs on disk.
pub(crate) struct Rig {
    pub(crate) machine: Machine,
    _dir: tempfile::TempDir,
    news: Arc<(Mutex<u64>, Condvar)>,
    from: u64,
    text: String,
}

pub(crate) fn write(dir: &Path, name: &str, bytes: &[u8]) -> PathBuf {
    let path = dir.join(name);
    std::fs::File::create(&path).unwrap().write_all(bytes).unwrap();
    path
}

impl Rig {
    /// Boots a guest with a command line; `more` are further keys of the configuration, `DIR` the directory.
    pub(crate) fn boot(image: &[u8], args: &str, dir: tempfile::TempDir, more: &str) -> Rig {
        let kernel = write(dir.path(), "kernel", image);
        let more = more.replace("DIR", dir.path().to_str().unwrap());
        // Keys of the boot source go before the first semicolon, others behind it.
        let (boot, rest) = more.split_once(';').unwrap_or(("", &more));
        let text =
            format!(r#"{{"boot-source": {{"kernel_image_path": {kernel:?}, "boot_args": {args:?}{boot}}}{rest}}}"#);
        Rig::config(&VmConfig::read(&text).unwrap(), dir)
    }

    pub(crate) fn config(config: &VmConfig, dir: tempfile::TempDir) -> Rig {
        Rig::with(dir, |options| Machine::build(config, options))
    }

    /// Lets a machine run that is made with these options.
    pub(crate) fn with(dir: tempfile::TempDir, make: impl FnOnce(Options) -> Result<Machine, VmError>) -> Rig {
        let news = Arc::new((Mutex::new(0), Condvar::new()));
        let bell = Arc::clone(&news);
        let watch = Arc::new(move || {
            *bell.0.lock().unwrap() += 1;
            bell.1.notify_all();
        });
        let machine = make(Options {
            watch,
            ..Options::default()
        })
        .unwrap();
        machine.resume().unwrap();
        Rig {
            machine,
            _dir: dir,
            news,
            from: 0,
            text: String::new(),
        }
    }

    pub(crate) fn test(name: &str, more: &str) -> Rig {
        let dir = tempfile::tempdir().unwrap();
        Rig::boot(qd_vm_guest::test().unwrap(), &format!("t={name}"), dir, more)
    }

    fn read(&mut self) {
        let r = self.machine.console().read(self.from, 1 << 20);
        self.from = r.next;
        self.text.push_str(&String::from_utf8_lossy(&r.bytes));
    }

    /// Waits for `wanted` in the output, and returns the output up to and including it.
    pub(crate) fn expect(&mut self, wanted: &str) -> String {
        let deadline = Instant::now() + LIMIT;
        let mut seen = self.news.0.lock().map(|n| *n).unwrap();
        loop {
            self.read();
            if let Some(at) = self.text.find(wanted) {
                let rest = self.text.split_off(at + wanted.len());
                return std::mem::replace(&mut self.text, rest);
            }
            let over = matches!(self.machine.state(), qd_vm::State::Ended(_));
            assert!(
                !over && Instant::now() < deadline,
                "no `{wanted}` in: {} ({:?})",
                self.text,
                self.machine.state()
            );
            let guard = self.news.0.lock().unwrap();
            let (guard, _) = self
                .news
                .1
                .wait_timeout_while(guard, Duration::from_secs(1), |n| *n == seen)
                .unwrap();
            seen = *guard;
        }
    }

    /// Waits for the machine to stop. Returns the reason and the remaining output.
    pub(crate) fn end(&mut self) -> (StopReason, String) {
        let end = self
            .machine
            .wait(LIMIT)
            .unwrap_or_else(|| panic!("it goes on: {:?}", self.machine));
        self.read();
        (end, std::mem::take(&mut self.text).replace('\r', ""))
    }

    pub(crate) fn say(&self, text: &str) {
        assert_eq!(self.machine.input(text.as_bytes()), text.len());
    }
}

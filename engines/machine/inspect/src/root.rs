//! The root of the machine's files, parts of which a test can replace.

use std::{
    path::{Component, Path, PathBuf},
    sync::{LazyLock, OnceLock},
};

use rustix::process::{getegid, geteuid, getgid, getuid};

use crate::Dir;

/// The environment variable with which a test names the directory for [`Root::replaced_by`].
///
/// The root helper clears its environment, and so never has it.
const ROOT_VARIABLE: &str = "QD_TEST_ROOT";

static INSTALLED: OnceLock<Root> = OnceLock::new();
static FROM_ENVIRONMENT: LazyLock<Root> = LazyLock::new(|| match std::env::var_os(ROOT_VARIABLE) {
    Some(directory) if Path::new(&directory).is_absolute() && !has_more_rights_than_its_user() => {
        Root::replaced_by(directory)
    }
    _ => Root::default(),
});

/// The place where the machine's files are read. The default is the machine itself.
#[derive(Debug, Clone, Default)]
pub struct Root {
    replacement: Option<PathBuf>,
}

impl Root {
    /// Returns a root in which each entry two levels below `directory` replaces the machine's, with all that is in it.
    ///
    /// Examples are `proc/loadavg`, `proc/pressure`, `proc/4242` and `var/log`. Everything else is still the machine's,
    /// so a test sees the processes that it starts.
    pub fn replaced_by(directory: impl Into<PathBuf>) -> Self {
        Self {
            replacement: Some(directory.into()),
        }
    }

    /// Returns the root that this process reads: the installed one, that of `QD_TEST_ROOT`, or the machine's.
    #[must_use]
    pub fn current() -> &'static Self {
        INSTALLED.get().unwrap_or_else(|| &FROM_ENVIRONMENT)
    }

    /// Sets the root of all threads for the rest of a test program's run. Only the first call runs `create`.
    pub fn install(create: impl FnOnce() -> Self) -> &'static Self {
        INSTALLED.get_or_init(create)
    }

    /// Returns where an absolute path of the machine is read.
    pub fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        let replaced = self.replacement.as_ref().and_then(|directory| {
            let relative = path.strip_prefix("/").ok()?;
            let mut parts = relative.components();
            let (Component::Normal(first), Component::Normal(second)) = (parts.next()?, parts.next()?) else {
                return None;
            };
            let is_replaced = directory.join(first).join(second).symlink_metadata().is_ok();
            is_replaced.then(|| directory.join(relative))
        });
        replaced.unwrap_or_else(|| path.to_owned())
    }

    /// Opens a directory for repeated reads. In one such as `/proc`, the replaced entries apply.
    pub fn open(&self, path: impl AsRef<Path>) -> Dir {
        let path = path.as_ref();
        let dir = Dir::open(&self.path(path));
        match (&self.replacement, path.strip_prefix("/")) {
            (Some(directory), Ok(name)) if name.components().count() == 1 => dir.with_overlay(&directory.join(name)),
            _ => dir,
        }
    }
}

/// Returns where an absolute path of the machine, such as `/var/log`, is read under the current [`Root`].
pub fn path(path: impl AsRef<Path>) -> PathBuf {
    Root::current().path(path)
}

/// Returns whether the executable is set-ID or has capabilities. Its user must then not choose the files that it reads.
fn has_more_rights_than_its_user() -> bool {
    let is_set_id = getuid() != geteuid() || getgid() != getegid();
    let lacks_capabilities = || rustix::thread::capabilities(None).is_ok_and(|sets| sets.permitted.is_empty());
    is_set_id || !(getuid().is_root() || lacks_capabilities())
}

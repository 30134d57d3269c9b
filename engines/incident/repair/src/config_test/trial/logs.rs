//! Collects the lines that the copy logs. A daemon reports most failures there, and not on its standard error.

use std::{
    fs::{self, File, Permissions},
    io::{self, Write},
    os::unix::{fs::PermissionsExt, net::UnixDatagram},
    path::{Path, PathBuf},
};

use qd_inspect::files::open_regular;
use rustix::mount::{self, MountFlags};

use crate::config_test::{
    job::{output_file, read_end},
    sandbox::SCRATCH,
};

const SYSLOG_SOCKET: &str = "/dev/log";
/// A copy that floods its log must not keep the trial from ending.
const MAX_MESSAGES_PER_POLL: usize = 1024;

/// Puts a new socket in the place of the syslog daemon's.
fn replace_syslog_socket() -> io::Result<UnixDatagram> {
    mount::mount("tmpfs", SCRATCH, "tmpfs", MountFlags::empty(), c"mode=700,size=4k")?;
    let path = Path::new(SCRATCH).join("log");
    let socket = UnixDatagram::bind(&path)?;
    socket.set_nonblocking(true)?;
    fs::set_permissions(&path, Permissions::from_mode(0o666))?;
    mount::mount_bind(&path, SYSLOG_SOCKET)?;
    Ok(socket)
}

/// The logs of the copy, inside its sandbox.
pub(super) struct CopyLogs {
    /// Both its outputs, to which its syslog messages are added.
    pub(super) output: File,
    syslog: Option<UnixDatagram>,
    files: Vec<PathBuf>,
}

impl CopyLogs {
    /// Starts to collect them. Of `paths`, only those count that are new or `emptied`: the real server writes the others.
    pub(super) fn start(paths: &[PathBuf], emptied: &[PathBuf]) -> io::Result<Self> {
        let syslog = Path::new(SYSLOG_SOCKET).exists().then(replace_syslog_socket);
        let new = paths
            .iter()
            .filter(|path| qd_os::mounts::responds(path) && !path.exists());
        let empty = emptied
            .iter()
            .filter(|path| path.metadata().is_ok_and(|file| file.len() == 0));
        Ok(Self {
            output: output_file()?,
            syslog: syslog.transpose()?,
            files: new.chain(empty).cloned().collect(),
        })
    }

    /// Moves the waiting syslog messages to the output. A sender blocks while a few are waiting.
    pub(super) fn poll(&self) -> io::Result<()> {
        let mut buffer = [0; 4096];
        for _ in 0..MAX_MESSAGES_PER_POLL {
            let Some(Ok(length)) = self.syslog.as_ref().map(|socket| socket.recv(&mut buffer)) else {
                break;
            };
            let message = String::from_utf8_lossy(&buffer[..length]);
            // It starts with its priority, such as `<3>`.
            let text = message.split_once('>').map_or(&*message, |(_, text)| text);
            writeln!(&self.output, "{}", text.trim_end_matches(['\n', '\0']))?;
        }
        Ok(())
    }

    /// Returns the end of each file, and then that of the output.
    pub(super) fn text(&self) -> io::Result<String> {
        let read = |path: &PathBuf| read_end(&open_regular(path.to_str()?).ok()?).ok();
        Ok(String::from_iter(self.files.iter().filter_map(read)) + &read_end(&self.output)?)
    }
}

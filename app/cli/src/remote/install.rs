//! Copies a qd binary into the user's home on a host that has none.
//!
//! The host reports its platform, then reads a checksum and the binary, which has no symbols and is compressed if the
//! host has gzip. The copy gets its name only when the checksum matches and it runs there.

use std::{
    io::{self, BufRead, BufReader, IsTerminal, Read, Write},
    path::PathBuf,
    process::{Child, Stdio},
};

use qd_command::{Failure, ResultExt, output::print_stderr};
use qd_core::Bytes;
use qd_os::text::{escape_controls, shell_quote};
use qd_ssh::{Connection, Executable};

use crate::cli::AttachArgs;

/// Starts the line on which [`SCRIPT`] reports the system, the architecture, the decoder and the destination.
const MARKER: &str = "qd-install: ";
/// Runs on the host. It is one line without `!`, so that csh passes it to sh unchanged.
const SCRIPT: &str = concat!(
    r#"dir=$HOME/.local/bin; new=$dir/.qd.$$; decoder=cat; option=; "#,
    r#"if command -v gzip >/dev/null; then decoder=gzip; option=-dc; fi; "#,
    r#"echo; echo "qd-install: $(uname -s) $(uname -m) $decoder $dir/qd"; "#,
    r#"read -r want || exit 0; "#,
    r#"if [ -e "$dir/qd" ]; then exit 10; fi; "#,
    r#"trap "exit 11" HUP INT TERM PIPE; clean() { rm -f "$new"; }; trap clean EXIT; "#,
    r#"umask 022; mkdir -p "$dir" && $decoder $option 2>/dev/null | cat >"$new" && chmod 755 "$new" || exit 11; "#,
    r#"sum=$(sha256sum <"$new" || openssl dgst -sha256 -r <"$new") 2>/dev/null || exit 12; "#,
    r#"[ "${sum%% *}" = "$want" ] || exit 13; "#,
    r#"case $("$new" --version) in "qd "*) ;; *) exit 14 ;; esac; "#,
    r#"mv -f "$new" "$dir/qd" || exit 11"#,
);
/// Bytes that the remote shell's start-up files may print before the report.
const MAX_PREAMBLE: u64 = 1 << 20;

/// Which binary to copy, and whether the user has agreed already.
#[derive(Debug, Clone)]
pub(crate) struct Installer {
    binary: PathBuf,
    is_confirmed: bool,
}

/// The platform and install path that the host reported.
struct Target {
    system: String,
    architecture: String,
    has_gzip: bool,
    path: String,
}

impl Installer {
    pub(crate) fn from_args(args: &AttachArgs) -> Self {
        Self {
            binary: args.install_from.clone().unwrap_or_else(|| "/proc/self/exe".into()),
            is_confirmed: args.install || args.install_from.is_some(),
        }
    }

    /// Installs on `host`.
    pub(super) fn run(&self, host: &str, ssh: &Connection) -> Result<(), Failure> {
        let not_installed = |advice| Err(Failure::failed(format!("qd is not installed on {host}{advice}")));
        if !self.is_confirmed && !io::stdin().is_terminal() {
            return not_installed(": add --install to copy this binary there");
        }
        let Some(path) = self
            .copy(host, ssh)
            .context(format_args!("cannot install qd on {host}"))?
        else {
            return not_installed("; nothing was copied");
        };
        print_stderr(&format!("installed {host}:{path} (SHA-256 verified)"));
        Ok(())
    }

    /// Runs [`SCRIPT`] on the host. Returns the destination, or `None` if the user declined.
    fn copy(&self, host: &str, connection: &Connection) -> Result<Option<String>, Failure> {
        let binary = Executable::read(&self.binary)?;
        let mut ssh = connection.command(&["-C"], &format!("exec sh -c {}", shell_quote(SCRIPT)));
        let started = ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = started.context("cannot start ssh")?;
        let sent = self.send(host, &mut child, &binary);
        // Closing its input ends the script, also when nothing was sent.
        drop(child.stdin.take());
        let status = child.wait()?;
        match sent? {
            Some(path) if !status.success() => Err(Failure::failed(describe_exit(status.code(), &path))),
            path => Ok(path),
        }
    }

    /// Checks the host, asks the user and sends the binary. Returns the destination, or `None` if the user declined.
    fn send(&self, host: &str, ssh: &mut Child, binary: &Executable) -> Result<Option<String>, Failure> {
        let architecture = binary.architecture;
        let target = ssh.stdout.as_mut().and_then(read_target);
        let target = target.ok_or_else(|| Failure::failed("the host did not report its platform"))?;
        if target.system != "Linux" {
            return Err(Failure::failed(format!(
                "it runs {}, and qd needs Linux",
                target.system
            )));
        }
        if target.architecture != architecture {
            return Err(Failure::failed(format!(
                "the host is {0} and the binary is for {architecture}; pass a build for {0} with --install-from FILE",
                target.architecture
            )));
        }
        let what = format!("{} to {}", Bytes(binary.bytes.len() as u64), target.path);
        if !self.is_confirmed && !confirm(&format!("qd is not installed on {host}. Copy this binary ({what})?")) {
            return Ok(None);
        }
        print_stderr(&format!("copying {what}"));
        if let Some(input) = &mut ssh.stdin {
            // A write fails when the script has ended, and its exit status has the reason.
            let _ended = writeln!(input, "{}", binary.checksum()).and_then(|()| match target.has_gzip {
                true => binary.write_compressed(input),
                false => input.write_all(&binary.bytes),
            });
        }
        Ok(Some(target.path))
    }
}

fn read_target(output: impl Read) -> Option<Target> {
    let mut lines = BufReader::new(output.take(MAX_PREAMBLE))
        .split(b'\n')
        .map_while(Result::ok);
    let line = lines.find(|line| line.starts_with(MARKER.as_bytes()))?;
    let line = String::from_utf8_lossy(&line[MARKER.len()..]);
    let line = escape_controls(&line);
    let mut words = line.splitn(4, ' ').map(str::to_owned);
    Some(Target {
        system: words.next()?,
        architecture: words.next()?,
        has_gzip: words.next()? == "gzip",
        path: words.next()?,
    })
}

fn confirm(question: &str) -> bool {
    let _closed = write!(io::stderr(), "{question} [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

/// Explains an exit status of [`SCRIPT`].
fn describe_exit(code: Option<i32>, path: &str) -> String {
    match code {
        Some(10) => format!("{path} already exists; make it executable or remove it"),
        Some(11) => format!("cannot write {path}"),
        Some(12) => "the host has neither sha256sum nor openssl to verify the copy".to_owned(),
        Some(13) => "the checksum of the copy does not match, so it was removed".to_owned(),
        Some(14) => "the binary does not run there as qd, so it was removed. The home directory must allow programs, and a \
                     dynamically linked build needs its C library: pass a release archive's binary with --install-from FILE"
            .to_owned(),
        _ => "the connection was lost".to_owned(),
    }
}

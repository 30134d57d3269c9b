//! Finds the program that serves requests on a host, and copies the collector if there is none.

use std::{
    path::{Path, PathBuf},
    pin::pin,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use qd_core::Bytes;
use qd_fleet_collector::{COMMAND, NAME};
use qd_ssh::Executable;
use tokio::sync::{Mutex, OnceCell, Semaphore, watch};

use super::{Channel, Host, HostError, Result, SETUP_TIMEOUT, collector::UNSUPPORTED_SERIES, within};
use crate::{QuestionKind, Settings, printable, questions::INSTALL_ID};

const MAX_COPIES: usize = 16;
/// Only this many copies run during their head start. Fast ones then finish in turn, and slow ones delay no other.
const MAX_STARTING_COPIES: usize = 2;
const HEAD_START: Duration = Duration::from_secs(1);
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const CHUNK_BYTES: usize = 64 << 10;
/// On a closer host, unpacking takes longer than it saves.
const MIN_ROUND_TRIP_TO_COMPRESS: Duration = Duration::from_millis(3);
/// A busy machine lengthens most round trips, so the shortest of these counts.
const ROUND_TRIP_SAMPLES: usize = 10;

/// Returns a script that prints the platform, and then the path of the host's qd if that has a supported collector.
fn examination_script() -> String {
    let unsupported = UNSUPPORTED_SERIES.map(|series| format!("'{NAME} {series}'*")).join("|");
    format!(
        r#"uname -s; uname -m; id -u; if command -v gzip >/dev/null; then echo gzip; else echo; fi
        for p in "$(command -v qd)" "$HOME/.local/bin/qd"; do
          [ -f "$p" ] && [ -x "$p" ] || continue
          case $("$p" {COMMAND} version) in {unsupported}) ;; '{NAME} '*) printf '%s\n' "$p"; break ;; esac
        done"#
    )
}

/// What can run on a host.
#[derive(Debug, Clone)]
pub(crate) struct Platform {
    architecture: String,
    has_gzip: bool,
    pub(crate) is_root: bool,
    /// The path of qd or the collector, or why there is neither.
    pub(crate) program: std::result::Result<String, String>,
    /// Whether that is the host's own qd.
    pub(crate) is_own: bool,
    /// Whether a copy of the collector would help.
    pub(crate) needs_copy: bool,
}

/// A collector on this machine.
struct Package {
    path: PathBuf,
    architecture: &'static str,
    /// The checksum and the size.
    summary: OnceCell<(String, u64)>,
    /// It is kept only while a host waits for its copy.
    contents: parking_lot::Mutex<Weak<Contents>>,
}

/// The plain and the compressed bytes of a collector.
type Contents = [OnceCell<Vec<u8>>; 2];

impl Package {
    async fn read<T: Send + 'static>(&self, work: fn(Executable) -> std::io::Result<T>) -> Result<T> {
        let path = self.path.clone();
        let read = move || work(Executable::read(&path).map_err(std::io::Error::other)?);
        let result = tokio::task::spawn_blocking(read)
            .await
            .unwrap_or_else(|error| Err(error.into()));
        result.map_err(|error| HostError::Request(error.to_string()))
    }

    async fn summary(&self) -> Result<&(String, u64)> {
        let read = || self.read(|file| Ok((file.checksum(), file.bytes.len() as u64)));
        self.summary.get_or_try_init(read).await
    }

    fn contents(&self) -> Arc<Contents> {
        let mut known = self.contents.lock();
        let contents = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&contents);
        contents
    }

    async fn bytes<'a>(&self, contents: &'a Contents, is_compressed: bool) -> Result<&'a Vec<u8>> {
        let compress = |file: Executable| {
            let mut bytes = Vec::new();
            file.write_compressed(&mut bytes).map(|()| bytes)
        };
        let read = || self.read(if is_compressed { compress } else { |file| Ok(file.bytes) });
        contents[usize::from(is_compressed)].get_or_try_init(read).await
    }

    /// Returns shell code that sets `file` to the copy's path, and defines `is_intact FILE`. openssl is twice as fast.
    async fn prelude(&self) -> Result<String> {
        let checksum = &self.summary().await?.0;
        Ok(format!(
            r#"dir=${{XDG_CACHE_HOME:-$HOME/.cache}}/quarterdeck; file=$dir/collector-{checksum:.16}
            is_intact() {{ sum=$(openssl dgst -sha256 -r <"$1" || sha256sum <"$1") 2>/dev/null; [ "${{sum%% *}}" = {checksum} ]; }}"#
        ))
    }
}

pub(crate) struct Installer {
    packages: Vec<Package>,
    consent: watch::Sender<Option<bool>>,
    asking: Mutex<()>,
    copies: Semaphore,
    starting_copies: Semaphore,
}

impl Installer {
    pub(crate) fn new(settings: &Settings) -> std::result::Result<Self, qd_ssh::Error> {
        let package = |path: &Path| {
            Ok(Package {
                architecture: Executable::architecture_of(path)?,
                path: path.to_owned(),
                summary: OnceCell::new(),
                contents: Default::default(),
            })
        };
        let mut packages = settings
            .collectors
            .iter()
            .map(|path| package(path))
            .collect::<std::result::Result<Vec<_>, _>>()?;
        let beside =
            ["", "-x86_64", "-aarch64"].map(|suffix| settings.executable.with_file_name(format!("{NAME}{suffix}")));
        // qd itself is the last resort, for a user who has copied only that.
        packages.extend(
            beside
                .iter()
                .chain([&settings.executable])
                .filter_map(|path| package(path).ok()),
        );
        Ok(Self {
            packages,
            consent: watch::Sender::new(settings.may_install),
            asking: Mutex::default(),
            copies: Semaphore::new(MAX_COPIES),
            starting_copies: Semaphore::new(MAX_STARTING_COPIES),
        })
    }

    fn package(&self, architecture: &str) -> Result<&Package> {
        let found = self
            .packages
            .iter()
            .find(|package| package.architecture == architecture);
        let advice = "pass one with --collector FILE";
        found.ok_or_else(|| HostError::Request(format!("there is no collector for {architecture} here; {advice}")))
    }

    pub(crate) fn allow(&self) {
        self.consent.send_replace(Some(true));
    }
}

impl Host {
    pub(super) async fn examine(&self, channel: &mut Channel) -> Result<Platform> {
        let output = channel
            .run(&examination_script(), MAX_RESPONSE_BYTES, SETUP_TIMEOUT)
            .await?;
        let mut lines = output.split(|byte| *byte == b'\n');
        let [system, architecture, uid, gzip, path] = [(); 5].map(|()| lines.next().unwrap_or_default());
        let path = Some(String::from_utf8_lossy(path).into_owned()).filter(|path| !path.is_empty());
        let mut platform = Platform {
            architecture: printable(architecture),
            has_gzip: gzip == b"gzip",
            is_root: uid == b"0",
            is_own: path.is_some(),
            program: path.ok_or_else(String::new),
            needs_copy: false,
        };
        let known_failure = self.failures.lock().install.clone();
        platform.program = match (
            platform.program,
            self.shared.installer.package(&platform.architecture),
            known_failure,
        ) {
            (_, _, Some(reason)) => Err(reason),
            (Ok(path), ..) => Ok(path),
            _ if system != b"Linux" => Err(format!("it runs {}, and the collector needs Linux", printable(system))),
            (_, Err(error), _) => Err(error.to_string()),
            (_, Ok(package), None) => {
                let check = format!(r#"[ -f "$file" ] && is_intact "$file" && "$file" {COMMAND} version >/dev/null"#);
                let script = format!(
                    "{}\n{check} && {{ touch \"$file\"; printf %s \"$file\"; }}",
                    package.prelude().await?
                );
                let cached = channel.run(&script, MAX_RESPONSE_BYTES, SETUP_TIMEOUT).await?;
                platform.needs_copy = cached.is_empty();
                let path = Some(String::from_utf8_lossy(&cached).into_owned()).filter(|path| !path.is_empty());
                path.ok_or_else(|| "it has no qd, and the collector was not copied".to_owned())
            }
        };
        Ok(platform)
    }

    /// Returns whether the collector may be copied. A fleet that is being watched does not wait for the answer.
    pub(super) async fn may_install(&self, platform: &Platform) -> bool {
        if !self.shared.is_watching {
            self.offer(platform).await;
        }
        *self.shared.installer.consent.borrow() == Some(true)
    }

    /// Offers the collector, and waits until it may be copied.
    pub(crate) async fn await_consent(&self, platform: &Platform) {
        let mut consent = self.shared.installer.consent.subscribe();
        let offer = async {
            self.offer(platform).await;
            std::future::pending().await
        };
        tokio::select! {
            () = offer => {}
            _ = async { consent.wait_for(|consent| *consent == Some(true)).await.is_ok() } => {}
        }
    }

    /// Asks the user, unless another host has.
    async fn offer(&self, platform: &Platform) -> Option<()> {
        let installer = &self.shared.installer;
        let _turn = installer.asking.lock().await;
        if installer.consent.borrow().is_some() || !self.shared.settings.is_interactive {
            return None;
        }
        let size = Bytes(installer.package(&platform.architecture).ok()?.summary().await.ok()?.1);
        let name = &self.target.name;
        let text = format!(
            "{name} has no qd. Copy the collector ({size}) to ~/.cache/quarterdeck on every host that needs it?"
        );
        let answer = self
            .shared
            .questions
            .ask(Some(INSTALL_ID), name, text, QuestionKind::Confirm)
            .await;
        installer.consent.send_replace(Some(answer.is_some()));
        Some(())
    }

    /// Copies the collector. If it cannot run there, the result says why.
    pub(super) async fn install(&self, channel: Channel, platform: &Platform) -> Result<Platform> {
        let program = match self.copy_in_turn(channel, platform).await {
            Err(HostError::Request(reason)) => Err(reason),
            Err(error @ HostError::Timeout(..)) => Err(format!("cannot copy the collector: {error}")),
            other => Ok(other?),
        };
        self.failures.lock().install = program.clone().err();
        Ok(Platform {
            program,
            needs_copy: false,
            ..platform.clone()
        })
    }

    async fn copy_in_turn(&self, channel: Channel, platform: &Platform) -> Result<String> {
        let installer = &self.shared.installer;
        let contents = installer.package(&platform.architecture)?.contents();
        let _permit = installer.copies.acquire().await;
        let starting = installer.starting_copies.acquire().await;
        let mut copy = pin!(self.copy(channel, platform, &contents));
        if let Ok(result) = tokio::time::timeout(HEAD_START, &mut copy).await {
            return result;
        }
        drop(starting);
        copy.await
    }

    /// Returns the copy's path. The file gets that name only when its checksum matches and it runs.
    async fn copy(&self, mut channel: Channel, platform: &Platform, contents: &Contents) -> Result<String> {
        let package = self.shared.installer.package(&platform.architecture)?;
        let mut is_compressed = platform.has_gzip;
        for _ in 0..ROUND_TRIP_SAMPLES {
            if !is_compressed {
                break;
            }
            let started = Instant::now();
            channel.run(":", 0, SETUP_TIMEOUT).await?;
            is_compressed = started.elapsed() >= MIN_ROUND_TRIP_TO_COMPRESS;
        }
        let (bytes, prelude) = (package.bytes(contents, is_compressed).await?, package.prelude().await?);
        let (marker, decoder) = (&channel.marker, if is_compressed { "gzip -dc" } else { "cat" });
        // The shell has read all of this before the file is sent, and exits at its end. So it never reads the file as code.
        let script = format!(
            r#"{{ {prelude}
            new=$file.{marker}; umask 077; trap 'rm -f "$new"' EXIT; trap exit HUP INT TERM PIPE
            fail() {{ rm -f "$new" 2>/dev/null; printf 'error %s\n' "$1"; exit; }}
            why=$( (mkdir -p "$dir" && echo 'exit 0' >"$new" && chmod 700 "$new") 2>&1) || fail "cannot write the collector to ~/.cache: ${{why##*: }}"
            "$new" </dev/null 2>/dev/null || fail "~/.cache does not allow programs (noexec), so the collector cannot run"
            echo ready
            why=$({decoder} 2>&1 >"$new") || fail "cannot write the collector to ~/.cache: ${{why##*: }}"
            is_intact "$new" || fail "the collector's checksum does not match there, or sha256sum and openssl are missing"
            why=$("$new" {COMMAND} version 2>&1 </dev/null) || fail "the collector does not run there: ${{why#*{marker}: }}"
            mv -f "$new" "$file" || fail "cannot rename the collector"
            find "$dir" -name 'collector-*' -type f -mtime +30 -exec rm -f {{}} + 2>/dev/null
            printf 'done %s\n' "$file"; exit; }}
"#
        );
        channel.send(script.as_bytes()).await?;
        response(&mut channel, "ready").await?;
        for chunk in bytes.chunks(CHUNK_BYTES) {
            channel.send(chunk).await?;
        }
        channel.stdin = None;
        response(&mut channel, "done ").await
    }
}

/// Returns the rest of the script's next line.
async fn response(channel: &mut Channel, prefix: &str) -> Result<String> {
    // ssh may still have megabytes to send.
    let line = within("the copy", SETUP_TIMEOUT * 4, channel.read_line(MAX_RESPONSE_BYTES)).await?;
    let Some(line) = line else {
        return Err(channel.failure().await);
    };
    let rest = line
        .strip_prefix(prefix.as_bytes())
        .map(|rest| String::from_utf8_lossy(rest).into_owned());
    rest.ok_or_else(|| HostError::Request(printable(line.strip_prefix(b"error ").unwrap_or(&line))))
}

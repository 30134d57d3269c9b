//! Finds an earlier version of a file of which no copy was kept: in git, or in a backup beside it.

use std::{
    fs,
    io::Read,
    os::unix::{fs::MetadataExt, process::CommandExt},
    path::Path,
    process::{Command, Stdio},
    sync::mpsc,
    time::{Duration, SystemTime},
};

use qd_core::Timestamp;

use crate::config_files::{EarlierVersion, FileContent, MAX_FILE_BYTES, Origin, Version, read::check_text};

const BACKUP_SUFFIXES: [&str; 6] = [".bak", ".dpkg-old", ".ucf-old", ".rpmsave", ".orig", "~"];
const GIT_TIMEOUT: Duration = Duration::from_secs(2);
/// An older commit is the file's settled state, and not a change that could explain an incident.
const MAX_COMMIT_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
/// Git stores this in place of a file of Git LFS.
const LFS_POINTER: &[u8] = b"version https://git-lfs";

/// Returns a version that differs from the file: that of git, or else a backup.
pub(crate) fn find(file: &FileContent) -> Option<EarlierVersion> {
    from_git(file).or_else(|| from_backup(file))
}

/// Returns the newest backup that has the file's owner and differs from it.
pub(crate) fn from_backup(file: &FileContent) -> Option<EarlierVersion> {
    let read = |path: String| {
        let backup = FileContent::read(&path).ok()?;
        // A link can be made by anyone, and can lead to any file of that owner.
        let own = fs::symlink_metadata(&path).ok()?;
        let is_plain = own.is_file() && own.nlink() == 1;
        (is_plain && backup.owner == file.owner && backup.bytes != file.bytes).then_some(backup)
    };
    let names = [file.path.as_str(), file.target.to_str()?];
    let paths = names
        .into_iter()
        .flat_map(|name| BACKUP_SUFFIXES.map(|suffix| format!("{name}{suffix}")));
    let newest = paths.filter_map(read).max_by_key(|backup| backup.stamp.modified)?;
    Some(EarlierVersion::from_backup(&newest))
}

/// Returns the committed version of an edited file, or else the version before a recent commit.
fn from_git(file: &FileContent) -> Option<EarlierVersion> {
    let repository = Repository::containing(file)?;
    let name = file.target.strip_prefix(repository.root).ok()?.to_str()?;
    let list = repository.run(&["rev-list", "--timestamp", "--max-count=2", "HEAD", "--", name])?;
    let list = String::from_utf8(list).ok()?;
    for line in list.lines() {
        let (seconds, commit) = line.split_once(' ')?;
        let seconds: u32 = seconds.parse().ok()?;
        let bytes = repository.run(&["cat-file", "blob", &format!("{commit}:{name}")])?;
        // The file that a filter makes of a blob is unknown, since no filter may run.
        if check_text(&bytes).is_err() || bytes.starts_with(LFS_POINTER) {
            return None;
        }
        if bytes != file.bytes {
            let version = Version {
                time: Timestamp(i64::from(seconds) * 1_000_000_000),
                owner: file.owner,
                bytes,
            };
            let origin = Origin::Git(commit.get(..7)?.to_owned());
            return Some(EarlierVersion {
                version,
                origin,
                back: 1,
            });
        }
        let committed_at = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.into());
        if committed_at.elapsed().is_ok_and(|age| age > MAX_COMMIT_AGE) {
            return None;
        }
    }
    None
}

struct Repository<'a> {
    root: &'a Path,
    /// The metadata of its `.git`.
    metadata: fs::Metadata,
}

impl<'a> Repository<'a> {
    /// Returns the nearest repository, if it belongs to the file's owner, to this user or to root.
    fn containing(file: &'a FileContent) -> Option<Self> {
        let at = |root: &'a Path| {
            let metadata = fs::symlink_metadata(root.join(".git")).ok()?;
            Some(Self { root, metadata })
        };
        let nearest = file.target.ancestors().skip(1).find_map(at)?;
        let trusted = [file.owner, rustix::process::geteuid().as_raw(), 0];
        trusted.contains(&nearest.metadata.uid()).then_some(nearest)
    }

    /// Returns the output of a plumbing command that reads only objects, and so runs no hook, filter or fsmonitor.
    fn run(&self, arguments: &[&str]) -> Option<Vec<u8>> {
        let mut command = Command::new("git");
        command
            .args(["--no-pager", "--literal-pathspecs", "--git-dir=.git"])
            .args(["-c", "core.fsmonitor=false", "-c", "core.hooksPath=/dev/null"])
            .args(arguments)
            .current_dir(self.root)
            .env_clear()
            .env("PATH", "/usr/local/bin:/usr/bin:/bin")
            // A partial clone fetches a missing object through a command that its configuration chooses.
            .env("GIT_NO_LAZY_FETCH", "1")
            .env("GIT_ALLOW_PROTOCOL", "none")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        if rustix::process::geteuid().is_root() && self.metadata.uid() != 0 {
            command.uid(self.metadata.uid()).gid(self.metadata.gid());
        }
        let mut child = command.spawn().ok()?;
        let stdout = child.stdout.take();
        let (sender, receiver) = mpsc::channel();
        let read = move || {
            let mut output = Vec::new();
            stdout?.take(MAX_FILE_BYTES + 1).read_to_end(&mut output).ok()?;
            sender.send(output).ok()
        };
        let _detached = std::thread::Builder::new().name("qd-git".to_owned()).spawn(read);
        let output = receiver.recv_timeout(GIT_TIMEOUT).ok();
        if output.is_none() {
            let _already_ended = child.kill();
        }
        child.wait().ok().filter(std::process::ExitStatus::success).and(output)
    }
}

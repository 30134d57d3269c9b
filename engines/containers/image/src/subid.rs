//! Subordinate IDs, with which an ordinary user's containers have more than one user. See subuid(5).

use std::{
    fs::{self, File},
    io,
    ops::Range,
    os::{fd::AsFd, unix::process::CommandExt},
    path::Path,
    process::{Command, Stdio},
};

use rustix::{
    process::{getegid, geteuid},
    thread::{UnshareFlags, move_into_link_name_space, unshare_unsafe},
};
use serde::{Deserialize, Serialize};

use crate::{Context, Error, Result};

const FILES: [&str; 2] = ["/etc/subuid", "/etc/subgid"];
/// The defaults of useradd(8) for the lowest subordinate ID and the length of a range.
const FIRST_ID: u32 = 100_000;
const USUAL_LENGTH: u32 = 65_536;
/// Keeps a map within the one page that the kernel accepts.
const MAX_RANGES: usize = 100;

/// The host's IDs behind those of a user namespace. ID 0 is the current user, and the ranges follow from ID 1.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdMap {
    uids: Vec<Range<u32>>,
    gids: Vec<Range<u32>>,
}

impl IdMap {
    /// Reads the current user's ranges from `/etc/subuid` and `/etc/subgid`. The error explains how to get some.
    pub fn from_system() -> Result<Self> {
        let uid = geteuid().as_raw().to_string();
        // Unlike a static C library, `id` also finds the users of LDAP and SSSD.
        let output = Command::new("id").arg("-un").output().ok();
        let name = output.and_then(|output| String::from_utf8(output.stdout).ok());
        let name = name.as_deref().map(str::trim).filter(|name| !name.is_empty());
        let name = name.unwrap_or(&uid);
        let [users, groups] =
            FILES.map(|path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned());
        let uids = parse_ranges(&users, [name, &uid], geteuid().as_raw());
        let gids = parse_ranges(&groups, [name, &uid], getegid().as_raw());
        if uids.is_empty() || gids.is_empty() {
            let (path, range) = (
                FILES[usize::from(!uids.is_empty())],
                unused_range(&format!("{users}\n{groups}")),
            );
            return Err(Error::Invalid(format!(
                "{path} has no range for {name}; add one with \
                 `sudo usermod --add-subuids {range} --add-subgids {range} {name}`"
            )));
        }
        Ok(Self { uids, gids })
    }

    /// Returns the highest user ID and the highest group ID in the namespace.
    #[must_use]
    pub fn last_ids(&self) -> (u32, u32) {
        let count = |ranges: &[Range<u32>]| ranges.iter().fold(0, |sum, range| length(range).saturating_add(sum));
        (count(&self.uids), count(&self.gids))
    }

    /// Creates a user namespace with `newuidmap` and `newgidmap`, which check that the ranges are the user's.
    #[allow(unsafe_code)]
    pub fn create_namespace(&self) -> Result<UserNamespace> {
        // The programs need a process in the namespace. This one ends when its input is closed.
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "read line"]).env_clear().stdin(Stdio::piped());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        // SAFETY: the closure makes one system call, in a child with one thread, and leaves descriptors alone.
        unsafe { command.pre_exec(|| Ok(unshare_unsafe(UnshareFlags::NEWUSER)?)) };
        let failure = |error| Error::Io("cannot create a user namespace".into(), error);
        let mut holder = command.spawn().map_err(failure)?;
        let path = format!("/proc/{}/ns/user", holder.id());
        let result = write_map("newuidmap", holder.id(), geteuid().as_raw(), &self.uids)
            .and_then(|()| write_map("newgidmap", holder.id(), getegid().as_raw(), &self.gids))
            .and_then(|()| File::open(&path).context("open", Path::new(&path)));
        let _ = holder.wait();
        result.map(UserNamespace)
    }
}

fn length(range: &Range<u32>) -> u32 {
    range.end.saturating_sub(range.start)
}

fn parse_line(line: &str) -> Option<(&str, Range<u32>)> {
    let mut fields = line.trim().split(':');
    let (owner, start) = (fields.next()?, fields.next()?.parse::<u32>().ok()?);
    Some((owner, start..start.checked_add(fields.next()?.parse().ok()?)?))
}

/// Returns `FIRST-LAST` for a range after all those in `text`. Users who shared one could read each other's files.
fn unused_range(text: &str) -> String {
    let ends = text.lines().filter_map(parse_line).map(|(_, range)| range.end);
    let first = ends.fold(FIRST_ID, u32::max);
    format!("{first}-{}", first.saturating_add(USUAL_LENGTH - 1))
}

/// Returns the ranges of `owners` in the file's order. The kernel refuses overlaps, so the later range is skipped.
fn parse_ranges(text: &str, owners: [&str; 2], own_id: u32) -> Vec<Range<u32>> {
    let mut ranges: Vec<Range<u32>> = Vec::new();
    for (_, range) in text
        .lines()
        .filter_map(parse_line)
        .filter(|(owner, _)| owners.contains(owner))
    {
        let overlaps = |other: &Range<u32>| range.start < other.end && other.start < range.end;
        if !range.is_empty() && !range.contains(&own_id) && !ranges.iter().any(overlaps) && ranges.len() < MAX_RANGES {
            ranges.push(range);
        }
    }
    ranges
}

fn write_map(program: &str, pid: u32, own_id: u32, ranges: &[Range<u32>]) -> Result<()> {
    let (mut numbers, mut next) = (vec![pid, 0, own_id, 1], 1_u32);
    for range in ranges {
        numbers.extend([next, range.start, length(range)]);
        next = next.saturating_add(length(range));
    }
    match Command::new(program).args(numbers.iter().map(u32::to_string)).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(Error::Invalid(format!(
            "{program} failed: {}",
            String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ")
        ))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Error::Invalid(format!(
            "{program} not found; install the package uidmap (shadow-utils on Fedora)"
        ))),
        Err(error) => Err(error).context("run", Path::new(program)),
    }
}

/// A user namespace in which the current user is root.
#[derive(Debug)]
pub struct UserNamespace(File);

impl UserNamespace {
    /// Moves this process, which must have one thread, into the namespace.
    pub fn enter(&self) -> io::Result<()> {
        Ok(move_into_link_name_space(self.0.as_fd(), None)?)
    }

    /// Makes `command` run in the namespace.
    #[allow(unsafe_code)]
    pub fn apply_to(&self, command: &mut Command) -> io::Result<()> {
        let copy = Self(self.0.try_clone()?);
        // SAFETY: the closure makes one system call and does not allocate.
        unsafe { command.pre_exec(move || copy.enter()) };
        Ok(())
    }

    /// Removes a directory with files of subordinate IDs, which the user cannot remove from outside.
    fn remove_tree(&self, path: &Path) -> Result<()> {
        let mut command = Command::new("rm");
        command.args(["-rf", "--"]).arg(path);
        let output = self.apply_to(&mut command).and_then(|()| command.output());
        let output = output.context("run", Path::new("rm"))?;
        if output.status.success() {
            return Ok(());
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        Err(Error::Invalid(errors.lines().next().unwrap_or("rm failed").to_owned()))
    }
}

/// Removes a directory that the user was not permitted to remove, with the user's subordinate IDs.
pub fn remove_as_subordinate(path: &Path) -> Result<()> {
    let removed = IdMap::from_system().and_then(|map| map.create_namespace()?.remove_tree(path));
    removed.map_err(|error| {
        Error::Invalid(format!(
            "cannot remove {}: permission denied, also with subordinate IDs ({error}); \
             restore the IDs that it was created with, or remove it as root",
            path.display()
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_found_by_name_or_id_and_never_overlap() {
        let text = "# comment\nbob:100000:65536\nann:300000:1000\n1000:200000:10\n1000:300500:1000\n\
                    ann:900:200\nann:5:0\nann:4294967000:1000\nann:x:1\nann\nanna:7:7\n";
        let uids = parse_ranges(text, ["ann", "1000"], 1000);
        assert_eq!(uids, [300_000..301_000, 200_000..200_010]);
        let gids = parse_ranges(text, ["bob", "1001"], 1001);
        assert_eq!(IdMap { uids, gids }.last_ids(), (1010, 65536));
        assert_eq!(unused_range(text), "301500-367035");
        assert_eq!(unused_range(""), "100000-165535");
    }
}

//! Turns an `ssh://` location with ranges and wildcards into a source for each file on each host.

use std::io::{self, BufRead, BufReader, Read};
use std::process::Stdio;

use qd_logs_entry::{Error, Result};
use qd_ssh::{CONNECT_TIMEOUT, Connection, Destination, Purpose, Url, has_wildcard, quote_glob};

use crate::directory::is_log;
use crate::origin::denied_directories_script;
use crate::view::View;

/// The most hosts in one location, and the most files that a pattern may match on one. Each file needs an ssh.
const MAX_HOSTS: usize = 64;
const MAX_FILES: usize = 64;
const MAX_LISTING_BYTES: u64 = 1 << 20;
/// Starts each line of a listing, and ends it.
const MARKER: &str = "qd-file:";

/// The matches of a pattern on one host.
#[derive(Default)]
struct Listing {
    /// The locations of the logs.
    files: Vec<String>,
    /// A message for each other match, and for each directory that could not be searched.
    skipped: Vec<String>,
}

impl Listing {
    /// Adds a line of [`listing_script`]: a word or the first bytes in decimal, and then the path.
    fn add(&mut self, host: &Destination, line: &str) {
        let Some(start) = line.find('/') else { return };
        let (kind, path) = line.split_at(start);
        let head = Vec::from_iter(kind.split_whitespace().flat_map(str::parse::<u8>));
        let reason = match kind {
            "denied" => "permission denied",
            "directory" => "is a directory",
            "other" => "not a regular file",
            _ if !head.is_empty() && !is_log(path, &head) => "binary file",
            _ => return self.files.push(format!("ssh://{host}{path}")),
        };
        self.skipped.push(format!(
            "skipped ssh://{host}{}: {reason}",
            qd_os::text::escape_line(path)
        ));
    }

    /// Reports the skipped matches to a view, and returns the others.
    fn into_files(self, view: &View) -> Vec<String> {
        self.skipped
            .into_iter()
            .for_each(|text| view.shared().publisher.report_skipped(text));
        self.files
    }
}

/// An input that only fails, so that a query reports it as left out.
struct Failed(String);

impl Read for Failed {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::Error::other(self.0.clone()))
    }
}

/// Returns the commands that list a pattern, or a directory if `path` ends with a slash.
fn listing_script(path: &str) -> String {
    // As for local files, only those of a directory are checked for binary content.
    let (pattern, max_checked) = if path.ends_with('/') {
        (format!("{path}*"), 4 * MAX_FILES)
    } else {
        (path.to_owned(), 0)
    };
    // A link such as `current` is left out if its file matches too.
    format!(
        "echo; show() {{ printf '{MARKER}%s%s\\n' \"$1\" \"$2\"; }}; denied() {{ show denied \"$1\"; }}; {}set -- {}; \
         for f; do if [ -d \"$f\" ]; then show directory \"$f\"; elif [ -f \"$f\" ]; then \
         if [ -L \"$f\" ]; then for g; do [ -L \"$g\" ] || if [ \"$f\" -ef \"$g\" ]; then continue 2; fi; done; fi; \
         h=; [ $# -gt {max_checked} ] || h=$(echo $(od -An -v -tu1 -N512 \"$f\" 2>/dev/null)); show \"$h\" \"$f\"; \
         elif [ -e \"$f\" ] || [ -L \"$f\" ]; then show other \"$f\"; fi; done; echo {MARKER}",
        denied_directories_script(&pattern),
        quote_glob(&pattern)
    )
}

/// Returns the files of a host, or why there are none.
fn list(destination: &Destination, path: &str) -> std::result::Result<Listing, String> {
    let (script, host) = (listing_script(path), destination.clone());
    let remote = format!("exec sh -c {}", qd_os::text::shell_quote(&script));
    let mut ssh = Connection::new(destination, Purpose::Read, CONNECT_TIMEOUT).background(None, Some(&remote));
    let started = ssh
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = started.map_err(|error| format!("cannot start ssh: {error}"))?;
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let (sender, listed) = std::sync::mpsc::channel();
    let read = move || {
        let lines = BufReader::new(stdout?.take(MAX_LISTING_BYTES)).split(b'\n');
        let mut listing = Listing::default();
        for line in lines.map_while(io::Result::ok) {
            match String::from_utf8_lossy(&line).strip_prefix(MARKER) {
                Some("") => return sender.send(Ok(listing)).ok(),
                line => listing.add(&host, line.unwrap_or_default()),
            }
        }
        let mut message = String::new();
        stderr?.take(MAX_LISTING_BYTES).read_to_string(&mut message).ok()?;
        let cause = message.lines().next_back().unwrap_or("the connection was lost");
        sender.send(Err(format!("ssh failed: {cause:.300}"))).ok()
    };
    let reading = std::thread::Builder::new().spawn(read);
    let listed = reading.ok().and_then(|_| listed.recv_timeout(CONNECT_TIMEOUT * 2).ok());
    let _has_exited = child.kill();
    let _killed_or_done = child.wait();
    let listing = listed.unwrap_or_else(|| Err("ssh timed out".to_owned()))?;
    match (listing.files.len(), listing.skipped.first()) {
        (0, None) => Err("no file matches".to_owned()),
        (0, Some(skipped)) => Err(format!("no file matches; {skipped}")),
        (1..=MAX_FILES, _) => Ok(listing),
        (count, _) => Err(format!("{count} files match, but the limit is {MAX_FILES}")),
    }
}

impl View {
    pub(crate) fn add_remote(&self, text: &str, url: Url<'_>) -> Result<Vec<u32>> {
        let invalid = |reason: String| Error::Location {
            location: text.to_owned(),
            reason,
        };
        let hosts = url.destinations().map_err(|error| invalid(error.to_string()))?;
        if hosts.len() > MAX_HOSTS {
            return Err(invalid(format!("more than {MAX_HOSTS} hosts: use qd fleet logs")));
        }
        let name = |host: &Destination, path: &str| format!("ssh://{host}{path}");
        let is_directory = url.path.len() > 1 && url.path.ends_with('/');
        if !has_wildcard(url.path) && !is_directory {
            let add = |host| self.add_program(&name(host, url.path), None);
            return hosts.iter().map(add).collect();
        }
        let cannot_start = |error: io::Error| invalid(format!("cannot start a thread: {error}"));
        let (mut ids, mut listings) = (Vec::new(), Vec::new());
        for host in hosts {
            let (pattern, location) = (url.path.to_owned(), name(&host, url.path));
            let locations = move || list(&host, &pattern);
            if self.shared().is_for_queries {
                listings.push((
                    location,
                    std::thread::Builder::new().spawn(locations).map_err(cannot_start)?,
                ));
                continue;
            }
            // This source stands for the files until they are known, and stays to show why there are none.
            let (id, pipe) = self.add_pipe(&location, Box::new(io::empty()))?;
            let view = self.downgrade();
            let replace = move || {
                let (found, view) = (locations(), view.upgrade()?);
                view.shared().sources.get(id).ok()?;
                let found = found.map(|listing| listing.into_files(&view));
                let add = |file: &String| {
                    view.add_program(file, None)
                        .map(drop)
                        .map_err(|error| error.to_string())
                };
                // One file that cannot be added does not keep the others out.
                match found.and_then(|files| Vec::from_iter(files.iter().map(add)).into_iter().collect()) {
                    Ok(()) => view.remove(id).ok()?,
                    Err(reason) => pipe.finish(reason),
                }
                Some(())
            };
            std::thread::Builder::new().spawn(replace).map_err(cannot_start)?;
            ids.push(id);
        }
        for (location, listing) in listings {
            let fail = |reason: String| self.add_reader(&location, Box::new(Failed(reason)));
            match listing.join().unwrap_or_else(|_| Err("the listing failed".to_owned())) {
                Ok(listing) => {
                    for file in listing.into_files(self) {
                        ids.push(self.add_program(&file, None).or_else(|error| fail(error.to_string()))?);
                    }
                }
                Err(reason) => ids.push(fail(reason)?),
            }
        }
        Ok(ids)
    }
}

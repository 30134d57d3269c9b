//! Lists a service's configuration files, the likeliest to need an edit first, each with the line in question.

use std::{cmp::Reverse, collections::HashSet, fs, io, path::Path, time::Duration};

use qd_core::{HumanDuration, Timestamp};
use qd_diagnosis::{Endpoint, Step};
use qd_host_model::Container;
use qd_inspect::files::modified;
use qd_services::settings::Launch;

use crate::config_files::{MountedFile, mounted_configuration};
use crate::{
    command::is_trusted_launch,
    compose::definition_files,
    manager::{Manager, user_unit_launch},
    resolve::ManagedService,
};

/// An edit often has no effect until the next restart, which may be a day later.
const RECENT_CHANGE: Duration = Duration::from_secs(24 * 3600);
const MAX_FILE_BYTES: u64 = 1 << 20;
/// A shorter word of a finding, such as `port` or `user`, is a setting only by chance.
const MIN_SETTING_CHARS: usize = 8;

/// A file and line that an error names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mention {
    /// The path as the message has it.
    pub path: String,
    /// The line, counted from 1.
    pub line: Option<u64>,
}

impl Mention {
    /// Parses `PATH` or `PATH:LINE`.
    pub fn parse(text: &str) -> Self {
        let numbered = text
            .rsplit_once(':')
            .and_then(|(path, line)| Some((path, line.parse().ok()?)));
        Self {
            path: numbered.map_or(text, |(path, _)| path).to_owned(),
            line: numbered.map(|(_, line)| line),
        }
    }
}

/// The way in which a change of a file takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileRole {
    /// The program reads it, and may do so again while it runs.
    Configuration,
    /// Its manager reads it to start the program: a unit, a Compose file or a file of variables.
    Definition,
}

/// One of a service's files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownFile {
    /// The path on this machine.
    pub path: String,
    /// The path in the service's container, which is the one in its log.
    inner_path: Option<String>,
    /// The way in which a change of it takes effect.
    pub role: FileRole,
    /// Whether it is only its program's usual file, which this service may not read.
    pub is_presumed: bool,
    /// The party that has chosen the path, if that is neither root nor this user. It could have named any file.
    pub(crate) named_by: Option<&'static str>,
}

impl KnownFile {
    fn new(path: impl Into<String>, role: FileRole) -> Self {
        Self {
            path: path.into(),
            inner_path: None,
            role,
            is_presumed: false,
            named_by: None,
        }
    }

    /// Returns whether a path names it, also through a link. A relative path is compared with its end.
    pub fn is_named(&self, path: &str) -> bool {
        let mut own = [&self.path].into_iter().chain(&self.inner_path);
        let target = |path: &str| fs::canonicalize(path).ok().filter(|_| path.starts_with('/'));
        own.any(|own| Path::new(own).ends_with(path.trim_start_matches("./")))
            || target(path).is_some_and(|named| Some(named) == target(&self.path))
    }
}

/// Returns whether a file exists, or may exist in a directory that is closed to this user.
fn may_exist(path: &str) -> bool {
    match fs::metadata(path) {
        Ok(metadata) => metadata.is_file(),
        Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
    }
}

fn mounted_files(container: &Container) -> Vec<KnownFile> {
    let known = |file: MountedFile| KnownFile {
        inner_path: Some(file.inner_path),
        ..KnownFile::new(file.path, FileRole::Configuration)
    };
    mounted_configuration(container).into_iter().map(known).collect()
}

/// The evidence that a file needs the edit, the weakest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Clue {
    /// A package owns it and would overwrite an edit, or the service may not read it.
    Packaged,
    None,
    /// A message has its path without a line, which may be for any reason.
    Named,
    Changed(Timestamp),
    /// It has a port or setting of a finding. The time is that of a recent change.
    HasTerm(Option<Timestamp>),
    /// An error names one of its lines. The first of several errors counts most.
    Mentioned(Reverse<usize>),
}

/// A file that the user may want to edit.
#[derive(Debug)]
pub struct Candidate {
    /// The file.
    pub file: KnownFile,
    /// The line that an error names, or that has a port or setting of a finding.
    pub line: Option<u64>,
    /// The start of its service in a Compose file.
    pub section_line: Option<u64>,
    /// Whether it was modified recently.
    pub has_changed: bool,
    pub(crate) is_mentioned: bool,
    /// The reason for its rank, in a few words.
    pub remark: String,
    clue: Clue,
}

/// Returns the first line that has one of these ports, or that sets one of these settings, with that term.
fn find_term<'a>(text: &str, terms: &'a [String]) -> Option<(u64, &'a str)> {
    let has_term = |line: &str, term: &str| {
        let is_separator = |letter: char| !letter.is_alphanumeric() && !"_-".contains(letter);
        let code = line.split('#').next().unwrap_or_default();
        let mut words = code
            .split(is_separator)
            .filter(|word| word.contains(char::is_alphanumeric));
        if term.starts_with(|letter: char| letter.is_ascii_digit()) {
            words.any(|word| word == term)
        } else {
            words.next() == Some(term)
        }
    };
    terms.iter().find_map(|term| {
        let index = text.lines().position(|line| has_term(line, term))?;
        Some((index as u64 + 1, term.as_str()))
    })
}

fn candidate(file: KnownFile, mentions: &[Mention], terms: &[String], now: Timestamp) -> Candidate {
    let metadata = fs::metadata(&file.path).ok();
    let is_small = metadata
        .as_ref()
        .is_some_and(|metadata| metadata.len() <= MAX_FILE_BYTES);
    let text = is_small
        .then(|| fs::read_to_string(&file.path).ok())
        .flatten()
        .unwrap_or_default();
    let changed_at = metadata
        .as_ref()
        .map(modified)
        .filter(|time| now.since(*time) < RECENT_CHANGE);
    let term = find_term(&text, terms);
    let mention = mentions
        .iter()
        .enumerate()
        .filter(|(_, mention)| file.is_named(&mention.path))
        .min_by_key(|(_, mention)| mention.line.is_none());
    let mut remarks = Vec::from_iter(file.is_presumed.then(|| "the usual file; it may not use it".to_owned()));
    remarks.extend(mention.map(|_| "named in an error".to_owned()));
    remarks.extend(term.map(|(_, term)| format!("has {term}")));
    let age = |time| HumanDuration(Duration::from_secs(now.since(time).as_secs()));
    remarks.extend(changed_at.map(|time| format!("changed {} ago", age(time))));
    remarks.extend(file.named_by.map(|party| format!("path from {party}")));
    let clue = match (mention, term, changed_at) {
        (Some((index, Mention { line: Some(_), .. })), ..) => Clue::Mentioned(Reverse(index)),
        (_, Some(_), time) => Clue::HasTerm(time),
        (Some(_), None, time) => time.map_or(Clue::Named, Clue::Changed),
        _ if file.is_presumed => Clue::Packaged,
        _ if file.path.starts_with("/usr/lib/") || file.path.starts_with("/lib/") => Clue::Packaged,
        (None, None, Some(time)) => Clue::Changed(time),
        (None, None, None) => Clue::None,
    };
    Candidate {
        line: mention
            .and_then(|(_, mention)| mention.line)
            .or(term.map(|(line, _)| line)),
        section_line: None,
        has_changed: changed_at.is_some(),
        is_mentioned: mention.is_some(),
        remark: remarks.join(", "),
        clue,
        file,
    }
}

fn rank(files: Vec<KnownFile>, mentions: &[Mention], terms: &[String], now: Timestamp) -> Vec<Candidate> {
    let mut ranked = Vec::from_iter(files.into_iter().map(|file| candidate(file, mentions, terms, now)));
    ranked.sort_by_key(|candidate| Reverse(candidate.clue));
    ranked
}

/// Returns the file that may be opened without a question: the only one, or the first if an error names it.
///
/// `needs_root` returns whether an editor would have root's rights on a path.
pub fn obvious_file(ranked: &[Candidate], needs_root: impl Fn(&str) -> bool) -> Option<&Candidate> {
    let obvious = match ranked {
        [only] if !only.file.is_presumed => only,
        [first, ..] if first.is_mentioned => first,
        _ => return None,
    };
    let is_risky = obvious.file.named_by.is_some() && needs_root(&obvious.file.path);
    (!is_risky).then_some(obvious)
}

impl ManagedService {
    /// Returns its files, also those that only root can read. No log has a say in this list.
    pub fn known_files(&self) -> Vec<KnownFile> {
        let mut files = match (&self.service.container, &self.manager) {
            (Some(container), _) => {
                let definitions = definition_files(container).into_iter();
                let definitions = definitions.map(|path| KnownFile::new(path, FileRole::Definition));
                // These include the files deep in a mounted directory that a running server reads.
                let read = crate::config_files::configuration_paths(&self.service, &self.machine.sample).into_iter();
                let read = read.map(|path| KnownFile::new(path, FileRole::Configuration));
                let all = definitions.chain(mounted_files(container)).chain(read);
                // An image can bring its own labels.
                let named_by = Some("the container");
                all.map(|file| KnownFile { named_by, ..file }).collect()
            }
            (_, Manager::Guest(_)) => Vec::new(),
            // Its paths are those of its own file system.
            _ if self.service.entity.kind == qd_diagnosis::EntityKind::Container => Vec::new(),
            _ => self.host_files(),
        };
        let mut seen = HashSet::new();
        files.retain(|file| {
            may_exist(&file.path)
                && seen.insert(fs::canonicalize(&file.path).unwrap_or_else(|_| file.path.clone().into()))
        });
        files
    }

    fn host_files(&self) -> Vec<KnownFile> {
        let sample = &self.machine.sample;
        let mut settings = self.service.read_settings(sample);
        if let Manager::Unit { name, is_user: true } = &self.manager {
            settings.launches.extend(user_unit_launch(sample, name));
        }
        let definitions = |launch: &Launch| {
            let variables = launch
                .values("EnvironmentFile")
                .into_iter()
                .map(|path| path.trim_start_matches('-'));
            Vec::from_iter(
                variables
                    .map(str::to_owned)
                    .chain(launch.unit_files.iter().rev().cloned()),
            )
        };
        let reliable = || settings.launches.iter().filter(|launch| is_trusted_launch(launch));
        let definitions = Vec::from_iter(reliable().flat_map(definitions));
        // The model has only the files that could be read. Another user's arguments must not lead sudoedit to any other.
        let named = reliable().flat_map(|launch| launch.known_config_files(&launch.reader(sample)));
        let named = Vec::from_iter(named);
        let has_foreign_launch = !settings.launches.iter().all(is_trusted_launch);
        let mut paths = Vec::from_iter(
            named
                .iter()
                .cloned()
                .chain(settings.files.iter().map(|file| file.path.clone())),
        );
        paths.retain(|path| !definitions.contains(path) && may_exist(path));
        let is_presumed = paths.is_empty();
        if is_presumed {
            let usual = self.program().into_iter().flat_map(|program| &program.configuration);
            let arguments = |launch: &Launch| launch.config_arguments(&launch.reader(sample));
            let named = Vec::from_iter(settings.launches.iter().flat_map(arguments));
            // A server that was started with another file does not read the usual one.
            let may_be_read = |path: &&String| named.is_empty() || named.contains(path);
            paths.extend(usual.filter(|path| path.starts_with('/')).filter(may_be_read).cloned());
        }
        let configuration = paths.into_iter().map(|path| KnownFile {
            is_presumed,
            named_by: (has_foreign_launch && !is_presumed && !named.contains(&path))
                .then_some("another user's process"),
            ..KnownFile::new(path, FileRole::Configuration)
        });
        configuration
            .chain(
                definitions
                    .into_iter()
                    .map(|path| KnownFile::new(path, FileRole::Definition)),
            )
            .collect()
    }

    /// Returns the texts of the session's findings about it, and the ports that those concern.
    fn findings(&self) -> (String, Vec<u16>) {
        let (mut text, mut ports) = (String::new(), Vec::new());
        let Some(session) = &self.machine.session else {
            return (text, ports);
        };
        let is_own = |step: &Step| step.entity == self.service.entity || step.name() == self.name();
        for finding in &session.update.state.findings {
            let Some(diagnosis) = session
                .facts
                .diagnosis(finding)
                .filter(|found| found.steps().any(is_own))
            else {
                continue;
            };
            for sentence in [&finding.summary]
                .into_iter()
                .chain(&finding.evidence)
                .chain(&finding.advice)
            {
                text.extend([sentence.as_str(), "\n"]);
            }
            ports.extend(
                diagnosis
                    .steps()
                    .filter_map(|step| match step.condition.endpoint.as_ref()? {
                        Endpoint::Tcp(address, _) => Some(address.port()),
                        Endpoint::Name(_, port) => *port,
                        _ => None,
                    }),
            );
        }
        // A server that is not where its callers expect it has the wrong port of its own.
        if !ports.is_empty() {
            ports.extend(self.service.ports());
        }
        (text, ports)
    }

    /// Returns its files, the likeliest first. `mentions` come from the selected row or from a failed test.
    ///
    /// `find_mentions` returns the files that a line of a finding names.
    pub fn ranked_files(&self, mentions: &[Mention], find_mentions: fn(&str) -> Vec<Mention>) -> Vec<Candidate> {
        let (findings, ports) = self.findings();
        let mut mentions = mentions.to_vec();
        // A finding also cites files that have merely changed, so it decides only with a line.
        mentions.extend(
            findings
                .lines()
                .flat_map(find_mentions)
                .filter(|mention| mention.line.is_some()),
        );
        let words = findings.split(|letter: char| !letter.is_alphanumeric() && !"_-".contains(letter));
        let settings = words.filter(|word| word.len() >= MIN_SETTING_CHARS && word.starts_with(char::is_alphabetic));
        let terms = Vec::from_iter(ports.iter().map(u16::to_string).chain(settings.map(str::to_owned)));
        let mut ranked = rank(self.known_files(), &mentions, &terms, self.machine.sample.time);
        // A Compose file has the port of its container, whatever has stopped that. Its change is the better guess.
        for candidate in ranked.iter_mut().filter(|_| self.service.container.is_some()) {
            if candidate.file.role == FileRole::Definition && matches!(candidate.clue, Clue::HasTerm(Some(_))) {
                candidate.line = None;
            }
        }
        let section = Vec::from_iter(
            self.service
                .container
                .as_ref()
                .and_then(|container| container.service.clone()),
        );
        for candidate in ranked
            .iter_mut()
            .filter(|candidate| candidate.line.is_none() && !section.is_empty())
        {
            let text = fs::read_to_string(&candidate.file.path).unwrap_or_default();
            candidate.section_line = find_term(&text, &section).map(|(line, _)| line);
        }
        ranked
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_or_setting_is_found_outside_comments() {
        let text =
            "# maxmemory 1gb\nlisten 18081;\nmaxmemory-policy noeviction\n  - maxmemory=2mb\nproxy_pass http://a:8081;";
        let find = |term: &str| find_term(text, &[term.to_owned()]).map(|(line, _)| line);
        assert_eq!(
            [find("8081"), find("maxmemory"), find("noeviction")],
            [Some(5), Some(4), None]
        );
    }

    #[test]
    fn a_path_from_a_log_names_only_the_file_itself() {
        let file = KnownFile {
            inner_path: Some("/app/shop.ini".to_owned()),
            ..KnownFile::new("/srv/conf/shop.ini", FileRole::Configuration)
        };
        for (path, expected) in [
            ("/srv/conf/shop.ini", true),
            ("/app/shop.ini", true),
            ("./shop.ini", true),
            ("/conf/shop.ini", false),
            ("hop.ini", false),
            ("/etc/shadow", false),
        ] {
            assert_eq!(file.is_named(path), expected, "{path}");
        }
        assert_eq!(Mention::parse("/etc/a:b.conf:14").line, Some(14));
    }

    #[test]
    fn a_changed_file_precedes_one_that_is_merely_named() {
        let dir = tempfile::tempdir().unwrap();
        let create = |name: &str, text: &str| {
            let path = dir.path().join(name).to_str().unwrap().to_owned();
            fs::write(&path, text).unwrap();
            KnownFile::new(path, FileRole::Configuration)
        };
        let unit = create("shop.service", "[Unit]");
        let settings = create("shop.ini", "[redis]\nport = 6380");
        fs::File::open(&unit.path)
            .unwrap()
            .set_modified(std::time::UNIX_EPOCH)
            .unwrap();
        let now = modified(&fs::metadata(&settings.path).unwrap());
        let ranked = |mention: &str, terms: &[String]| {
            rank(
                vec![unit.clone(), settings.clone()],
                &[Mention::parse(mention)],
                terms,
                now,
            )
        };
        for (terms, line) in [(vec![], None), (vec!["6380".to_owned()], Some(2))] {
            let files = ranked(&unit.path, &terms);
            assert_eq!((&files[0].file, files[0].line), (&settings, line));
            assert!(obvious_file(&files, |_| true).is_none());
        }
        let files = ranked(&format!("{}:1", unit.path), &[]);
        assert_eq!(obvious_file(&files, |_| true).unwrap().file, unit);
    }

    #[test]
    fn a_path_from_a_container_is_not_opened_as_root_without_a_question() {
        let file = KnownFile {
            named_by: Some("the container"),
            ..KnownFile::new("/srv/missing/compose.yaml", FileRole::Definition)
        };
        let files = rank(vec![file], &[], &[], Timestamp::default());
        assert_eq!(files[0].remark, "path from the container");
        assert!(obvious_file(&files, |_| true).is_none());
        assert!(obvious_file(&files, |_| false).is_some());
    }
}

//! Narrows a search to the candidate files from an index.
//!
//! An index covers everything under its root, regardless of ignore rules, so each candidate is checked against the
//! rules of its directories. This selects the same files as a walk with far less I/O. Without a usable index, the
//! search walks.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use grep_searcher::BinaryDetection;
use ignore::{IncrementalIgnore, WalkBuilder};
use qd_search_index::{CancelToken, DirectoryIndex, IndexHome, Query, QueryResult, Scope, Syntax};

use crate::flags::low::{Case, Context, Encoding, EngineChoice, Mode, OutputMode};
use crate::haystack::Haystack;
use crate::plan::Plan;
use crate::report::Report;

/// Files that a thread takes at once.
const BATCH: usize = 8;

/// The candidate files and unindexed paths to search.
pub(crate) struct CandidateSet {
    /// In the order of the paths that were asked for.
    parts: Vec<Part>,
    /// The device and inode of the file that results are written to.
    output: Option<(u64, u64)>,
}

enum Part {
    /// No index covers it.
    Walk(PathBuf),
    /// These files below the path.
    Files {
        root: PathBuf,
        rules: Box<IncrementalIgnore>,
        files: Vec<Vec<u8>>,
    },
}

impl CandidateSet {
    /// Queries the index of each path. Returns `None` if no index is usable.
    pub(crate) fn new(plan: &Plan, report: &Report) -> Option<CandidateSet> {
        if let Some(reason) = bypass(plan) {
            log::debug!("not using an index: {reason}");
            return None;
        }
        let home = IndexHome::from_env().ok()?;
        let (mut found, mut query) = (Vec::with_capacity(plan.paths.all.len()), None);
        for path in &plan.paths.all {
            let answer = covered(&home, path).and_then(|below| {
                let Some(below) = below else { return Ok(None) };
                let query = query.get_or_insert_with(|| query_of(plan));
                below.ask(query, scope(plan), CancelToken::NEVER).map(Some)
            });
            let files = match answer {
                Ok(Some(QueryResult::Files(files))) => {
                    log::debug!("{}: the index leaves {} files", path.display(), files.len());
                    Some(files)
                }
                Ok(Some(QueryResult::Scan(reason))) => {
                    log::debug!("{}: all files are searched: {reason}", path.display());
                    None
                }
                Ok(None) => None,
                Err(error) => {
                    log::debug!("all files are searched: {error}");
                    None
                }
            };
            found.push(files);
        }
        if found.iter().all(Option::is_none) {
            return None;
        }
        let rules = plan.walk(report).build_matchers();
        let parts = plan
            .paths
            .all
            .iter()
            .zip(found)
            .zip(rules)
            .map(|((path, files), rules)| match files {
                None => Part::Walk(path.clone()),
                Some(files) => Part::Files {
                    root: path.clone(),
                    rules: Box::new(rules),
                    files,
                },
            });
        Some(CandidateSet {
            parts: parts.collect(),
            output: output(),
        })
    }

    /// Everything that is to be searched, sorted where files come from an index.
    pub(crate) fn haystacks<'a>(&'a self, plan: &'a Plan, report: &'a Report) -> impl Iterator<Item = Haystack> + 'a {
        self.parts
            .iter()
            .flat_map(move |part| -> Box<dyn Iterator<Item = Haystack> + 'a> {
                match part {
                    Part::Walk(path) => {
                        let walk = plan.walk_over(std::slice::from_ref(path), None).build();
                        Box::new(walk.filter_map(move |r| Haystack::found(r, plan.paths.implicit, report)))
                    }
                    Part::Files { root, rules, files } => {
                        let mut rules = rules.clone();
                        if files.is_empty() {
                            warm(&mut rules, report);
                        }
                        let strip = plan.paths.implicit;
                        Box::new(
                            files
                                .iter()
                                .filter_map(move |f| self.admit(root, &mut rules, f, strip, report)),
                        )
                    }
                }
            })
    }

    /// Passes all candidates to workers on the plan's threads. Returns false if a worker stopped the search.
    pub(crate) fn each<F: FnMut(&Haystack) -> bool + Send>(
        &self,
        plan: &Plan,
        report: &Report,
        mut worker: impl FnMut() -> F,
    ) -> bool {
        let stopped = AtomicBool::new(false);
        for part in &self.parts {
            let Part::Files { root, rules, files } = part else {
                continue;
            };
            let next = AtomicUsize::new(0);
            let work = |mut search: F| {
                let mut rules = rules.clone();
                while let Some(batch) = files.get(next.fetch_add(BATCH, Relaxed)..) {
                    if batch.is_empty() {
                        break;
                    }
                    for file in &batch[..batch.len().min(BATCH)] {
                        if stopped.load(Relaxed) {
                            return;
                        }
                        let admitted = self.admit(root, &mut rules, file, plan.paths.implicit, report);
                        if admitted.is_some_and(|haystack| !search(&haystack)) {
                            stopped.store(true, Relaxed);
                        }
                    }
                }
            };
            if files.is_empty() {
                warm(&mut rules.clone(), report);
            }
            let threads = plan.threads.min(files.len().div_ceil(2 * BATCH));
            std::thread::scope(|scope| {
                for _ in 1..threads {
                    let search = worker();
                    let work = &work;
                    scope.spawn(move || work(search));
                }
                work(worker());
            });
        }
        !stopped.load(Relaxed)
    }

    /// Returns the walk over the unindexed paths, if there are any.
    pub(crate) fn walk(&self, plan: &Plan) -> Option<WalkBuilder> {
        let paths = self.parts.iter().filter_map(|part| match part {
            Part::Walk(path) => Some(path.clone()),
            Part::Files { .. } => None,
        });
        let paths: Vec<PathBuf> = paths.collect();
        (!paths.is_empty()).then(|| plan.walk_over(&paths, None))
    }

    /// The file, if a walk would find it.
    fn admit(
        &self,
        root: &Path,
        rules: &mut IncrementalIgnore,
        file: &[u8],
        strip: bool,
        report: &Report,
    ) -> Option<Haystack> {
        let relative = Path::new(OsStr::from_bytes(file));
        let path = root.join(relative);
        let (verdict, error) = rules.matched_with_errors(relative, false);
        if verdict.is_ignore() {
            if let Some(error) = error {
                report.ignore_rule(error);
            }
            return None;
        }
        // A walk would not have found a deleted file.
        let about = path.symlink_metadata().ok().filter(std::fs::Metadata::is_file)?;
        if let Some(error) = error {
            report.ignore_rule(error);
        }
        (self.output != Some((about.dev(), about.ino()))).then(|| Haystack::known(path, strip))
    }
}

/// Loads the root's ignore rules and reports their errors, as a walk always does.
fn warm(rules: &mut IncrementalIgnore, report: &Report) {
    if let (_, Some(error)) = rules.matched_with_errors("x", true) {
        report.ignore_rule(error);
    }
}

/// Whether there is any file that would be searched without an index.
pub(crate) fn finds_any(plan: &Plan) -> bool {
    let silent = Report::new("");
    silent.want(false, false);
    let walk = plan.walk_over(&plan.paths.all, None).build();
    walk.into_iter().any(|r| Haystack::found(r, false, &silent).is_some())
}

/// Returns the reason why this search cannot use an index, if any.
fn bypass(plan: &Plan) -> Option<&'static str> {
    let low = &plan.low;
    let reasons = [
        (low.no_index, "--no-index"),
        (!matches!(plan.low.mode, Mode::Search(_)), "this mode does not search"),
        (
            plan.low.mode == Mode::Search(OutputMode::PathsWithout),
            "--files-without-match",
        ),
        (low.invert_match, "--invert-match"),
        (low.include_zero, "--include-zero"),
        (low.context == Context::Everything, "--passthru"),
        (plan.stats, "statistics count all files"),
        (low.engine != EngineChoice::Default, "the pattern may use PCRE2"),
        (low.search_zip || low.pre.is_some(), "--pre or --search-zip"),
        (low.encoding != Encoding::Auto, "--encoding"),
        (low.follow, "--follow"),
        (plan.paths.one_file, "one file is searched"),
        (!plan.can_match(), "nothing can match"),
    ];
    reasons.iter().find(|(is_so, _)| *is_so).map(|(_, reason)| *reason)
}

/// Returns the index that covers a path. Standard input and non-directories have none.
fn covered(home: &IndexHome, path: &Path) -> Result<Option<DirectoryIndex>, qd_search_index::Error> {
    if path == Path::new("-") {
        return Ok(None);
    }
    DirectoryIndex::find(home, path)
}

fn query_of(plan: &Plan) -> Query {
    let low = &plan.low;
    let syntax = Syntax {
        fixed_strings: low.fixed_strings,
        // Treat smart case as case-insensitive, which can only add candidates.
        any_case: low.case != Case::Sensitive,
        unicode: !low.no_unicode,
        dot_matches_new_line: low.multiline && low.multiline_dotall,
        crlf: low.crlf,
    };
    qd_search_index::plan(&plan.patterns, syntax)
}

/// Returns the unit that contains all trigrams of a match.
fn scope(plan: &Plan) -> Scope {
    let low = &plan.low;
    let by_line = !low.multiline && !low.null_data;
    // A whole-file search checks only the start of the file for NUL bytes.
    if by_line && !plan.whole_files && plan.binary.found == BinaryDetection::quit(0) {
        Scope::LinesOfText
    } else {
        Scope::Files
    }
}

/// The file that standard output is, if it is one: it is not searched.
fn output() -> Option<(u64, u64)> {
    use std::os::fd::AsFd;
    let file = std::io::stdout().as_fd().try_clone_to_owned().ok()?;
    let about = std::fs::File::from(file).metadata().ok()?;
    about.is_file().then(|| (about.dev(), about.ino()))
}

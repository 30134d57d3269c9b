//! Computes a replacement plan from the current contents of the files.

use std::{collections::HashSet, io::Read, path::PathBuf, sync::Arc};

use grep_matcher::{Captures, Matcher};

use super::{ReplaceError, Stamp};
use crate::{CompiledQuery, Results, Source, files::open_regular};

const MAX_HUNKS: usize = 200_000;
/// Bytes of lines that may change in one plan.
const MAX_PLAN_BYTES: usize = 128 << 20;
/// The largest file that is changed.
const MAX_FILE_BYTES: u64 = 256 << 20;
const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";
/// Haystacks that are read from the list at once.
const CHUNK: usize = 1024;

/// A line that would change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hunk {
    /// Its number, from 1.
    pub line: u64,
    /// The line's byte offset in the file.
    pub at: usize,
    /// The current line, without its terminator.
    pub old: Vec<u8>,
    /// The line after replacement.
    pub new: Vec<u8>,
}

/// A file that would change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilePlan {
    /// Its path.
    pub path: PathBuf,
    /// The display name.
    pub title: String,
    /// The file's stamp when the plan was made.
    pub stamp: Stamp,
    /// Its lines that would change, in order.
    pub hunks: Vec<Hunk>,
}

/// The preview of a replacement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The replacement text for each match.
    pub template: String,
    /// The files, in the order of the list.
    pub files: Vec<FilePlan>,
    /// Files with matches that cannot be changed, each with the reason.
    pub skipped: Vec<(PathBuf, String)>,
}

impl Plan {
    /// Plans the replacement of all matches in files. For a regular expression, `$1`, `$name` and `${name}` in the
    /// template expand to capture groups, and `$$` to a dollar sign. For a literal query the template is literal too.
    /// Fails if the plan is too large, a group does not exist, or the expression matches the empty string.
    pub fn make(
        results: &Results,
        sources: &[Arc<dyn Source>],
        compiled: &CompiledQuery,
        template: &str,
    ) -> Result<Self, ReplaceError> {
        super::check_template(compiled, template).map_err(|error| ReplaceError::Matcher(error.to_string()))?;
        let mut plan = Self {
            template: template.to_owned(),
            files: Vec::new(),
            skipped: Vec::new(),
        };
        let (mut hunks, mut bytes, mut any, mut from) = (0, 0, false, 0);
        // Links may lead to one file twice.
        let mut planned = HashSet::new();
        loop {
            let groups = results.groups(from, CHUNK);
            if groups.is_empty() {
                break;
            }
            from += groups.len();
            for g in groups {
                let source = sources.get(usize::from(g.source));
                let Some((path, title)) = source.and_then(|s| Some((s.path(&g.name)?, s.title(&g.name)))) else {
                    continue;
                };
                any = true;
                match of_file(path.clone(), title, compiled, template) {
                    Ok(file) if !planned.insert(file.path.canonicalize().unwrap_or_else(|_| file.path.clone())) => {}
                    Ok(file) => {
                        hunks += file.hunks.len();
                        bytes += file.hunks.iter().map(|h| h.old.len() + h.new.len()).sum::<usize>();
                        if !file.hunks.is_empty() {
                            plan.files.push(file);
                        }
                    }
                    Err(PlanError::Skip(why)) => plan.skipped.push((path, why)),
                    Err(PlanError::Stop(e)) => return Err(e),
                }
                if hunks > MAX_HUNKS {
                    return Err(ReplaceError::TooMuch(hunks, MAX_HUNKS));
                }
                if bytes > MAX_PLAN_BYTES {
                    return Err(ReplaceError::TooLong(MAX_PLAN_BYTES >> 20));
                }
            }
        }
        if any { Ok(plan) } else { Err(ReplaceError::NoFiles) }
    }

    /// How many lines would change.
    #[must_use]
    pub fn hunk_count(&self) -> usize {
        self.files.iter().map(|f| f.hunks.len()).sum()
    }
}

/// An error that skips one file or aborts the plan.
enum PlanError {
    Skip(String),
    Stop(ReplaceError),
}

fn of_file(path: PathBuf, title: String, compiled: &CompiledQuery, template: &str) -> Result<FilePlan, PlanError> {
    let skip = |e: std::io::Error| PlanError::Skip(e.to_string());
    let mut file = open_regular(&path).map_err(skip)?;
    let meta = file.metadata().map_err(skip)?;
    if meta.len() > MAX_FILE_BYTES {
        return Err(PlanError::Skip(format!("larger than {} MiB", MAX_FILE_BYTES >> 20)));
    }
    let mut text = Vec::new();
    (&mut file).take(MAX_FILE_BYTES).read_to_end(&mut text).map_err(skip)?;
    if matches!(text.as_slice(), [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        return Err(PlanError::Skip("UTF-16 is unsupported".to_owned()));
    }
    if memchr::memchr(0, &text).is_some() {
        return Err(PlanError::Skip("binary file".to_owned()));
    }
    let hunks = hunks(&text, compiled, template)?;
    let is_utf8 = |bytes: &[u8]| std::str::from_utf8(bytes).is_ok();
    match is_utf8(&text) {
        true if !hunks.iter().all(|hunk| is_utf8(&hunk.new)) => {
            return Err(PlanError::Skip("the result would not be valid UTF-8".to_owned()));
        }
        false if !template.is_ascii() && !hunks.is_empty() => {
            return Err(PlanError::Skip(
                "the file is not UTF-8, and the replacement is not ASCII".to_owned(),
            ));
        }
        _ => {}
    }
    // Renaming a new file over a symbolic link would replace the link.
    let path = if path.is_symlink() {
        path.canonicalize().map_err(skip)?
    } else {
        path
    };
    Ok(FilePlan {
        hunks,
        stamp: Stamp::of(&meta),
        path,
        title,
    })
}

/// Returns the lines that change. A byte order mark and the line ends are outside of every match.
fn hunks(text: &[u8], compiled: &CompiledQuery, template: &str) -> Result<Vec<Hunk>, PlanError> {
    let matcher = &compiled.matcher;
    let stop = |e: grep_matcher::NoError| PlanError::Stop(ReplaceError::Matcher(e.to_string()));
    let mut captures = matcher.new_captures().map_err(stop)?;
    let keeps_carriage_return = !compiled.query.names_carriage_return();
    let body = text.strip_prefix(UTF8_BOM).unwrap_or(text);
    let (mut hunks, mut bytes, mut next_line_at) = (Vec::new(), 0, text.len() - body.len());
    for (line, whole) in (1..).zip(body.split_inclusive(|byte| *byte == b'\n')) {
        let at = next_line_at;
        next_line_at += whole.len();
        let old = whole.strip_suffix(b"\n").unwrap_or(whole);
        let content = old.strip_suffix(b"\r").filter(|_| keeps_carriage_return).unwrap_or(old);
        let (mut new, mut copied, mut is_empty) = (Vec::new(), 0, false);
        let replace = |groups: &grep_regex::RegexCaptures| {
            let Some(found) = groups.get(0) else { return true };
            is_empty = found.is_empty();
            new.extend_from_slice(&content[copied..found.start()]);
            copied = found.end();
            if compiled.query.regex {
                groups.interpolate(
                    |name| matcher.capture_index(name),
                    content,
                    template.as_bytes(),
                    &mut new,
                );
            } else {
                new.extend_from_slice(template.as_bytes());
            }
            !is_empty && new.len() <= MAX_PLAN_BYTES
        };
        matcher.captures_iter(content, &mut captures, replace).map_err(stop)?;
        if is_empty {
            return Err(PlanError::Stop(ReplaceError::Empty));
        }
        if copied == 0 {
            continue;
        }
        new.extend_from_slice(&old[copied..]);
        if new != old {
            bytes += old.len() + new.len();
            hunks.push(Hunk {
                line,
                at,
                old: old.to_vec(),
                new,
            });
        }
        if bytes > MAX_PLAN_BYTES {
            return Err(PlanError::Stop(ReplaceError::TooLong(MAX_PLAN_BYTES >> 20)));
        }
    }
    Ok(hunks)
}

impl FilePlan {
    /// Applies the hunks that `on` selects. Returns `None` if the text no longer matches the plan.
    pub(super) fn changed(&self, text: &[u8], on: impl Fn(usize) -> bool) -> Option<Vec<u8>> {
        let mut out = Vec::with_capacity(text.len());
        let mut at = 0;
        for (i, h) in self.hunks.iter().enumerate().filter(|(i, _)| on(*i)) {
            let _ = i;
            let end = h.at + h.old.len();
            if text.get(h.at..end)? != h.old {
                return None;
            }
            out.extend_from_slice(text.get(at..h.at)?);
            out.extend_from_slice(&h.new);
            at = end;
        }
        out.extend_from_slice(text.get(at..)?);
        Some(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Query;
    use proptest::prelude::*;

    fn made(text: &str, pattern: &str, regex: bool, template: &str) -> Vec<Hunk> {
        let q = Query {
            text: pattern.into(),
            regex,
            ..Query::default()
        };
        hunks(text.as_bytes(), &q.compile().unwrap(), template).unwrap_or_else(|_| panic!("no plan"))
    }

    fn shown(h: &Hunk) -> (u64, String, String) {
        let s = |b: &[u8]| String::from_utf8_lossy(b).into_owned();
        (h.line, s(&h.old), s(&h.new))
    }

    #[test]
    fn lines_that_change_are_hunks() {
        let h = made("one two\nthree\ntwo two\r\nlast two", "two", false, "2$1");
        let shown: Vec<_> = h.iter().map(shown).collect();
        assert_eq!(shown[0], (1, "one two".into(), "one 2$1".into()));
        assert_eq!(shown[1], (3, "two two\r".into(), "2$1 2$1\r".into()));
        assert_eq!(shown[2], (4, "last two".into(), "last 2$1".into()));
        let h = made(
            "fn a(x)\nfn b()\n",
            r"fn (?P<name>\w+)\((.*)\)",
            true,
            "def ${name}[$2]$$",
        );
        assert_eq!(shown_new(&h), ["def a[x]$", "def b[]$"]);
    }

    fn shown_new(h: &[Hunk]) -> Vec<String> {
        h.iter().map(|h| shown(h).2).collect()
    }

    #[test]
    fn the_empty_match_is_refused() {
        let q = Query {
            text: "x*".into(),
            regex: true,
            ..Query::default()
        };
        let got = hunks(b"aaa", &q.compile().unwrap(), "y");
        assert!(matches!(got, Err(PlanError::Stop(ReplaceError::Empty))));
    }

    proptest! {
        #[test]
        fn all_hunks_together_are_a_plain_replacement(text in "[ab\n]{0,60}", off in prop::collection::btree_set(0usize..20, 0..6)) {
            let hunks = made(&text, "ab", false, "XYZ");
            let file = FilePlan { path: "x".into(), title: "x".into(), stamp: stamp(), hunks };
            let all = file.changed(text.as_bytes(), |_| true).unwrap();
            prop_assert_eq!(String::from_utf8(all).unwrap(), text.replace("ab", "XYZ"));
            // A line whose hunk is off stays as it is.
            let some = file.changed(text.as_bytes(), |i| !off.contains(&i)).unwrap();
            let some = String::from_utf8(some).unwrap();
            for (i, h) in file.hunks.iter().enumerate() {
                let line = some.split('\n').nth(h.line as usize - 1).unwrap();
                let want = if off.contains(&i) { &h.old } else { &h.new };
                prop_assert_eq!(line.as_bytes(), want.as_slice());
            }
        }
    }

    fn stamp() -> Stamp {
        Stamp::of(&std::fs::metadata("/").unwrap())
    }
}

//! Patterns such as `web*` over the hosts that ssh's configuration names.

use std::path::{Path, PathBuf};

use crate::{Error, ranges};

/// ssh's own limit on nested `Include`s.
const MAX_INCLUDE_DEPTH: usize = 16;
/// Bounds files that include each other.
const MAX_FILES: usize = 4096;

/// Returns whether a name has the wildcards of ssh's patterns.
pub fn is_pattern(name: &str) -> bool {
    name.contains(['*', '?'])
}

/// Returns whether a name matches a pattern in which only `*` and `?` are special.
pub fn matches_pattern(pattern: &str, name: &str) -> bool {
    let mut characters = Vec::from_iter(pattern.chars());
    characters.dedup_by(|a, b| (*a, *b) == ('*', '*'));
    let pattern = String::from_iter(characters).replace('[', "[[]");
    glob::Pattern::new(&pattern).is_ok_and(|pattern| pattern.matches(name))
}

/// Expands ranges, and then patterns over ssh's configuration. A pattern may have a user: `ops@web*`.
pub fn expand_hosts(text: &str) -> Result<Vec<String>, Error> {
    let (mut hosts, mut known) = (Vec::new(), None);
    for name in ranges::expand(text)? {
        let (user, pattern) = name.split_at(name.rfind('@').map_or(0, |at| at + 1));
        if !is_pattern(pattern) {
            hosts.push(name);
            continue;
        }
        let (before, aliases) = (hosts.len(), known.get_or_insert_with(configured));
        let matching = aliases.iter().filter(|alias| matches_pattern(pattern, alias));
        hosts.extend(matching.map(|alias| format!("{user}{alias}")));
        if hosts.len() == before {
            return Err(Error::host(&name, "it matches no `Host` in ssh's configuration"));
        }
    }
    Ok(hosts)
}

fn configured() -> Vec<String> {
    let home = std::env::home_dir().unwrap_or_default();
    let mut reader = Reader {
        home: home.clone(),
        ..Reader::default()
    };
    for file in [home.join(".ssh/config"), "/etc/ssh/ssh_config".into()] {
        reader.read(&file, file.parent().unwrap_or(&file), 0);
    }
    reader.aliases
}

#[derive(Default)]
struct Reader {
    home: PathBuf,
    aliases: Vec<String>,
    files: usize,
}

impl Reader {
    /// Collects the names without wildcards. Relative includes start at `base`.
    fn read(&mut self, file: &Path, base: &Path, depth: usize) {
        self.files += 1;
        if depth > MAX_INCLUDE_DEPTH || self.files > MAX_FILES || !file.is_file() {
            return;
        }
        // ssh itself reports a file that cannot be read.
        let bytes = std::fs::read(file).unwrap_or_default();
        for line in String::from_utf8_lossy(&bytes).lines() {
            let (keyword, rest) = line.trim().split_once([' ', '\t', '=']).unwrap_or_default();
            for word in words(rest.trim_start().trim_start_matches('=')) {
                if keyword.eq_ignore_ascii_case("host") && !is_pattern(&word) && !word.starts_with('!') {
                    self.aliases.push(word);
                } else if keyword.eq_ignore_ascii_case("include") {
                    let path = (word.strip_prefix("~/")).map_or_else(|| base.join(&word), |rest| self.home.join(rest));
                    for included in glob::glob(&path.to_string_lossy()).into_iter().flatten().flatten() {
                        self.read(&included, base, depth + 1);
                    }
                }
            }
        }
    }
}

/// Splits arguments at blanks outside of quotes, up to a comment.
fn words(text: &str) -> Vec<String> {
    let mut is_quoted = false;
    let all = text.split(|c: char| {
        is_quoted ^= c == '"' || c == '\'';
        !is_quoted && c.is_whitespace()
    });
    let all = all
        .filter(|word| !word.is_empty())
        .take_while(|word| !word.starts_with('#'));
    all.map(|word| word.replace(['"', '\''], "")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_come_from_host_lines_and_included_files() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        let config =
            "Host 'web1' \"web2\" # old\r\n  HostName other\nHOST=db1 !db2 db* ?\nInclude \"a b.*\" ~/home\n#Host no";
        write("config", config);
        write("a b.conf", "\thost = lb1\n");
        write("home", "Host far\nInclude home home\n");
        let mut reader = Reader {
            home: dir.path().to_owned(),
            ..Reader::default()
        };
        reader.read(&dir.path().join("config"), dir.path(), 0);
        reader.aliases.dedup();
        assert_eq!(reader.aliases, ["web1", "web2", "db1", "lb1", "far"]);
    }

    #[test]
    fn only_stars_and_question_marks_are_wildcards() {
        assert!(matches_pattern("w**b?", "web1") && matches_pattern("[::1]*", "[::1]:22"));
        assert!(!matches_pattern("web?", "web10") && !matches_pattern("web[1]*", "web1"));
    }
}

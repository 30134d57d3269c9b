//! Finds the files and lines that an error message names.

/// A traceback names many files. Its last ones are nearest to the error.
const MAX_FILES: usize = 8;

/// Returns the words that look like files, the last one first, each with the line that the message gives for it.
///
/// Only the paths leave the pane, since the rest of a message may have secrets.
#[must_use]
pub fn mentioned_files(message: &str) -> Vec<(String, Option<u64>)> {
    let is_separator = |letter: char| letter.is_whitespace() || letter.is_control() || "\"'`()[]<>,;".contains(letter);
    let words = Vec::from_iter(message.split(is_separator).flat_map(without_values));
    let files = words
        .iter()
        .enumerate()
        .filter_map(|(index, word)| Some((index, file_word(word)?)));
    let files = Vec::from_iter(files);
    let mut found = Vec::new();
    for (position, (index, (path, line))) in files.iter().enumerate().rev().take(MAX_FILES) {
        let end = files.get(position + 1).map_or(words.len(), |(next, _)| *next);
        // Apache writes "on line 12 of FILE". With an earlier file in the message, such a line would belong to that.
        let before = || line_number(&words[..*index]).filter(|_| position == 0);
        let line = line.or_else(|| line_number(&words[*index..end])).or_else(before);
        found.push(((*path).to_owned(), line));
    }
    found
}

/// Splits `NAME=VALUE`, and keeps only a value that is an absolute path or a number. Any other may be a secret.
fn without_values(word: &str) -> impl Iterator<Item = &str> {
    let is_harmless = |value: &&str| value.starts_with('/') || value.bytes().all(|byte| byte.is_ascii_digit());
    let (name, value) = word.split_once('=').unwrap_or((word, ""));
    let value = Some(value).filter(is_harmless).filter(|_| !name.contains('?'));
    std::iter::once(name).chain(value).filter(|part| !part.is_empty())
}

/// Parses `PATH`, `PATH:LINE` or `PATH:LINE:COLUMN`. A path is below /etc, or has an extension.
fn file_word(word: &str) -> Option<(&str, Option<u64>)> {
    let mut parts = word.trim_end_matches('.').split(':');
    let path = parts.next()?;
    let name = path.rsplit('/').next()?;
    let is_extension =
        |text: &str| (2..=10).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_lowercase());
    let has_extension = name
        .rsplit_once('.')
        .is_some_and(|(_, extension)| is_extension(extension));
    let is_file = (has_extension || path.starts_with("/etc/")) && !path.contains(['?', '&']);
    is_file.then(|| (path, parts.next().and_then(|line| line.parse().ok())))
}

/// Returns the N of the first `line N`.
fn line_number(words: &[&str]) -> Option<u64> {
    let is_label = |word: &str| word.trim_end_matches(':').eq_ignore_ascii_case("line");
    let mut pairs = words.windows(2).filter(|pair| is_label(pair[0]));
    pairs.find_map(|pair| pair[1].trim_end_matches([':', '.']).parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_file_gets_the_line_that_the_message_gives_for_it() {
        for (message, expected) in [
            (
                "[emerg] unknown directive \"lisen\" in /etc/nginx/sites-enabled/shop:14",
                vec![("/etc/nginx/sites-enabled/shop", Some(14))],
            ),
            (
                "cannot load /srv/shop.json: Expecting ',' delimiter: line 3 column 5",
                vec![("/srv/shop.json", Some(3))],
            ),
            (
                "Syntax error on line 12 of /etc/apache2/ports.conf:",
                vec![("/etc/apache2/ports.conf", Some(12))],
            ),
            (
                "File \"/srv/app.py\", line 80, in load\nKeyError: no port in shop.ini.",
                vec![("shop.ini", None), ("/srv/app.py", Some(80))],
            ),
            ("password=a.bc file=/srv/a.ini line=4", vec![("/srv/a.ini", Some(4))]),
            ("GET /reset/s3cret?token=a.bc 500 from 10.0.0.1:80", vec![]),
        ] {
            let found = mentioned_files(message);
            let found = Vec::from_iter(found.iter().map(|(path, line)| (path.as_str(), *line)));
            assert_eq!(found, expected, "{message}");
        }
    }
}

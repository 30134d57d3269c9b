//! Turns request paths into patterns such as `/orders/{id}`.

const ID: &str = "{id}";
/// The rest of a longer path is ignored.
const MAX_PATH_BYTES: usize = 512;
const MAX_SEGMENTS: usize = 16;

/// Returns a path without its query, and with a placeholder for each part that looks like an ID.
pub fn fold_ids(target: &str) -> String {
    let path = target.split(['?', '#']).next().unwrap_or_default();
    let path = &path[..path.floor_char_boundary(MAX_PATH_BYTES)];
    // The target of a forward proxy starts with a scheme and a host, or is only a host.
    let skipped = if path.starts_with('/') { 1 } else { 3 };
    let (mut pattern, mut previous) = (String::with_capacity(path.len()), "");
    for (index, segment) in path.split('/').take(MAX_SEGMENTS).enumerate() {
        if index > 0 {
            pattern.push('/');
        }
        let segment = segment.split(';').next().unwrap_or_default();
        if index < skipped || is_api_version(previous, segment) {
            pattern.push_str(segment);
        } else {
            fold_segment(segment, &mut pattern);
        }
        previous = segment;
    }
    pattern
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Matches `v2`, `v1.43`, `v1beta1`, `2.0`, and the `3` of `/api/3`.
fn is_api_version(previous: &str, segment: &str) -> bool {
    let Some(version) = segment.strip_prefix(['v', 'V']) else {
        return matches!(segment.as_bytes(), [b'0'..=b'9', b'.', b'0'..=b'9'])
            || previous == "api" && segment.len() == 1;
    };
    let (major, minor) = ["alpha", "beta", "."]
        .into_iter()
        .find_map(|separator| version.split_once(separator))
        .unwrap_or((version, ""));
    is_number(major) && major.len() <= 2 && (minor.is_empty() || is_number(minor))
}

fn is_date(text: &str) -> bool {
    let is_expected = |(byte, expected): (u8, u8)| byte == expected || expected == b'0' && byte.is_ascii_digit();
    text.len() >= 10 && text.bytes().zip(*b"0000-00-00T").all(is_expected)
}

/// Splits off a file's extensions, or a custom method such as `:cancel`.
fn split_suffix(segment: &str) -> (&str, &str) {
    let mut stem = segment;
    while let Some(at) = stem.rfind(['.', ':']).filter(|at| *at > 0) {
        let word = &stem[at + 1..];
        let is_extension = word.len() <= 5 && word.starts_with(|c: char| c.is_ascii_alphabetic());
        if is_id(word) || !is_extension && !word.bytes().all(|byte| byte.is_ascii_alphabetic()) {
            break;
        }
        stem = &stem[..at];
    }
    segment.split_at(stem.len())
}

fn fold_segment(segment: &str, pattern: &mut String) {
    // An escaped or redacted text, or an email address.
    if segment.contains(['%', '['])
        || segment
            .rfind('@')
            .is_some_and(|at| at > 0 && !is_retina(&segment[at..]))
    {
        return pattern.push_str(ID);
    }
    let (stem, suffix) = split_suffix(segment);
    let is_separator = |c: char| !c.is_alphanumeric();
    let (mut kept, mut placeholder) = ("", ID);
    if is_date(stem) {
        placeholder = "{date}";
    } else if !is_random(stem) {
        let mut start = 0;
        let first_id = stem.split_inclusive(is_separator).position(|part| {
            let is_found = is_id(part.trim_end_matches(is_separator));
            start += if is_found { 0 } else { part.len() };
            is_found
        });
        match first_id {
            None => return pattern.push_str(segment),
            // One word names the kind of ID, as in `cus_N3fF4`. Several are a title, which varies too.
            Some(1) if start > 1 && !stem[..start].contains(|c: char| c.is_ascii_digit()) => kept = &stem[..start],
            Some(_) => {}
        }
    }
    pattern.extend([kept, placeholder, suffix]);
}

/// Matches the end of `logo@2x.png`.
fn is_retina(text: &str) -> bool {
    matches!(text.as_bytes(), [b'@', b'1'..=b'4', b'x', b'.', ..])
}

/// Returns whether a word is a number or a code. `oauth2`, `k8s` and `sha256` have too few digits for one.
fn is_id(word: &str) -> bool {
    let bytes = word.as_bytes();
    let digits = bytes.iter().filter(|byte| byte.is_ascii_digit()).count();
    let changes = bytes
        .windows(2)
        .filter(|pair| pair[0].is_ascii_digit() != pair[1].is_ascii_digit())
        .count();
    let is_hex = bytes.iter().all(u8::is_ascii_hexdigit);
    is_number(word)
        || digits >= 4
        || is_hex && (word.len() >= 8 || word.len() >= 6 && digits > 0)
        || word.len() >= 6 && changes >= 3
        || is_random(word)
}

/// Returns whether a text changes case more often than camelCase does.
fn is_random(text: &str) -> bool {
    let count = |test: fn(&u8) -> bool| text.bytes().filter(test).count();
    let (upper, lower) = (count(u8::is_ascii_uppercase), count(u8::is_ascii_lowercase));
    let longest_word = text.split(|c: char| !c.is_ascii_lowercase()).map(str::len).max();
    let humps = text
        .as_bytes()
        .windows(2)
        .filter(|pair| !pair[0].is_ascii_uppercase() && pair[1].is_ascii_uppercase())
        .count();
    let is_one_word = text.bytes().take(8).all(|byte| byte.is_ascii_alphanumeric());
    is_one_word
        && text.len() >= 8
        && humps >= 2
        && lower > 0
        && upper * 2 >= lower
        && longest_word <= Some(text.len() / 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line has a path, and its pattern or `=` if it stays as it is. The last five are known limits.
    #[test]
    fn ids_are_folded_and_names_of_endpoints_stay() {
        let mut wrong = Vec::new();
        for (path, expected) in include_str!("route_cases.txt")
            .lines()
            .map(|line| line.split_once(' ').unwrap())
        {
            let (expected, actual) = (if expected == "=" { path } else { expected }, fold_ids(path));
            if actual != expected {
                wrong.push(format!("{path}: {actual}, expected {expected}"));
            }
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
    }

    #[test]
    fn patterns_are_bounded() {
        assert_eq!(
            fold_ids(&"/\u{65e5}".repeat(9999)).matches('/').count(),
            MAX_SEGMENTS - 1
        );
        assert!(fold_ids(&format!("/{}", "\u{65e5}".repeat(9999))).len() <= MAX_PATH_BYTES);
    }
}

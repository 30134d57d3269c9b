//! Finds the segments of request paths that are names, as in `/users/{name}`.

use std::collections::HashMap;

/// Stands for any segment. It replaces values that look like words, such as user names and slugs.
const NAME: &str = "{name}";
/// A position with this many different segments may hold names.
const MIN_NAMES: usize = 20;
/// Segments that are requested more often than this, on average, are endpoints rather than names.
const MAX_REQUESTS_PER_NAME: usize = 5;

/// Replaces the segments at each position where many different ones occur, each only a few times. `patterns` are split
/// at their slashes, and come with their number of requests. The first segment always stays.
pub(crate) fn fold_names(patterns: &mut [(Vec<&str>, usize)]) {
    let longest = patterns.iter().map(|(segments, _)| segments.len()).max();
    for position in 2..longest.unwrap_or(0) {
        let mut siblings: HashMap<&[&str], HashMap<&str, usize>> = HashMap::new();
        for (segments, requests) in &*patterns {
            if let Some(segment) = segments.get(position) {
                let counts = siblings.entry(&segments[..position]).or_default();
                *counts.entry(*segment).or_default() += requests;
            }
        }
        siblings.retain(|prefix, counts| {
            let is_host = position == 2 && !prefix[0].is_empty();
            let requests: usize = counts.values().sum();
            !is_host && counts.len() >= MIN_NAMES && requests <= counts.len() * MAX_REQUESTS_PER_NAME
        });
        let has_name = |segments: &[&str]| segments.len() > position && siblings.contains_key(&segments[..position]);
        let folded = Vec::from_iter((0..patterns.len()).filter(|index| has_name(&patterns[*index].0)));
        for index in folded {
            patterns[index].0[position] = NAME;
        }
    }
}

/// Returns whether the result of [`super::fold_ids`] belongs to a pattern from [`fold_names`].
pub(crate) fn matches(pattern: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    let is_next = |expected: &str| {
        segments
            .next()
            .is_some_and(|segment| expected == NAME || expected == segment)
    };
    pattern.split('/').all(is_next) && segments.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rare_segments_below_the_root_become_names() {
        let names = Vec::from_iter((1..=MIN_NAMES).map(|n| "x".repeat(n)));
        let fold = |prefix: &[&'static str], count: usize, requests: usize| {
            let paths = names[..count]
                .iter()
                .map(|name| ([prefix, &[name.as_str()]].concat(), requests));
            let mut paths = Vec::from_iter(paths);
            fold_names(&mut paths);
            paths[0].0.join("/")
        };
        assert_eq!(fold(&["", "users"], MIN_NAMES, 1), "/users/{name}");
        assert_eq!(fold(&["", "users"], MIN_NAMES - 1, 1), "/users/x");
        assert_eq!(fold(&["", "api"], MIN_NAMES, MAX_REQUESTS_PER_NAME + 1), "/api/x");
        assert_eq!(fold(&[""], MIN_NAMES, 1), "/x");
        assert!(matches("/users/{name}", "/users/x") && !matches("/users/{name}", "/users/x/cart"));
    }
}

//! npm's version ranges.

/// A version whose trailing numbers may be missing or wildcards.
struct Version<'a> {
    numbers: Vec<u64>,
    prerelease: Option<&'a str>,
}

impl<'a> Version<'a> {
    fn parse(text: &'a str) -> Option<Version<'a>> {
        let text = text.trim_start_matches(['v', '=']).split('+').next()?;
        let (text, prerelease) = text.split_once('-').map_or((text, None), |(a, b)| (a, Some(b)));
        let parts = text.split('.').take_while(|part| !["x", "X", "*"].contains(part));
        let numbers: Vec<u64> = parts.map(|part| part.parse().ok()).collect::<Option<_>>()?;
        (numbers.len() <= 3).then_some(Version { numbers, prerelease })
    }

    /// Returns a key by which a release follows its prereleases, and numeric identifiers precede others.
    fn prerelease_key(&self) -> (bool, Vec<Result<u64, &'a str>>) {
        let parts = self.prerelease.into_iter().flat_map(|text| text.split('.'));
        let parts = parts.map(|part| part.parse().map_err(|_| part));
        (self.prerelease.is_none(), parts.collect())
    }

    /// Compares a complete version with one bound of a range.
    fn is_within(&self, operator: &str, bound: &Version<'_>) -> Option<bool> {
        let given = bound.numbers.len();
        let mut order = self.numbers[..given].cmp(&bound.numbers);
        if given == 3 {
            order = order.then_with(|| self.prerelease_key().cmp(&bound.prerelease_key()));
        }
        let shares = |count: usize| self.numbers.starts_with(&bound.numbers[..count.min(given)]);
        Some(match operator {
            "" | "=" => order.is_eq(),
            ">" => order.is_gt(),
            ">=" => order.is_ge(),
            "<" => order.is_lt(),
            "<=" => order.is_le(),
            "~" | "~>" => order.is_ge() && shares(2),
            "^" => order.is_ge() && shares(bound.numbers.iter().take_while(|n| **n == 0).count() + 1),
            _ => return None,
        })
    }
}

/// Returns whether `version` is in `range`, or `None` if either is invalid.
pub(crate) fn satisfies(version: &str, range: &str) -> Option<bool> {
    let version = Version::parse(version).filter(|version| version.numbers.len() == 3)?;
    let mut is_match = false;
    for alternative in range.split("||") {
        let hyphen = alternative.split_once(" - ").map(|(a, b)| format!(">={a} <={b}"));
        let mut rest = Some(hyphen.as_deref().unwrap_or(alternative).trim()).filter(|text| !text.is_empty())?;
        let (mut is_within, mut is_allowed) = (true, version.prerelease.is_none());
        while !rest.is_empty() {
            let (operator, tail) = rest.split_at(rest.find(|c| !"<>=~^".contains(c))?);
            let (bound, tail) = tail.trim().split_once(' ').unwrap_or((tail.trim(), ""));
            let bound = Version::parse(bound)?;
            is_within &= version.is_within(operator, &bound)?;
            is_allowed |= bound.prerelease.is_some() && bound.numbers == version.numbers;
            rest = tail.trim();
        }
        is_match |= is_within && is_allowed;
    }
    Some(is_match)
}

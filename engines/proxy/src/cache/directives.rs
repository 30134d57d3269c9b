//! Parsers for `Cache-Control` and the other header values that the cache reads.

use std::time::{Duration, UNIX_EPOCH};

use qd_proxy_wire::{Fields, fields::trimmed};

/// The value of a delta-seconds that overflows (RFC 9111, 1.2.2).
pub(crate) const MAX_DELTA: Duration = Duration::from_secs(1 << 31);

/// The directives of a request or response.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Directives {
    pub(crate) no_store: bool,
    pub(crate) no_cache: bool,
    pub(crate) private: bool,
    pub(crate) public: bool,
    pub(crate) must_revalidate: bool,
    pub(crate) proxy_revalidate: bool,
    pub(crate) must_understand: bool,
    pub(crate) only_if_cached: bool,
    pub(crate) max_age: Option<Duration>,
    pub(crate) s_maxage: Option<Duration>,
    pub(crate) min_fresh: Option<Duration>,
    pub(crate) max_stale: Option<Duration>,
    pub(crate) stale_while_revalidate: Option<Duration>,
    pub(crate) stale_if_error: Option<Duration>,
}

impl Directives {
    /// Takes the strictest reading: an invalid time is zero, the shortest duplicate wins, and the field names of
    /// `private` and `no-cache` are ignored.
    pub(crate) fn parse(fields: &Fields) -> Directives {
        let mut all = Directives::default();
        for item in list(fields, b"cache-control") {
            let mut parts = item.splitn(2, |b| *b == b'=');
            let (name, value) = (trimmed(parts.next().unwrap_or_default()), parts.next());
            let is = |word: &str| name.eq_ignore_ascii_case(word.as_bytes());
            all.no_store |= is("no-store");
            all.no_cache |= is("no-cache");
            all.private |= is("private");
            all.public |= is("public");
            all.must_revalidate |= is("must-revalidate");
            all.proxy_revalidate |= is("proxy-revalidate");
            all.must_understand |= is("must-understand");
            all.only_if_cached |= is("only-if-cached");
            for (word, slot) in [
                ("max-age", &mut all.max_age),
                ("s-maxage", &mut all.s_maxage),
                ("min-fresh", &mut all.min_fresh),
                ("max-stale", &mut all.max_stale),
                ("stale-while-revalidate", &mut all.stale_while_revalidate),
                ("stale-if-error", &mut all.stale_if_error),
            ] {
                let time = match value {
                    _ if !is(word) => continue,
                    None if word == "max-stale" => Some(MAX_DELTA),
                    Some([b'"', digits @ .., b'"'] | digits) => seconds(digits),
                    None => None,
                };
                *slot = Some(time.unwrap_or_default().min(slot.unwrap_or(MAX_DELTA)));
            }
        }
        all
    }
}

/// Returns whether a message has the directive `no-transform`.
pub fn forbids_transform(fields: &Fields) -> bool {
    list(fields, b"cache-control").any(|item| item.eq_ignore_ascii_case(b"no-transform"))
}

/// Returns the value of each line with this name.
pub(crate) fn values<'f>(fields: &'f Fields, name: &'f [u8]) -> impl Iterator<Item = &'f [u8]> {
    let lines = fields.iter().filter(move |(own, _)| own.eq_ignore_ascii_case(name));
    lines.map(|(_, value)| value)
}

/// Returns the members of a list-valued header. Commas inside quoted strings do not separate members.
pub fn list<'f>(fields: &'f Fields, name: &'f [u8]) -> impl Iterator<Item = &'f [u8]> {
    let split = |value: &'f [u8]| {
        let (mut is_quoted, mut is_escaped) = (false, false);
        value.split(move |byte| {
            is_quoted ^= *byte == b'"' && !is_escaped;
            is_escaped = is_quoted && !is_escaped && *byte == b'\\';
            *byte == b',' && !is_quoted
        })
    };
    let members = values(fields, name).flat_map(split).map(trimmed);
    members.filter(|member| !member.is_empty())
}

/// Parses decimal digits, saturating.
pub(crate) fn number(digits: &[u8]) -> Option<u64> {
    let add = |sum: u64, digit: &u8| sum.saturating_mul(10).saturating_add(u64::from(digit - b'0'));
    (!digits.is_empty() && digits.iter().all(u8::is_ascii_digit)).then(|| digits.iter().fold(0, add))
}

pub(crate) fn seconds(digits: &[u8]) -> Option<Duration> {
    Some(Duration::from_secs(number(digits)?).min(MAX_DELTA))
}

/// Returns a date header as the time since 1970, or `None` if it is absent, repeated or invalid.
pub(crate) fn date(fields: &Fields, name: &[u8]) -> Option<Duration> {
    let text = std::str::from_utf8(single(fields, name)?).ok()?;
    httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()
}

/// Returns the value of a header that occurs exactly once.
pub(crate) fn single<'f>(fields: &'f Fields, name: &'f [u8]) -> Option<&'f [u8]> {
    let mut lines = values(fields, name);
    lines.next().filter(|_| lines.next().is_none())
}

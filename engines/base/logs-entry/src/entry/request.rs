//! Derives `request_id`, `trace_id`, `client` and `route` from other fields and from the text, on first use.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::LazyLock;

use qd_core::{TypedValue, ValueRef};
use regex::Regex;
use smallvec::SmallVec;

use super::Entry;
use crate::route::fold_ids;

/// The names of the derived fields. [`Entry::each_field`] does not list them, since they repeat other fields.
pub const REQUEST_FIELDS: [&str; 4] = ["request_id", "trace_id", "client", "route"];

const MAX_ID_BYTES: usize = 128;
/// The bytes at the start of a line or message in which tags and labels are looked for.
const MAX_SEARCHED_BYTES: usize = 2048;

/// A line of `spellings.txt`.
struct Spelling {
    field: &'static str,
    /// The least is the best.
    rank: usize,
    may_be_nested: bool,
}

static SPELLINGS: LazyLock<HashMap<Vec<u8>, Spelling>> = LazyLock::new(|| {
    let (mut spellings, mut field) = (HashMap::new(), "");
    for (rank, line) in include_str!("spellings.txt").lines().enumerate() {
        let name = line.split('#').next().unwrap_or_default().trim();
        if name.starts_with('[') {
            field = name.trim_matches(['[', ']']);
        } else if !name.is_empty() {
            let spelling = Spelling {
                field,
                rank,
                may_be_nested: name.starts_with("*."),
            };
            spellings.insert(normalize(name).to_vec(), spelling);
        }
    }
    spellings
});

/// The patterns of IDs in text. In each, the only group that matches is the ID.
static REQUEST_ID_IN_TEXT: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?x-u)
        # X-Request-Id: 7f3a9c01, and Lambda's RequestId: 7f3a9c01
        \b(?i:(?:request|req|correlation)[-_]?id):\ ?([A-Za-z0-9][\w-]{5,})
        # Rails' tag, with its own ID or nginx's; OpenStack's has a prefix.
        | \[((?:req-)?[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{32})[\]\ ]",
    )
});
static TRACE_ID_IN_TEXT: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?x-u)
        \b(?i:trace[-_]?id):\ ?([0-9a-fA-F]{16,32})\b
        # traceparent
        | \b00-([0-9a-f]{32})-[0-9a-f]{16}-[0-9a-f]{2}\b
        # Spring Boot: [TRACE-SPAN]. Spring Cloud Sleuth: [shop,TRACE,SPAN], and perhaps a flag.
        | \[(?:[\w.-]*,)?([0-9a-fA-F]{32}|[0-9a-fA-F]{16})[-,][0-9a-fA-F]{16}[\],]",
    )
});
static CLIENT_IN_TEXT: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r#"(?x-u)
        # Apache's error log
        \[client\ ([0-9a-f.:]+)\]
        # Rails: Started GET "/" for 192.0.2.9 at
        | "\ for\ ([0-9a-f.:]+)\ at\x20
        # Uvicorn and access logs inside other lines: 192.0.2.9:51234 - "GET
        | (?:^|\ )([0-9a-f.:]{3,})\ -\ (?:[\w-]+\ \[[\w/:+\ -]+\]\ )?"[A-Z]+\ /
        # Gin: | 192.0.2.9 | GET
        | \|\ +([0-9a-f.:]+)\ \|\ *[A-Z]{3,7}\x20"#,
    )
});

#[expect(clippy::expect_used, reason = "the patterns are constants, which the tests compile")]
fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the built-in pattern is valid")
}

fn normalize(name: &str) -> SmallVec<u8, 64> {
    let kept = name
        .bytes()
        .filter(|byte| byte.is_ascii_alphanumeric() || *byte == b'@');
    kept.map(|byte| byte.to_ascii_lowercase()).collect()
}

/// Returns the rank of a logged name as a spelling of `field`.
fn rank(name: &str, field: &str) -> Option<usize> {
    let nested = name.match_indices('.').map(|(dot, _)| &name[dot + 1..]);
    let ranks = std::iter::once(name).chain(nested).filter_map(|suffix| {
        let spelling = SPELLINGS.get(normalize(suffix).as_slice())?;
        let is_allowed = spelling.may_be_nested || suffix.len() == name.len();
        (spelling.field == field && is_allowed).then_some(spelling.rank)
    });
    ranks.min()
}

/// Returns the first value of a header, which may be logged as a list.
fn first_item(text: &str) -> &str {
    let list = text.strip_prefix("[\"").unwrap_or(text);
    list.split(['"', ',']).next().unwrap_or_default().trim()
}

/// Rejects the placeholders that programs log outside a request, such as `-` or zeros.
fn valid_id(text: &str) -> Option<&str> {
    let is_placeholder = text.bytes().all(|byte| matches!(byte, b'0' | b'-'))
        || ["none", "null", "nil", "undefined", "unknown", "n/a", "[]"]
            .iter()
            .any(|word| text.eq_ignore_ascii_case(word));
    let is_word = text.len() <= MAX_ID_BYTES && text.bytes().all(|byte| byte.is_ascii_graphic());
    (is_word && !is_placeholder).then_some(text)
}

fn parse_request_id(text: &str) -> Option<&str> {
    valid_id(first_item(text))
}

/// Returns the trace's own part of a header, without the span and the flags.
fn parse_trace_id(text: &str) -> Option<&str> {
    let text = first_item(text);
    let id = match text.split('-').collect::<SmallVec<_, 5>>()[..] {
        [version, trace, _span, _flags] if version.len() == 2 && trace.len() == 32 => trace,
        _ => {
            let prefixed = text.split_once("/traces/").or_else(|| text.split_once("Root="));
            prefixed.map_or(text, |(_, rest)| rest).split([';', '/', ':']).next()?
        }
    };
    valid_id(id)
}

/// Returns an IP address without its port.
fn parse_client(text: &str) -> Option<&str> {
    let text = first_item(text);
    if text.parse::<IpAddr>().is_ok() {
        return Some(text);
    }
    text.parse::<SocketAddr>().ok()?;
    Some(text.rsplit_once(':')?.0.trim_matches(['[', ']']))
}

/// Returns the path of a target, a URL or a request line.
fn parse_path(text: &str) -> Option<&str> {
    let target = match text.split_once(' ') {
        Some((method, rest)) if method.bytes().all(|byte| byte.is_ascii_uppercase()) => rest.split(' ').next()?,
        _ => text,
    };
    match target
        .strip_prefix("http://")
        .or_else(|| target.strip_prefix("https://"))
    {
        Some(rest) => Some(
            rest.find(['/', '?'])
                .map(|start| &rest[start..])
                .filter(|path| path.starts_with('/'))
                .unwrap_or("/"),
        ),
        None => target.starts_with('/').then_some(target),
    }
}

fn text_value(text: &str) -> TypedValue<'_> {
    TypedValue::inferred(ValueRef::Str(text))
}

/// A function that returns the valid part of a logged value.
type Parser = fn(&str) -> Option<&str>;

/// Applies a parser to text. An integer is passed on whole.
fn parse_value(value: TypedValue<'_>, parse: Parser) -> Option<TypedValue<'_>> {
    match value.lossless() {
        ValueRef::Str(text) => parse(text).map(text_value),
        ValueRef::Int(_) | ValueRef::Uint(_) => parse(&value.text()).is_some().then_some(value),
        _ => None,
    }
}

impl Entry<'_> {
    /// Returns the IDs of the entry's request and of its trace, without placeholders such as `-`.
    pub fn request_ids(&self) -> impl Iterator<Item = String> {
        let read = |name, parse| Some(parse_value(self.value(name)?, parse)?.text().into_owned());
        let ids = [
            read("request_id", parse_request_id as Parser),
            read("trace_id", parse_trace_id as Parser),
        ];
        ids.into_iter().flatten()
    }

    /// Derives one of [`REQUEST_FIELDS`].
    pub(super) fn request_field(&self, name: &str) -> Option<TypedValue<'_>> {
        match name {
            "request_id" => (self.other_spelling(name, parse_request_id))
                .or_else(|| self.unnamed_request_id())
                .or_else(|| self.find_in_text(&REQUEST_ID_IN_TEXT, parse_request_id)),
            "trace_id" => (self.other_spelling(name, parse_trace_id))
                .or_else(|| self.find_in_text(&TRACE_ID_IN_TEXT, parse_trace_id)),
            "client" => {
                (self.other_spelling(name, parse_client)).or_else(|| self.find_in_text(&CLIENT_IN_TEXT, parse_client))
            }
            "route" => self.route().map(text_value),
            _ => None,
        }
    }

    fn route(&self) -> Option<&str> {
        if let Some(route) = self.route.get() {
            return Some(route);
        }
        // An access log yields its path without a parse.
        let path = self.own_field("path").filter(|_| !self.is_json());
        let path = (path.and_then(|path| parse_value(path, parse_path)))
            .or_else(|| self.other_spelling("route", parse_path))?;
        let route = fold_ids(&path.text()).replace("{id}", ":id").replace("{date}", ":date");
        Some(self.route.get_or_init(|| route.into()))
    }

    /// Returns the valid value of the best spelling of `field`.
    fn other_spelling(&self, field: &str, parse: Parser) -> Option<TypedValue<'_>> {
        let candidates = self.parsed().fields.iter().rev().filter_map(|logged| {
            let rank = rank(&logged.name, field)?;
            Some((rank, parse_value(self.typed(logged), parse)?))
        });
        candidates.min_by_key(|(rank, _)| *rank).map(|(_, value)| value)
    }

    /// Returns nginx's `$request_id` where it was appended to a standard format without a name.
    fn unnamed_request_id(&self) -> Option<TypedValue<'_>> {
        let is_id = |text: &str| {
            let digits = text.bytes().filter(u8::is_ascii_hexdigit).count();
            digits == 32 && text.len() - digits == text.matches('-').count() && valid_id(text).is_some()
        };
        let mut unnamed = self
            .parsed()
            .fields
            .iter()
            .filter(|field| field.name.starts_with("extra"));
        unnamed.find_map(|field| match field.value.as_ref() {
            ValueRef::Str(text) if is_id(text) => Some(text_value(text)),
            _ => None,
        })
    }

    /// Searches the first line, whose tags may precede its message, or the message of a JSON record.
    fn find_in_text(&self, pattern: &Regex, parse: Parser) -> Option<TypedValue<'_>> {
        let is_escaped = self.is_json() || self.parsed().unescaped.is_some();
        let text = if is_escaped { self.body() } else { self.head };
        let groups = pattern.captures(&text[..text.floor_char_boundary(MAX_SEARCHED_BYTES)])?;
        parse(groups.iter().skip(1).flatten().next()?.as_str()).map(text_value)
    }
}

//! Stored responses: storability, freshness, variants, and the responses derived from them.

use std::{
    fmt,
    io::{Cursor, Write},
    ops::Range,
    sync::atomic::AtomicBool,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use qd_core::{Instant, Mono, Timestamp};
use qd_proxy_config::CacheConfig;
use qd_proxy_wire::{Fields, KnownHeader, RequestHead, ResponseHead};

use crate::cache::{
    body::BodyPages,
    directives::{Directives, MAX_DELTA, date, list, number, seconds, single, values},
    request::CacheRequest,
    store::Reservation,
};

const MAX_HEURISTIC_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// Headers that a 304 does not update, because they describe the stored bytes.
const BODY_HEADERS: &str = "content-length content-encoding content-range content-md5 etag";
/// Headers that the proxy writes per client after the lookup, so that no variant can be selected by them.
const UNKEYED_HEADERS: &str = "* x-forwarded-for forwarded via traceparent";
/// Headers on which every response varies: a trusted proxy passes the client's scheme and host in them.
const IMPLICIT_VARY: [&[u8]; 2] = [b"x-forwarded-proto", b"x-forwarded-host"];

fn is_among(name: &[u8], names: &str) -> bool {
    names.split(' ').any(|own| name.eq_ignore_ascii_case(own.as_bytes()))
}

/// Returns whether a response gives a directive to reverse proxies alone.
fn has_cdn_directive(fields: &Fields, directive: &[u8]) -> bool {
    let mut items = list(fields, b"surrogate-control").chain(list(fields, b"cdn-cache-control"));
    items.any(|item| item.eq_ignore_ascii_case(directive))
}

/// Appends a header with a value of at most 128 bytes, without allocating.
pub fn push_formatted(fields: &mut Fields, name: &str, value: fmt::Arguments<'_>) {
    let mut buffer = Cursor::new([0; 128]);
    if buffer.write_fmt(value).is_ok() {
        fields.push(name.as_bytes(), &buffer.get_ref()[..buffer.position() as usize]);
    }
}

/// A stored response.
#[derive(Debug)]
pub struct Entry {
    pub(crate) key: Box<[u8]>,
    pub(crate) id: u64,
    pub(crate) head: ResponseHead,
    pub(crate) body: Bytes,
    pub(crate) pages: Option<BodyPages>,
    /// The names in `Vary`, and the lines that the request had for them.
    pub(crate) vary: Vec<Box<[u8]>>,
    variant: Fields,
    directives: Directives,
    explicit_lifetime: Option<Duration>,
    heuristic_lifetime: Duration,
    initial_age: Duration,
    received: Mono,
    /// Set by a hit, and cleared when eviction passes over the entry.
    pub(crate) is_used: AtomicBool,
    /// Set when an attempt to refresh the entry has failed.
    pub(crate) has_failed: AtomicBool,
    /// Covers everything but the body, which has its own reservation.
    pub(crate) reservation: Option<Reservation>,
}

impl Entry {
    /// Creates an entry without a body. `sent` is the time of the request.
    pub(crate) fn new(key: &[u8], request: &Fields, response: &ResponseHead, sent: Mono, now: Instant) -> Entry {
        let (fields, wall) = (&response.fields, now.wall.since(Timestamp(0)));
        let mut head = ResponseHead::new(response.status);
        head.set_reason(response.reason());
        let omitted = "age content-length trailer proxy-authenticate proxy-authentication-info proxy-authorization";
        for (name, value) in fields.iter().filter(|(name, _)| !is_among(name, omitted)) {
            head.fields.push(name, value);
        }
        if fields.get(b"date").is_none() {
            let text = httpdate::fmt_http_date(UNIX_EPOCH + wall);
            head.fields.push(b"Date", text.as_bytes());
        }
        let (directives, created) = (Directives::parse(fields), date(fields, b"date").unwrap_or(wall));
        // An invalid `Expires` or `Age` makes the response stale.
        let expires = fields
            .get(b"expires")
            .map(|_| date(fields, b"expires").unwrap_or_default());
        let expires = expires.map(|at| at.saturating_sub(created).min(MAX_DELTA));
        let age = fields
            .get(b"age")
            .map(|_| single(fields, b"age").and_then(seconds).unwrap_or(MAX_DELTA));
        let age = age.map_or(Duration::ZERO, |age| age + now.mono.since(sent));
        let explicit_lifetime = directives.s_maxage.or(directives.max_age).or(expires);
        // `Date` is rounded down to a second. A lifetime of our own choice does not depend on the origin's clock.
        let apparent_age = explicit_lifetime.map(|_| wall.saturating_sub(created + Duration::from_secs(1)));
        let unmodified = created.saturating_sub(date(fields, b"last-modified").unwrap_or(created));
        // Some origins compress without sending `Vary`.
        let coding = fields.get(b"content-encoding").map(|_| &b"accept-encoding"[..]);
        let names = list(fields, b"vary").chain(IMPLICIT_VARY).chain(coding);
        let vary: Vec<Box<[u8]>> = names.map(|name| name.to_ascii_lowercase().into()).collect();
        let mut variant = Fields::new();
        for (name, value) in request.iter() {
            if vary.iter().any(|own| own.eq_ignore_ascii_case(name)) {
                variant.push(name, value);
            }
        }
        Entry {
            key: key.into(),
            id: 0,
            head,
            body: Bytes::new(),
            pages: None,
            vary,
            variant,
            directives,
            explicit_lifetime,
            heuristic_lifetime: (unmodified / 10).min(MAX_HEURISTIC_LIFETIME),
            initial_age: age.max(apparent_age.unwrap_or_default()),
            received: now.mono,
            is_used: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            reservation: None,
        }
    }

    /// Returns the stored head with the headers of a 304 response.
    pub(crate) fn updated_head(&self, update: &Fields) -> ResponseHead {
        let mut head = self.head.clone();
        let is_replaced = |name: &[u8]| !is_among(name, BODY_HEADERS) && update.get(name).is_some();
        head.fields
            .retain(|_, name, _| !is_replaced(name) && !is_among(name, "date"));
        for (name, value) in update.iter().filter(|(name, _)| !is_among(name, BODY_HEADERS)) {
            head.fields.push(name, value);
        }
        head
    }

    /// Returns the reason that the response must not be stored, as a token for `Cache-Status`.
    pub(crate) fn refusal(&self, request: &CacheRequest, config: &CacheConfig) -> Option<&'static str> {
        let (directives, status, fields) = (&self.directives, self.head.status, &self.head.fields);
        let is_known = matches!(status, 200..=205 | 300..=303 | 307 | 308 | 400..=417 | 421 | 422 | 426 | 500..=505);
        let is_heuristic = matches!(status, 200 | 203 | 204 | 300 | 301 | 308 | 404 | 405 | 410 | 414);
        let allows_authorization = directives.public || directives.must_revalidate || directives.s_maxage.is_some();
        let has_validator = fields.get(b"etag").or(fields.get(b"last-modified")).is_some();
        let stale_window = self.error_window(config).max(self.refresh_window(config));
        let content_type = fields.first(KnownHeader::ContentType).unwrap_or_default();
        Some(match status {
            _ if directives.no_store || has_cdn_directive(fields, b"no-store") => "no-store",
            _ if directives.private || has_cdn_directive(fields, b"private") => "private",
            ..200 | 206 | 304 | 412 | 416 | 428 | 429 | 431 | 511 => "status",
            _ if directives.must_understand && !is_known => "status",
            _ if self.explicit_lifetime.is_none() && !is_heuristic && !(directives.public && status < 500) => "status",
            _ if request.has_authorization && !allows_authorization => "authorization",
            _ if request.is_personal && !self.is_shared() => "credentials",
            _ if !config.store_set_cookie && fields.get(b"set-cookie").is_some() => "set-cookie",
            _ if self.vary.iter().any(|name| is_among(name, UNKEYED_HEADERS)) => "vary",
            _ if content_type.starts_with(b"text/event-stream") => "event-stream",
            _ if !has_validator && self.lifetime(config) + stale_window <= self.initial_age => "no-lifetime",
            _ => return None,
        })
    }

    /// Returns whether the origin has marked the response as reusable without validation.
    ///
    /// `public` does not suffice with a lifetime of zero: Express sends that for every file, even after a login.
    fn is_shared(&self) -> bool {
        let is_fresh = self.explicit_lifetime.map(|lifetime| !lifetime.is_zero());
        is_fresh.unwrap_or(self.directives.public) && !self.directives.no_cache
    }

    /// Returns the bytes held, apart from the body. The constant stands for the slots in the index.
    pub(crate) fn overhead(&self) -> usize {
        let vary: usize = self.vary.iter().map(|name| name.len() + size_of_val(name)).sum();
        size_of::<Entry>() + 2 * self.key.len() + self.head.fields.memory() + self.variant.memory() + vary + 128
    }

    pub(crate) fn has_variant(&self, request: &Fields) -> bool {
        self.vary.iter().all(|name| match &**name {
            b"accept-encoding" | b"accept-language" if self.variant.get(name).and(request.get(name)).is_some() => {
                let mut others = list(request, name);
                list(&self.variant, name).all(|own| others.next().is_some_and(|other| own.eq_ignore_ascii_case(other)))
                    && others.next().is_none()
            }
            _ => values(&self.variant, name).eq(values(request, name)),
        })
    }

    pub(crate) fn matches(&self, request: &CacheRequest, fields: &Fields) -> bool {
        (!request.is_personal || self.is_shared()) && self.has_variant(fields)
    }

    fn age(&self, now: Mono) -> Duration {
        self.initial_age + now.since(self.received)
    }

    fn lifetime(&self, config: &CacheConfig) -> Duration {
        let lifetime = self
            .explicit_lifetime
            .or(config.default_ttl)
            .filter(|_| !self.directives.no_cache);
        let heuristic = (!self.directives.no_cache).then_some(self.heuristic_lifetime);
        lifetime.or(heuristic).unwrap_or_default().min(MAX_DELTA)
    }

    /// Returns the seconds of freshness left, which are negative for a stale entry.
    pub fn ttl(&self, config: &CacheConfig, now: Mono) -> i64 {
        self.lifetime(config).as_secs().cast_signed() - self.age(now).as_secs().cast_signed()
    }

    /// Returns the time for which the stale entry may be used. `s-maxage` overrules all but the origin's `own` window.
    fn window(&self, own: Option<Duration>, other: Duration) -> Duration {
        let directives = &self.directives;
        match own.unwrap_or_default() {
            _ if directives.no_cache || directives.must_revalidate || directives.proxy_revalidate => Duration::ZERO,
            own if directives.s_maxage.is_some() => own,
            own => own.max(other).min(MAX_DELTA),
        }
    }

    fn error_window(&self, config: &CacheConfig) -> Duration {
        self.window(self.directives.stale_if_error, config.stale_if_error)
    }

    fn refresh_window(&self, config: &CacheConfig) -> Duration {
        self.window(self.directives.stale_while_revalidate, config.stale_while_revalidate)
    }

    pub(crate) fn is_fresh(&self, config: &CacheConfig, now: Mono) -> bool {
        self.age(now) < self.lifetime(config)
    }

    fn satisfies(&self, request: &Directives, lifetime: Duration, now: Mono) -> bool {
        let age = self.age(now);
        !request.no_cache
            && request.max_age.is_none_or(|max| age < max)
            && age + request.min_fresh.unwrap_or_default() < lifetime
    }

    /// Returns whether the request may be served without contacting the origin.
    pub(crate) fn is_usable(&self, request: &Directives, config: &CacheConfig, now: Mono) -> bool {
        let window = self.window(None, request.max_stale.unwrap_or_default());
        self.satisfies(request, self.lifetime(config) + window, now)
    }

    pub(crate) fn is_usable_while_refreshing(&self, request: &Directives, config: &CacheConfig, now: Mono) -> bool {
        self.satisfies(request, self.lifetime(config) + self.refresh_window(config), now)
    }

    pub(crate) fn is_usable_on_error(&self, request: &Directives, config: &CacheConfig, now: Mono) -> bool {
        let requested = self.window(None, request.stale_if_error.unwrap_or_default());
        self.head.status < 500 && self.age(now) < self.lifetime(config) + self.error_window(config).max(requested)
    }

    /// Writes the head of the response to `request` (whole, 304, 206 or 416) and returns its body, also for HEAD.
    pub fn respond(&self, request: &RequestHead, now: Mono, out: &mut ResponseHead) -> Bytes {
        let (stored, length) = (&self.head.fields, self.body.len());
        let is_unmodified = self.head.status / 100 == 2 && self.is_unmodified(&request.fields);
        let range = self.range(request).filter(|_| !is_unmodified);
        out.clear();
        out.status = match &range {
            _ if is_unmodified => 304,
            Some(range) if range.is_empty() => 416,
            Some(_) => 206,
            None => {
                out.set_reason(self.head.reason());
                self.head.status
            }
        };
        for (name, value) in stored.iter() {
            let is_omitted = match out.status {
                304 => is_among(name, "content-type content-encoding content-language content-range"),
                206 => is_among(name, "content-range content-md5 content-digest"),
                status => status == 416,
            };
            if !is_omitted {
                out.fields.push(name, value);
            }
        }
        let mut push = |name, value: fmt::Arguments<'_>| push_formatted(&mut out.fields, name, value);
        push("Age", format_args!("{}", self.age(now).min(MAX_DELTA).as_secs()));
        let body = match range {
            _ if matches!(out.status, 204 | 304) => return Bytes::new(),
            Some(range) if range.is_empty() => {
                push("Content-Range", format_args!("bytes */{length}"));
                Bytes::new()
            }
            Some(Range { start, end }) => {
                push("Content-Range", format_args!("bytes {start}-{}/{length}", end - 1));
                self.body.slice(start..end)
            }
            None => self.body.clone(),
        };
        push("Content-Length", format_args!("{}", body.len()));
        body
    }

    /// Returns the memory of a large body, from which [`Entry::respond`] returns slices.
    pub fn pages(&self) -> Option<&BodyPages> {
        self.pages.as_ref()
    }

    fn is_unmodified(&self, request: &Fields) -> bool {
        fn opaque(tag: &[u8]) -> &[u8] {
            tag.strip_prefix(b"W/").unwrap_or(tag)
        }
        let stored = &self.head.fields;
        if request.get(b"if-none-match").is_some() {
            let own = stored.get(b"etag").map(opaque);
            return list(request, b"if-none-match").any(|tag| tag == b"*" || Some(opaque(tag)) == own);
        }
        let modified = || date(stored, b"last-modified").or_else(|| date(stored, b"date"));
        date(request, b"if-modified-since").is_some_and(|since| modified().is_some_and(|at| at <= since))
    }

    /// Returns the one byte range to send, which is empty if it is unsatisfiable. Other ranges are ignored.
    fn range(&self, request: &RequestHead) -> Option<Range<usize>> {
        let (unit, range) = single(&request.fields, b"range")?.split_at_checked(6)?;
        let is_current = request.fields.get(b"if-range").is_none_or(|validator| {
            let own = [&b"etag"[..], b"last-modified"].map(|name| self.head.fields.get(name));
            !validator.starts_with(b"W/") && own.contains(&Some(validator))
        });
        let applies = self.head.status == 200 && request.method() == b"GET" && !self.body.is_empty();
        if !(applies && is_current && unit.eq_ignore_ascii_case(b"bytes=")) {
            return None;
        }
        let (length, dash) = (self.body.len() as u64, range.iter().position(|b| *b == b'-')?);
        let (start, end) = match (&range[..dash], &range[dash + 1..]) {
            ([], suffix) => (length.saturating_sub(number(suffix)?), length),
            (first, []) => (number(first)?, length),
            (first, last) if number(first)? <= number(last)? => (number(first)?, number(last)?.saturating_add(1)),
            _ => return None,
        };
        Some(start.min(length) as usize..end.min(length) as usize)
    }
}

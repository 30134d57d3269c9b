//! Reads a field's name: the unit that it states, and whether it is the time that an entry took.

use qd_core::Unit;

/// The length of the longest word that has a meaning here.
const MAX_WORD_BYTES: usize = 16;

/// Returns the words of a name such as `duration_ms`, `http.version` or `elapsedMillis`, last first.
#[inline]
fn words_reversed(name: &str) -> impl Iterator<Item = &[u8]> {
    let mut rest = name.as_bytes();
    std::iter::from_fn(move || {
        let b = &rest[..=rest.iter().rposition(u8::is_ascii_alphanumeric)?];
        let starts_word = |&i: &usize| {
            !b[i - 1].is_ascii_alphanumeric() || b[i].is_ascii_uppercase() && b[i - 1].is_ascii_lowercase()
        };
        let word;
        (rest, word) = b.split_at((1..b.len()).rev().find(starts_word).unwrap_or(0));
        Some(word)
    })
}

/// The meaning of one word of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Word {
    Unit(Unit),
    /// Always a length of time.
    Duration,
    /// A length of time in some names, and a timestamp or a label in others.
    Time,
    /// The whole of a request or statement.
    Whole,
    /// The server behind a proxy.
    Upstream,
    /// A setting, a timestamp, an aggregate or one phase of a request.
    Excluded,
    Filler,
    Other,
}

#[rustfmt::skip]
#[inline]
fn classify(word: &[u8]) -> Word {
    let mut buffer = [0; MAX_WORD_BYTES];
    let Some(lower) = buffer.get_mut(..word.len()) else { return Word::Other };
    lower.iter_mut().zip(word).for_each(|(to, from)| *to = from.to_ascii_lowercase());
    match &*lower {
        b"ns" | b"nsec" | b"nano" | b"nanos" | b"nanoseconds" => Word::Unit(Unit::NANOS),
        b"us" | b"usec" | b"usecs" | b"micro" | b"micros" | b"microsec" | b"microseconds" => Word::Unit(Unit::MICROS),
        b"ms" | b"msec" | b"msecs" | b"milli" | b"millis" | b"millisec" | b"millisecond" | b"milliseconds" => {
            Word::Unit(Unit::MILLIS)
        }
        b"s" | b"sec" | b"secs" | b"second" | b"seconds" => Word::Unit(Unit::SECONDS),
        b"bytes" => Word::Unit(Unit::Bytes),
        b"version" | b"ver" | b"v" | b"release" | b"build" | b"revision" | b"rev" | b"tag" => Word::Unit(Unit::Version),
        b"duration" | b"dur" | b"latency" | b"latencies" | b"elapsed" | b"took" | b"timetaken" | b"responsetime"
        | b"requesttime" | b"reqtime" | b"resptime" | b"elapsedtime" | b"totaltime" | b"qtime" => Word::Duration,
        b"time" | b"timing" | b"timings" | b"runtime" | b"rt" | b"cost" | b"service" => Word::Time,
        b"total" | b"request" | b"req" | b"response" | b"resp" | b"res" | b"query" | b"exec" | b"execution"
        | b"execute" | b"process" | b"processing" | b"taken" | b"spent" | b"used" | b"serve" | b"run" | b"wall"
        | b"turn" | b"around" => Word::Whole,
        b"upstream" | b"backend" | b"origin" | b"target" | b"integration" | b"proxy" | b"server" | b"db" | b"sql"
        | b"edge" | b"first" | b"byte" => Word::Upstream,
        b"timeout" | b"interval" | b"ttl" | b"lock" | b"locks" | b"lease" | b"retry" | b"backoff" | b"delay" | b"sleep"
        | b"wait" | b"queue" | b"idle" | b"max" | b"min" | b"avg" | b"average" | b"mean" | b"median" | b"p50" | b"p90"
        | b"p95" | b"p99" | b"limit" | b"threshold" | b"expected" | b"estimated" | b"remaining" | b"deadline"
        | b"start" | b"end" | b"timestamp" | b"epoch" | b"unix" | b"at" | b"since" | b"every" | b"per" | b"period"
        | b"retention" | b"expiry" | b"expires" | b"ban" | b"connect" | b"handshake" | b"dns" | b"tls" | b"header"
        | b"headers" | b"cpu" | b"gc" | b"billed" | b"init" | b"config" | b"params" | b"args" | b"count" => {
            Word::Excluded
        }
        b"in" | b"to" | b"x" | b"http" | b"grpc" | b"rpc" | b"human" | b"value" => Word::Filler,
        _ => Word::Other,
    }
}

/// Returns the unit of time that a word such as `ms` or `seconds` names.
pub(crate) fn from_word(word: &str) -> Option<Unit> {
    match classify(word.as_bytes()) {
        Word::Unit(unit @ Unit::Time(_)) => Some(unit),
        _ => matches!(word, "µs" | "μs").then_some(Unit::MICROS),
    }
}

/// Returns the unit that a field's name states.
#[inline]
pub(crate) fn from_name(name: &str) -> Option<Unit> {
    let mut words = words_reversed(name);
    let last = words.next()?;
    match classify(last) {
        Word::Unit(Unit::SECONDS) => match words.next().map(|word| (word, classify(word))) {
            Some((b"per" | b"Per" | b"Of", _)) => None,
            // As in `elapsedMilliSeconds`.
            Some((_, Word::Unit(unit @ Unit::Time(_)))) => Some(unit),
            Some((_, Word::Duration | Word::Time | Word::Whole)) => Some(Unit::SECONDS),
            _ => (last.len() > 3 && last.ends_with(b"s")).then_some(Unit::SECONDS),
        },
        Word::Unit(unit) => Some(unit),
        Word::Duration => Some(Unit::UnknownTime),
        Word::Time if last.eq_ignore_ascii_case(b"time") => {
            matches!(classify(words.next()?), Word::Whole | Word::Duration).then_some(Unit::UnknownTime)
        }
        Word::Whole => matches!(classify(words.next()?), Word::Time | Word::Duration).then_some(Unit::UnknownTime),
        _ => None,
    }
}

/// Whether a name is that of a setting, an aggregate or a phase, such as `timeout` or `lock_time`.
pub(crate) fn is_excluded(name: &str) -> bool {
    words_reversed(name).any(|word| classify(word) == Word::Excluded)
}

/// How well a name stands for an entry's duration. The least is the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// Whether it may be only a part of the total, as an upstream's time is.
    pub is_partial: bool,
    distance: usize,
}

/// Ranks the name of a field. Returns `None` if it is not the time that something took.
pub(crate) fn rank(name: &str) -> Option<Rank> {
    let (parents, leaf) = name.rsplit_once('.').unwrap_or(("", name));
    let has = |text: &str, wanted: Word| words_reversed(text).any(|word| classify(word) == wanted);
    let (mut is_duration, mut is_time, mut is_whole, mut has_unit) = (false, false, false, false);
    let (mut is_upstream, mut is_unfamiliar, mut is_total, mut count) = (false, false, false, 0);
    for word in words_reversed(leaf) {
        match classify(word) {
            Word::Excluded => return None,
            Word::Unit(Unit::Time(_)) => has_unit = true,
            Word::Duration => is_duration = true,
            Word::Time => is_time = true,
            Word::Whole => is_whole = true,
            Word::Upstream => is_upstream = true,
            Word::Filler => {}
            Word::Unit(_) | Word::Other => is_unfamiliar = true,
        }
        is_total |= word.eq_ignore_ascii_case(b"total");
        count += 1;
    }
    let is_candidate = match name {
        // The profiler of MongoDB, Ecto and CockroachDB have these.
        "ms" | "millis" | "db" | "Age" | "event.Age" => {
            is_unfamiliar = false;
            true
        }
        _ if is_duration => true,
        _ => !is_unfamiliar && (is_time || is_whole && has_unit || has(parents, Word::Duration)),
    };
    let kind = match name {
        "duration" => 0,
        _ if is_total => 1,
        _ if is_duration => 2,
        _ if is_whole => 3,
        _ => 4,
    };
    (is_candidate && !is_excluded(parents)).then(|| Rank {
        is_partial: is_upstream || is_unfamiliar || has(parents, Word::Upstream),
        distance: name.matches('.').count() * 100 + kind * 10 + count,
    })
}

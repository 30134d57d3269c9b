//! Which packs can hold a text: for each pack a set of the three-byte pieces of all its texts, as bits.
//!
//! It may say yes where there is nothing, and never no where there is something. Case does not count, so that both ways of
//! looking (exact, and in either case) can ask it.

use qd_core::filter::{Expr, FieldType, Glob, Op, Query, Rx, Term, TermKind, Test};
use qd_core::{Fields as _, Filter, Now, Record, Schema, Timestamp};
use regex_syntax::hir::{Hir, HirKind};

use crate::summary::{Probe, Summary};
use crate::words::{self, EDGE, Words};

/// Bytes of a sieve. A pack has some ten thousand pieces; with 2^16 bits a seventh of them is set.
pub(crate) const BYTES: usize = 8192;

/// What is known of one pack without reading it.
pub(crate) struct Index {
    sieve: Vec<u8>,
    summary: Summary,
    words: Words,
}

impl Default for Index {
    fn default() -> Self {
        Self {
            sieve: vec![0; BYTES],
            summary: Summary::default(),
            words: Words::default(),
        }
    }
}

fn place(gram: &[u8]) -> usize {
    let n = u32::from_le_bytes([gram[0], gram[1], gram[2], 0]);
    // Fibonacci hashing: the upper bits of the product depend on all bits of the piece.
    (n.wrapping_mul(0x9e37_79b1) >> 16) as usize
}

/// What a letter is when case does not count. Two letters outside of ASCII are the other case of one inside of it.
fn fold(c: char) -> char {
    match c {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        c => c.to_ascii_lowercase(),
    }
}

impl Index {
    /// Adds a record's fields, and every text of it that a filter's words are looked for in.
    pub(crate) fn add(&mut self, record: &Record) {
        self.summary.add(record);
        let mut folded = Vec::with_capacity(256);
        let _ = record.search(&mut |text| {
            folded.clear();
            folded.push(EDGE);
            if text.is_ascii() {
                folded.extend(text.bytes().map(|b| b.to_ascii_lowercase()));
            } else {
                folded.extend(text.chars().map(fold).collect::<String>().bytes());
            }
            for at in folded[1..].windows(3).map(place) {
                self.sieve[at / 8] |= 1 << (at % 8);
            }
            folded.push(EDGE);
            self.words.add(&folded);
            false
        });
    }

    /// As it is stored: the sieve, the summary, the words.
    pub(crate) fn encode(&mut self) -> Option<Vec<u8>> {
        let mut bytes = postcard::to_extend(&self.summary, self.sieve.clone()).ok()?;
        bytes.extend(self.words.filter());
        Some(bytes)
    }
}

/// An [`Index`] that was read back.
struct Stored<'a> {
    sieve: &'a [u8],
    summary: Summary,
    words: &'a [u8],
}

impl<'a> Stored<'a> {
    fn decode(index: &'a [u8]) -> Option<Self> {
        let (sieve, rest) = index.split_at_checked(BYTES)?;
        let (summary, words) = postcard::take_from_bytes(rest).ok()?;
        Some(Self { sieve, summary, words })
    }
}

/// Returns whether stored bytes have the form of an index.
pub(crate) fn is_decodable(index: &[u8]) -> bool {
    Stored::decode(index).is_some()
}

/// A piece of ASCII that a text must have, in either case.
#[derive(Debug, Clone)]
pub(crate) struct Literal {
    text: String,
    places: Vec<usize>,
    words: Vec<u32>,
    blocks: Vec<Vec<u32>>,
}

impl Literal {
    /// `run` has an [`EDGE`] where it is known to begin or to end the text.
    fn new(run: &str) -> Self {
        let run = run.to_ascii_lowercase();
        let text = run.trim_matches(char::from(EDGE)).to_owned();
        Self {
            places: text.as_bytes().windows(3).map(place).collect(),
            words: words::whole(run.as_bytes()).collect(),
            blocks: words::blocks(run.as_bytes()),
            text,
        }
    }

    fn met_by(&self, index: &Stored<'_>) -> bool {
        let has_all = |keys: &Vec<u32>| keys.iter().all(|key| words::has(index.words, *key));
        self.places.iter().all(|at| index.sieve[at / 8] & (1 << (at % 8)) != 0)
            && has_all(&self.words)
            && (self.blocks.is_empty() || self.blocks.iter().any(has_all))
    }

    /// Whether a number or a flag can be shown with it: those are not stored as they are shown.
    fn may_be_rendered(&self) -> bool {
        "true false nan -inf".contains(&self.text)
            || self.text.bytes().all(|b| b.is_ascii_digit() || b".-".contains(&b))
    }
}

/// What a pack must have for a filter to find anything in it.
#[derive(Debug, Clone)]
pub(crate) enum Need {
    /// Nothing that can be told.
    Nothing,
    /// This in one of its texts.
    Text(Literal),
    /// All of these.
    All(Vec<Need>),
    /// One of these.
    Any(Vec<Need>),
    /// A value of a field; where its values are many texts, those pieces.
    Field(Probe, Box<Need>),
}

impl Need {
    /// What a condition needs, which was compiled with this schema.
    pub(crate) fn of(expr: &Expr, schema: &Schema) -> Need {
        let each = |list: &[Expr]| list.iter().map(|e| Need::of(e, schema)).collect();
        match expr {
            Expr::All | Expr::Not(_) => Need::Nothing,
            Expr::And(list) => Need::All(each(list)),
            Expr::Or(list) => Need::Any(each(list)),
            Expr::Term(term) => match &term.kind {
                TermKind::Text(glob) => Need::glob(glob, ""),
                TermKind::Regex(rx) => Need::regex(rx),
                _ => Need::field(term, schema).unwrap_or(Need::Nothing),
            },
        }
    }

    fn field(term: &Term, schema: &Schema) -> Option<Need> {
        let TermKind::Field { name, test, value } = &term.kind else {
            return None;
        };
        let compile = |test: Test| {
            let kind = TermKind::Field {
                name: name.clone(),
                test,
                value: *value,
            };
            let query = Query {
                expr: Expr::Term(Term { kind, ..term.clone() }),
                ..Query::default()
            };
            Filter::compile(query, schema, &Now::utc(Timestamp(0))).ok()
        };
        let texts = match (schema.get(name).map_or(FieldType::Any, |f| f.kind), test) {
            (FieldType::Time, _) => return None,
            (FieldType::Any | FieldType::Keyword, Test::Is(glob)) => Need::glob(glob, char::from(EDGE)),
            (FieldType::Text, Test::Is(glob)) => Need::glob(glob, ""),
            (_, Test::Regex(rx)) => Need::regex(rx),
            _ => Need::Nothing,
        };
        let (low, high) = match test {
            Test::Is(glob) => (glob.as_literal(), glob.as_literal()),
            Test::Compare(Op::Eq, n) => (Some(n.as_str()), Some(n.as_str())),
            Test::Compare(Op::Gt | Op::Ge, n) => (Some(n.as_str()), None),
            Test::Compare(Op::Lt | Op::Le, n) => (None, Some(n.as_str())),
            Test::Range(low, high) => (low.as_deref(), high.as_deref()),
            _ => (None, None),
        };
        let bound = |(op, end): (Op, Option<&str>)| compile(Test::Compare(op, end?.to_owned()));
        let probe = Probe {
            name: name.clone(),
            filter: compile(test.clone())?,
            integer: low == high && low.is_some_and(|n| n.parse::<i64>().is_ok_and(|read| read.to_string() == n)),
            bounds: [(Op::Ge, low), (Op::Le, high)].into_iter().filter_map(bound).collect(),
        };
        Some(Need::Field(probe, Box::new(texts)))
    }

    fn text(text: &str) -> Need {
        // Letters outside of ASCII have other cases; what stands between them is enough.
        Need::All(
            text.split(|c: char| !c.is_ascii())
                .map(|run| Need::Text(Literal::new(run)))
                .collect(),
        )
    }

    fn glob(glob: &Glob, edge: impl std::fmt::Display) -> Need {
        // Any letter outside of ASCII ends a run, as a star must.
        Need::text(&format!("{edge}{}{edge}", glob.parts().join("\u{fffd}")))
    }

    fn regex(rx: &Rx) -> Need {
        regex_syntax::parse(&rx.pattern).map_or(Need::Nothing, |hir| Need::hir(&hir))
    }

    /// The literals without which an expression cannot match.
    fn hir(hir: &Hir) -> Need {
        match hir.kind() {
            HirKind::Literal(literal) => Need::text(&String::from_utf8_lossy(&literal.0)),
            HirKind::Capture(group) => Need::hir(&group.sub),
            HirKind::Repetition(repeated) if repeated.min > 0 => Need::hir(&repeated.sub),
            HirKind::Concat(all) => Need::All(all.iter().map(Need::hir).collect()),
            HirKind::Alternation(all) => Need::Any(all.iter().map(Need::hir).collect()),
            _ => Need::Nothing,
        }
    }

    /// `None` if a pack with this index cannot hold what is needed. Otherwise a text, perhaps empty, that the bytes of every
    /// matching record have, for [`crate::pack::records_with`]. A pack whose index is damaged is looked at.
    pub(crate) fn clue(&self, index: &[u8]) -> Option<&str> {
        let Some(index) = Stored::decode(index) else {
            return Some("");
        };
        self.met_by(&index).then(|| self.longest(&index.summary))
    }

    fn longest(&self, summary: &Summary) -> &str {
        match self {
            Need::Text(literal) if !literal.may_be_rendered() => &literal.text,
            Need::All(list) => list
                .iter()
                .map(|need| need.longest(summary))
                .max_by_key(|text| text.len())
                .unwrap_or(""),
            Need::Field(probe, texts) if summary.is_text(&probe.name) => texts.longest(summary),
            _ => "",
        }
    }

    fn met_by(&self, index: &Stored<'_>) -> bool {
        match self {
            Need::Nothing => true,
            Need::Text(literal) => literal.met_by(index),
            Need::All(list) => list.iter().all(|need| need.met_by(index)),
            Need::Any(list) => list.iter().any(|need| need.met_by(index)),
            Need::Field(probe, texts) => index.summary.admits(probe, || texts.met_by(index)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use qd_core::{Instant, Severity, SourceId};

    use super::*;
    use crate::pack;

    fn record(body: &str, user: &str) -> Record {
        Record::build(&SourceId::new("t"), Instant::default(), Severity::Info)
            .field("user", user)
            .field("status", 502u16)
            .body(body)
            .finish()
    }

    /// The records that are decoded for a filter, if the pack is read; all that match are among them.
    fn decoded(records: &[Record], text: &str) -> Option<usize> {
        let filter = Filter::new(text, &Schema::records(), &Now::utc(Timestamp(0))).ok()?;
        let (mut index, mut raw) = (Index::default(), Vec::new());
        for record in records {
            index.add(record);
            pack::push(&mut raw, record);
        }
        let need = Need::of(&filter.query().expr, &Schema::records());
        let found: Option<Vec<_>> = need
            .clue(&index.encode().unwrap())
            .map(|clue| pack::records_with(&raw, clue).collect());
        let matches = |record: &&Record| filter.matches(*record);
        assert!(
            found
                .iter()
                .flatten()
                .filter(matches)
                .eq(records.iter().filter(matches)),
            "{text}"
        );
        found.map(|found| found.len())
    }

    #[test]
    fn a_word_that_is_not_there_rules_a_pack_out() {
        let met = |text| decoded(&[record("upstream refused the connection", "Ada")], text).is_some();
        for text in [
            "refused",
            "REFUSED",
            "ada",
            "502",
            "refused OR zebra",
            "re",
            "-zebra",
            "/(zebra)?refu/",
            "level:info",
        ] {
            assert!(met(text), "{text}");
        }
        for text in [
            "zebra",
            "refused zebra",
            "zebra OR quagga",
            "user:zebra",
            "/ref.*(zebra|quagga)+/",
        ] {
            assert!(!met(text), "{text}");
        }
    }

    #[test]
    fn identifiers_are_told_apart_where_all_their_pieces_are_there() {
        let id = |n: u128| format!("{:032x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835));
        let all: Vec<_> = (0..4000).map(|n| record(&id(2 * n), &format!("u/{}", 2 * n))).collect();
        for (n, expected) in [(4242, Some(1)), (4243, None)] {
            assert_eq!(decoded(&all, &format!("user:u/{n}")), expected);
            assert_eq!(decoded(&all, &id(n)[3..30]), expected);
        }
    }

    #[test]
    fn a_number_between_others_is_not_looked_for_in_vain() {
        let order = |n: u32| {
            Record::build(&SourceId::new("t"), Instant::default(), Severity::Info)
                .field("order", 2 * n)
                .finish()
        };
        let all: Vec<_> = (0..4000).map(order).collect();
        assert_eq!(decoded(&all, "order:4243"), None);
        for text in ["order:4242", "order:04242", "order:4k", "order:4241..4243"] {
            assert!(decoded(&all, text).is_some(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn nothing_that_matches_is_ruled_out(
            text in "([abAkKsS1]{1,18}|[\u{17f}\u{212a}é .-]){1,6}", skip in 0..6usize, take in 1..40usize, star in "[a1 ]",
        ) {
            let mut all: Vec<_> = (0..20).map(|n| record("", &n.to_string())).collect();
            all.extend([record(&text, ""), record("", &text)]);
            let piece: String = text.chars().skip(skip).take(take).collect();
            for needle in [piece.chars().map(fold).collect(), piece, text] {
                for value in [format!("\"{needle}\""), needle.replace(&star, "*"), format!("/{}/i", needle.replace(&star, ".+"))] {
                    for field in ["", "user:", "body:"] {
                        decoded(&all, &format!("{field}{value}"));
                    }
                }
            }
        }
    }
}

//! The per-pack index that lets a query skip packs: a trigram bitmap of all text, a field summary and a word filter.
//!
//! It may give false positives but never false negatives. It is case-folded, so it serves both case-sensitive and
//! case-insensitive searches.

use qd_core::filter::{Expr, FieldType, Glob, Op, Query, Rx, Term, TermKind, Test};
use qd_core::{Fields as _, Filter, Record, Schema, TimeContext, Timestamp};
use regex_syntax::hir::{Hir, HirKind};

use crate::summary::{Probe, Summary};
use crate::words::{self, EDGE, WordFilter};

/// Size of the trigram bitmap. A pack has about ten thousand trigrams, which set a seventh of the 2^16 bits.
pub(crate) const BITMAP_BYTES: usize = 8192;

pub(crate) struct Index {
    trigrams: Vec<u8>,
    summary: Summary,
    words: WordFilter,
}

impl Default for Index {
    fn default() -> Self {
        Self {
            trigrams: vec![0; BITMAP_BYTES],
            summary: Summary::default(),
            words: WordFilter::default(),
        }
    }
}

fn bit_index(gram: &[u8]) -> usize {
    let n = u32::from_le_bytes([gram[0], gram[1], gram[2], 0]);
    // Fibonacci hashing: the upper bits of the product depend on all bits of the trigram.
    (n.wrapping_mul(0x9e37_79b1) >> 16) as usize
}

/// Folds case, including the two non-ASCII letters that fold to ASCII ones.
fn fold(c: char) -> char {
    match c {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        c => c.to_ascii_lowercase(),
    }
}

impl Index {
    /// Indexes a record's fields and all its searchable text.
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
            for at in folded[1..].windows(3).map(bit_index) {
                self.trigrams[at / 8] |= 1 << (at % 8);
            }
            folded.push(EDGE);
            self.words.add(&folded);
            false
        });
    }

    /// Serializes the bitmap, the summary and the word filter, in that order.
    pub(crate) fn encode(&mut self) -> Option<Vec<u8>> {
        let mut bytes = self.trigrams.clone();
        postcard::to_extend(&self.summary, &mut bytes).ok()?;
        bytes.extend(self.words.filter());
        Some(bytes)
    }
}

/// A decoded [`Index`].
struct StoredIndex<'a> {
    trigrams: &'a [u8],
    summary: Summary,
    words: &'a [u8],
}

impl<'a> StoredIndex<'a> {
    fn decode(index: &'a [u8]) -> Option<Self> {
        let (trigrams, rest) = index.split_at_checked(BITMAP_BYTES)?;
        let (summary, words) = postcard::take_from_bytes(rest).ok()?;
        Some(Self {
            trigrams,
            summary,
            words,
        })
    }
}

/// Returns whether stored bytes have the form of an index.
pub(crate) fn is_decodable(index: &[u8]) -> bool {
    StoredIndex::decode(index).is_some()
}

/// Returns the field summary of a stored index.
pub(crate) fn summary(index: &[u8]) -> Option<Summary> {
    StoredIndex::decode(index).map(|index| index.summary)
}

/// An ASCII string that a text must contain, ignoring case.
#[derive(Debug, Clone)]
pub(crate) struct Literal {
    text: String,
    bit_indexes: Vec<usize>,
    words: Vec<u32>,
    blocks: Vec<Vec<u32>>,
}

impl Literal {
    /// `run` has an [`EDGE`] where it is anchored to the start or end of the text.
    fn new(run: &str) -> Self {
        let run = run.to_ascii_lowercase();
        let text = run.trim_matches(char::from(EDGE)).to_owned();
        Self {
            bit_indexes: text.as_bytes().windows(3).map(bit_index).collect(),
            words: words::whole(run.as_bytes()).collect(),
            blocks: words::blocks(run.as_bytes()),
            text,
        }
    }

    fn met_by(&self, index: &StoredIndex<'_>) -> bool {
        let has_all = |keys: &Vec<u32>| keys.iter().all(|key| words::has(index.words, *key));
        self.bit_indexes
            .iter()
            .all(|at| index.trigrams[at / 8] & (1 << (at % 8)) != 0)
            && has_all(&self.words)
            && (self.blocks.is_empty() || self.blocks.iter().any(has_all))
    }

    /// Returns whether the literal could match a formatted number or boolean, which are not stored as text.
    fn may_be_rendered(&self) -> bool {
        "true false nan -inf".contains(&self.text)
            || self.text.bytes().all(|b| b.is_ascii_digit() || b".-".contains(&b))
    }
}

/// A necessary condition for a pack to contain a match.
#[derive(Debug, Clone)]
pub(crate) enum Requirement {
    /// No constraint is known.
    Nothing,
    /// Some text contains this literal.
    Text(Literal),
    /// All of these.
    All(Vec<Requirement>),
    /// One of these.
    Any(Vec<Requirement>),
    /// A condition on a field, and the literals to check if the field has too many strings to list.
    Field(Probe, Box<Requirement>),
}

impl Requirement {
    /// Derives the requirement of an expression that was compiled against `schema`.
    pub(crate) fn from_expr(expr: &Expr, schema: &Schema) -> Requirement {
        let each = |list: &[Expr]| list.iter().map(|e| Requirement::from_expr(e, schema)).collect();
        match expr {
            Expr::All | Expr::Not(_) => Requirement::Nothing,
            Expr::And(list) => Requirement::All(each(list)),
            Expr::Or(list) => Requirement::Any(each(list)),
            Expr::Term(term) => match &term.kind {
                TermKind::Text(glob) => Requirement::glob(glob, ""),
                TermKind::Regex(rx) => Requirement::regex(rx),
                _ => Requirement::field(term, schema).unwrap_or(Requirement::Nothing),
            },
        }
    }

    fn field(term: &Term, schema: &Schema) -> Option<Requirement> {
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
            Filter::compile(query, schema, &TimeContext::utc(Timestamp(0))).ok()
        };
        let texts = match (schema.get(name).map_or(FieldType::Any, |f| f.kind), test) {
            (FieldType::Time, _) => return None,
            _ if test.names_set() => return None,
            (FieldType::Any | FieldType::Keyword, Test::Is(glob)) => Requirement::glob(glob, char::from(EDGE)),
            (FieldType::Text, Test::Is(glob)) => Requirement::glob(glob, ""),
            (_, Test::Regex(rx)) => Requirement::regex(rx),
            _ => Requirement::Nothing,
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
        Some(Requirement::Field(probe, Box::new(texts)))
    }

    fn text(text: &str) -> Requirement {
        // Non-ASCII letters have other case forms, so only require the ASCII runs between them.
        Requirement::All(
            text.split(|c: char| !c.is_ascii())
                .map(|run| Requirement::Text(Literal::new(run)))
                .collect(),
        )
    }

    fn glob(glob: &Glob, edge: impl std::fmt::Display) -> Requirement {
        // Replace each wildcard with a non-ASCII character, which ends a run.
        Requirement::text(&format!("{edge}{}{edge}", glob.parts().join("\u{fffd}")))
    }

    fn regex(rx: &Rx) -> Requirement {
        regex_syntax::parse(&rx.pattern).map_or(Requirement::Nothing, |hir| Requirement::hir(&hir))
    }

    /// Derives the literals that every match of a regular expression contains.
    fn hir(hir: &Hir) -> Requirement {
        match hir.kind() {
            HirKind::Literal(literal) => Requirement::text(&String::from_utf8_lossy(&literal.0)),
            HirKind::Capture(group) => Requirement::hir(&group.sub),
            HirKind::Repetition(repeated) if repeated.min > 0 => Requirement::hir(&repeated.sub),
            HirKind::Concat(all) => Requirement::All(all.iter().map(Requirement::hir).collect()),
            HirKind::Alternation(all) => Requirement::Any(all.iter().map(Requirement::hir).collect()),
            _ => Requirement::Nothing,
        }
    }

    /// Returns `None` if the index rules the pack out. Otherwise returns a string, possibly empty, that every matching
    /// record's bytes contain, for [`crate::pack::encoded`]. A corrupt index rules nothing out.
    pub(crate) fn clue(&self, index: &[u8]) -> Option<&str> {
        let Some(index) = StoredIndex::decode(index) else {
            return Some("");
        };
        self.met_by(&index).then(|| self.longest(&index.summary))
    }

    fn longest(&self, summary: &Summary) -> &str {
        match self {
            Requirement::Text(literal) if !literal.may_be_rendered() => &literal.text,
            Requirement::All(list) => list
                .iter()
                .map(|need| need.longest(summary))
                .max_by_key(|text| text.len())
                .unwrap_or(""),
            Requirement::Field(probe, texts) if summary.is_text(&probe.name) => texts.longest(summary),
            _ => "",
        }
    }

    fn met_by(&self, index: &StoredIndex<'_>) -> bool {
        match self {
            Requirement::Nothing => true,
            Requirement::Text(literal) => literal.met_by(index),
            Requirement::All(list) => list.iter().all(|need| need.met_by(index)),
            Requirement::Any(list) => list.iter().any(|need| need.met_by(index)),
            Requirement::Field(probe, texts) => index.summary.admits(probe, || texts.met_by(index)),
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

    /// Returns how many records a filter decodes, or `None` if the pack is skipped. Asserts that no match is missed.
    fn decoded(records: &[Record], text: &str) -> Option<usize> {
        let filter = Filter::new(text, &Schema::records(), &TimeContext::utc(Timestamp(0))).ok()?;
        let (mut index, mut raw) = (Index::default(), Vec::new());
        for record in records {
            index.add(record);
            pack::push(&mut raw, record);
        }
        let need = Requirement::from_expr(&filter.query().expr, &Schema::records());
        let found: Option<Vec<_>> = need
            .clue(&index.encode().unwrap())
            .map(|clue| pack::encoded(&raw, clue).map_while(pack::decode).collect());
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
    fn classes_and_networks_are_not_searched_as_text() {
        for text in ["status:5xx", "user:10.0.0.0/8"] {
            assert_eq!(decoded(&[record("request", "10.1.2.3")], text), Some(1), "{text}");
        }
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
    fn identifiers_with_common_trigrams_are_ruled_out() {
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
            let entry: String = text.chars().skip(skip).take(take).collect();
            for needle in [entry.chars().map(fold).collect(), entry, text] {
                for value in [format!("\"{needle}\""), needle.replace(&star, "*"), format!("/{}/i", needle.replace(&star, ".+"))] {
                    for field in ["", "user:", "body:"] {
                        decoded(&all, &format!("{field}{value}"));
                    }
                }
            }
        }
    }
}

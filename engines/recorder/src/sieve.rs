//! Which packs can hold a text: for each pack a set of the three-byte pieces of all its texts, as bits.
//!
//! It may say yes where there is nothing, and never no where there is something. Case does not count, so that both ways of
//! looking (exact, and in either case) can ask it.

use qd_core::filter::{Expr, FieldType, Glob, Op, Query, Term, TermKind, Test};
use qd_core::{Fields as _, Filter, Now, Record, Schema, Timestamp};

use crate::summary::{Probe, Summary};

/// Bytes of a sieve. A pack of 1 MiB has some ten thousand pieces; with 2^16 bits a seventh of them is set.
pub(crate) const BYTES: usize = 8192;

/// The pieces of one pack's texts.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Sieve(Box<[u8]>);

impl Default for Sieve {
    fn default() -> Self {
        Self(vec![0; BYTES].into_boxed_slice())
    }
}

fn place(gram: [u8; 3]) -> usize {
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

impl Sieve {
    /// Adds every text of a record that a filter's words are looked for in.
    pub(crate) fn add(&mut self, record: &Record) {
        let _ = record.search(&mut |text| {
            self.text(text);
            false
        });
    }

    fn text(&mut self, text: &str) {
        if text.is_ascii() {
            for w in text.as_bytes().windows(3) {
                self.set([w[0], w[1], w[2]].map(|b| b.to_ascii_lowercase()));
            }
        } else {
            let folded: String = text.chars().map(fold).collect();
            for w in folded.as_bytes().windows(3) {
                self.set([w[0], w[1], w[2]]);
            }
        }
    }

    fn set(&mut self, gram: [u8; 3]) {
        let at = place(gram);
        self.0[at / 8] |= 1 << (at % 8);
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// What a pack must have for a filter to find anything in it.
#[derive(Debug, Clone)]
pub(crate) enum Need {
    /// Nothing that can be told.
    Nothing,
    /// All of these pieces, by their places.
    Places(Vec<usize>),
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
                TermKind::Text(glob) => Need::text(glob),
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
            (FieldType::Any | FieldType::Keyword | FieldType::Text, Test::Is(glob)) => Need::text(glob),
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
            bounds: [(Op::Ge, low), (Op::Le, high)].into_iter().filter_map(bound).collect(),
        };
        Some(Need::Field(probe, Box::new(texts)))
    }

    fn text(glob: &Glob) -> Need {
        // Letters outside of ASCII have other cases; what stands between them is enough.
        let runs = glob.parts().iter().flat_map(|part| part.split(|c: char| !c.is_ascii()));
        let places: Vec<usize> = runs
            .flat_map(|run| run.as_bytes().windows(3))
            .map(|w| place([w[0], w[1], w[2]].map(|b| b.to_ascii_lowercase())))
            .collect();
        if places.is_empty() {
            Need::Nothing
        } else {
            Need::Places(places)
        }
    }

    /// Whether a pack can hold what is needed, by its index: the sieve, then the summary. One that is damaged is looked at.
    pub(crate) fn met(&self, index: &[u8]) -> bool {
        let Some((sieve, summary)) = index.split_at_checked(BYTES) else {
            return true;
        };
        let summary = std::cell::LazyCell::new(|| postcard::from_bytes::<Summary>(summary).ok());
        self.met_by(sieve, &|| summary.as_ref())
    }

    fn met_by<'s>(&self, sieve: &[u8], summary: &dyn Fn() -> Option<&'s Summary>) -> bool {
        match self {
            Need::Nothing => true,
            Need::Places(places) => places.iter().all(|at| sieve[at / 8] & (1 << (at % 8)) != 0),
            Need::All(list) => list.iter().all(|n| n.met_by(sieve, summary)),
            Need::Any(list) => list.iter().any(|n| n.met_by(sieve, summary)),
            Need::Field(probe, texts) => summary().is_none_or(|s| s.admits(probe, || texts.met_by(sieve, summary))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    use qd_core::{Filter, Instant, Now, Severity, SourceId, Timestamp};

    fn record(body: &str, user: &str) -> Record {
        Record::build(&SourceId::new("t"), Instant::default(), Severity::Info)
            .field("user", user)
            .field("status", 502u16)
            .body(body)
            .finish()
    }

    fn filter(text: &str) -> Option<Filter> {
        Filter::new(text, &Schema::records(), &Now::utc(Timestamp(0))).ok()
    }

    #[test]
    fn a_word_that_is_not_there_rules_a_pack_out() {
        let mut sieve = Sieve::default();
        sieve.add(&record("upstream refused the connection", "Ada"));
        let met = |text: &str| Need::of(&filter(text).unwrap().query().expr, &Schema::records()).met(sieve.as_bytes());
        assert!(met("refused") && met("REFUSED") && met("ada") && met("502") && met("refused OR zebra") && met("re"));
        assert!(!met("zebra") && !met("refused zebra") && !met("zebra OR quagga"));
        assert!(met("-zebra") && met("user:zebra"));
    }

    proptest! {
        #[test]
        fn nothing_that_matches_is_ruled_out(body in "([a-cA-CkKsS\u{17f}\u{212a}é ]|\\PC){0,24}", word in "[a-cA-CkKsSé*]{1,6}") {
            let r = record(&body, "");
            let mut sieve = Sieve::default();
            sieve.add(&r);
            if let Some(f) = filter(&word) && f.matches(&r) {
                prop_assert!(Need::of(&f.query().expr, &Schema::records()).met(sieve.as_bytes()), "{body:?} {word:?}");
            }
        }
    }
}

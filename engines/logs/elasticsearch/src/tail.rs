//! Decides when enough of the newest documents have been read for the last matches of a filter.

/// The number of documents that are read beyond the last needed match. An entry, such as a stack trace, may span them.
const MAX_ENTRY_DOCUMENTS: u64 = 200;

/// Returns the number of entries in JSON lines that pass the caller's filters.
type MatchCounter = Box<dyn Fn(Vec<u8>) -> u64 + Send>;

/// A request for only the last matches.
pub struct Tail {
    wanted: u64,
    context: u64,
    count_matches: MatchCounter,
    matches: u64,
    /// The time of the oldest document that was read to find the wanted matches, in milliseconds since 1970.
    found_at: Option<i64>,
    /// The number of documents that were read after that one.
    further_documents: u64,
}

impl std::fmt::Debug for Tail {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Tail").field(&self.wanted).finish()
    }
}

impl Tail {
    /// Creates a request for the last `wanted` matches, and `context` entries before them. `count_matches` receives
    /// JSON lines, and returns the number of their entries that pass the filters.
    pub fn new(wanted: u64, context: u64, count_matches: impl Fn(Vec<u8>) -> u64 + Send + 'static) -> Self {
        Tail {
            wanted,
            context,
            count_matches: Box::new(count_matches),
            matches: 0,
            found_at: None,
            further_documents: 0,
        }
    }

    /// Adds the lines of a number of documents, of which the oldest has this time.
    pub(crate) fn add(&mut self, lines: Vec<u8>, documents: u64, oldest: i64) {
        self.matches += (self.count_matches)(lines);
        if self.found_at.is_some() {
            self.further_documents += documents;
        } else if self.matches >= self.wanted {
            self.found_at = Some(oldest);
        }
    }

    /// Returns whether the wanted matches are whole, and have their context.
    pub(crate) fn is_satisfied(&self) -> bool {
        self.matches > self.wanted.saturating_add(self.context)
            || self.further_documents >= self.context.saturating_add(MAX_ENTRY_DOCUMENTS)
    }

    /// Returns whether documents up to this time could be among the wanted ones.
    pub(crate) fn needs(&self, millis: i64) -> bool {
        let may_lack_context = self.context > 0 && !self.is_satisfied();
        may_lack_context || self.found_at.is_none_or(|found_at| millis > found_at)
    }
}

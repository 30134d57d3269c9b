//! Decides what a log entry means, from its level, its text and the program that wrote it.

use std::ops::Range;

use qd_core::Severity;
use qd_host_model::evidence::ErrorClass;

use crate::{
    Catalog, Meaning, Program, Tag,
    index::PhraseIndex,
    meaning::Tags,
    message::{Haystack, Message, OUTCOMES, Scope},
    proxies::own_words,
};

/// The tags that a proxy's description of the request may add. All others must come from its own words.
const DIRECTIONS: Tags = Tags::new(&[Tag::Incoming, Tag::Outgoing]);
/// The guesses of general patterns that give way when a program's own message states a failure.
const EXCUSES: Tags = Tags::new(&[
    Tag::ClientFault,
    Tag::Rejection,
    Tag::BadInput,
    Tag::Generic,
    Tag::Incoming,
]);
/// The label of a detail follows at most this many words, which are the time, pid and user of a log's prefix.
const MAX_PREFIX_WORDS: usize = 5;

/// A phrase in a text.
struct Match {
    message: &'static Message,
    /// The message's position in the catalogue.
    position: usize,
    /// The phrase's position in the text, in bytes.
    offset: usize,
    phrase: &'static str,
    /// Whether the message is one of the writer's own.
    is_own: bool,
}

impl Catalog {
    /// Returns the meaning of a log entry's text. `writer` is `None` if its program is unknown or not in the catalogue.
    ///
    /// The writer's own messages decide first, at any level. Otherwise the level decides: a warning is a failure only
    /// if it names a known class, and only an entry without a level is judged by words such as "cannot".
    #[must_use]
    pub fn classify(&'static self, writer: Option<&Program>, level: Option<Severity>, text: &str) -> Meaning {
        let (matches, directions) = self.find(writer, text);
        let mut meaning = Meaning::default();
        let stated = stated_outcome(&matches);
        meaning.is_stated = !stated.is_empty();
        let is_stated_failure = stated.has(Tag::Failure);
        let mut guessed = directions;
        for Match { message, is_own, .. } in &matches {
            if *is_own || message.scope != Scope::General {
                meaning.tags = meaning.tags.union(message.tags);
            } else {
                guessed = guessed.union(message.tags);
            }
            meaning.states.extend(&message.states);
            meaning.reason = meaning.reason.or(message.reason.as_deref());
            // A client that quotes the fault never logs its end.
            let end = message.lasts_until.as_deref().filter(|_| *is_own);
            meaning.lasts_until = meaning.lasts_until.or(end);
        }
        if let Some(message) = remedy(&matches) {
            meaning.setting = message.setting.as_deref();
            meaning.setting_owner = message.setting_owner();
            meaning.next_step = message.next_step.as_deref();
        }
        if is_stated_failure {
            guessed = guessed.without(EXCUSES);
        }
        let all = meaning.tags.union(guessed);
        let is_request = all.has(Tag::Incoming) && !all.has(Tag::Outgoing);
        (meaning.class, meaning.phrase) = class(&matches, is_request);
        let is_failure_by_level = match level {
            Some(Severity::Warn) => meaning.class != ErrorClass::Other,
            Some(level) => level >= Severity::Error,
            None => all.has(Tag::Failure),
        };
        // A general pattern never lowers an entry's own level.
        let is_marked = level >= Some(Severity::Warn);
        let is_noise = guessed.has(Tag::Noise) && !(is_marked && is_failure_by_level);
        guessed.set(Tag::Ready, guessed.has(Tag::Ready) && !is_marked);
        let mut tags = meaning.tags.union(guessed).without(OUTCOMES).union(stated);
        tags.set(Tag::Noise, stated.has(Tag::Noise) || stated.is_empty() && is_noise);
        let is_cleared = stated.has(Tag::Success) || stated.has(Tag::Routine);
        let is_failure = is_stated_failure || is_failure_by_level && !is_cleared;
        tags.set(Tag::Failure, is_failure);
        tags.set(Tag::Ready, tags.has(Tag::Ready) && !is_failure);
        let is_up_to_client = matches!(
            meaning.class,
            ErrorClass::NotFound | ErrorClass::Reset | ErrorClass::TimedOut
        );
        tags.set(
            Tag::ClientFault,
            tags.has(Tag::ClientFault) || is_request && is_up_to_client,
        );
        meaning.tags = tags;
        let has_trouble_words = tags.has(Tag::Trouble) && !tags.has(Tag::Statement);
        let is_trouble = (is_failure || is_marked || has_trouble_words) && !meaning.is_harmless();
        meaning.tags.set(Tag::Trouble, is_trouble);
        meaning
    }

    /// Returns the byte ranges of the words that report trouble, such as `unknown` and `no such`, from first to last.
    #[must_use]
    pub fn trouble_phrases(&'static self, text: &str) -> Vec<Range<usize>> {
        let is_trouble = |found: &Match| found.message.tags.has(Tag::Trouble) || found.message.tags.has(Tag::Failure);
        let matches = self.find(None, text).0.into_iter().filter(is_trouble);
        let mut ranges = Vec::from_iter(matches.map(|found| found.offset..found.offset + found.phrase.len()));
        // Of the phrases that start together, the longest stays.
        ranges.sort_by_key(|range| (range.start, std::cmp::Reverse(range.end)));
        ranges.dedup_by_key(|range| range.start);
        ranges
    }

    /// Returns the matches in the writer's own words in their order, and the directions in the rest of the text.
    fn find(&'static self, writer: Option<&Program>, text: &str) -> (Vec<Match>, Tags) {
        let haystack = Haystack::new(text);
        let own_end = own_words(text).len();
        let is_shared = writer.is_none_or(Program::has_shared_log);
        let (mut matches, mut directions) = (Vec::new(), Tags::default());
        // A condition searches the whole text, so each is evaluated once.
        let mut conditions: Vec<(usize, bool)> = Vec::new();
        let index = self.index.get_or_init(|| PhraseIndex::new(&self.messages));
        index.for_each_candidate(haystack.lower.as_bytes(), |offset, id| {
            let message = &self.messages[id.message];
            let phrase = &message.phrases[id.phrase];
            if !haystack.lower.as_bytes()[offset..].starts_with(phrase.text.as_bytes()) {
                return;
            }
            let is_own = writer.is_some_and(|writer| writer.logs_like(&message.program));
            let applies = match message.scope {
                Scope::Own => is_own,
                Scope::Distinctive => is_own || is_shared,
                Scope::General => true,
            };
            if !applies || !phrase.is_at(&haystack, offset, is_own) {
                return;
            }
            if offset >= own_end {
                directions = directions.union(message.tags.intersection(DIRECTIONS));
                return;
            }
            let (before, rest) = haystack.lower.as_bytes().split_at(offset);
            let is_bare_failure = !is_own && message.tags.has(Tag::Failure) && message.class.is_none();
            if is_bare_failure && is_zero_count(before, &rest[phrase.text.len()..]) {
                return;
            }
            if message.tags.has(Tag::Detail) && !is_prefix(before) {
                return;
            }
            if message.has_conditions() {
                let known = conditions.iter().find(|(position, _)| *position == id.message);
                let is_met = known.map(|(_, is_met)| *is_met).unwrap_or_else(|| {
                    let is_met = message.meets_conditions(&haystack);
                    conditions.push((id.message, is_met));
                    is_met
                });
                if !is_met {
                    return;
                }
            }
            matches.push(Match {
                message,
                position: id.message,
                offset,
                phrase: &phrase.text,
                is_own,
            });
        });
        (matches, directions)
    }
}

/// Returns the outcome that a program's message states. Of several, the writer's first counts, so a user's wins.
fn stated_outcome(matches: &[Match]) -> Tags {
    let outcome = |found: &Match| found.message.tags.intersection(OUTCOMES);
    // A failure that another program's wording suggests is left to the level, since the writer may only quote it.
    let is_stated = |found: &&Match| {
        let is_identified = found.message.scope == Scope::Distinctive && !outcome(found).has(Tag::Failure);
        !outcome(found).is_empty() && (found.is_own || is_identified)
    };
    let first = matches
        .iter()
        .filter(is_stated)
        .min_by_key(|found| (!found.is_own, found.position));
    first.map(outcome).unwrap_or_default()
}

/// Returns the message that gives the setting and the next step: the writer's first, or else the least general.
fn remedy(matches: &[Match]) -> Option<&'static Message> {
    let remedies = matches.iter().filter(|found| found.message.has_remedy());
    let best = remedies.min_by_key(|found| (!found.is_own, found.message.scope == Scope::General, found.position));
    best.map(|found| found.message)
}

/// Returns the most specific class, and its last phrase. One of the writer's own messages has precedence.
fn class(matches: &[Match], is_request: bool) -> (ErrorClass, Option<&'static str>) {
    let classes = matches
        .iter()
        .rev()
        .filter_map(|found| Some((found, found.message.class?)));
    // The path that a request misses is a client's text, and may contain any phrase.
    let is_missing_page = |class| is_request && class == ErrorClass::NotFound;
    let best = classes.min_by_key(|(found, class)| (!is_missing_page(*class), !found.is_own, *class));
    best.map_or((ErrorClass::Other, None), |(found, class)| (class, Some(found.phrase)))
}

/// Returns whether a word is counted as zero, as in `0 failed` and `no error`, or is a key in JSON.
fn is_zero_count(before: &[u8], after: &[u8]) -> bool {
    matches!(before, [.., b' ', b'0', b' '] | [b'0', b' '] | [.., b'n', b'o', b' '])
        || matches!(
            after,
            [b':', b' ', b'0'] | [b':', b' ', b'0', b' ' | b',', ..] | [b'"', b':', ..]
        )
}

fn is_prefix(text: &[u8]) -> bool {
    let mut words = text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    words.nth(MAX_PREFIX_WORDS).is_none()
}

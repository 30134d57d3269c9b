//! Shortens a line to the words that tell most: the reason, its object, and then the words around them.

use std::{net::IpAddr, ops::Range};

use qd_catalog::{Catalog, is_exception};
use qd_host_model::evidence::ErrorMessage;

use super::without_suffixes;

pub(super) const GAP: &str = "… ";
/// A run of this many hexadecimal digits and dashes is a hash or UUID. Dates and times have fewer.
const MIN_ID_CHARS: usize = 24;
/// Enough of an ID to find it in the log.
const KEPT_ID_CHARS: usize = 8;
/// With more phrases of trouble, the excerpt would be only fragments.
const MAX_PHRASES: usize = 3;
/// The words after a phrase that name its object, as in "unknown client 192.0.2.1".
const OBJECT_WORDS: usize = 2;
/// The words before a path that describe it, as in "private key file".
const LABEL_WORDS: usize = 3;
/// The first words of a reason, which a long path must not displace.
const MIN_REASON_WORDS: usize = 5;

fn without_long_ids(text: &str) -> String {
    let is_id_char = |letter: char| letter.is_ascii_hexdigit() || letter == '-';
    let shortened = text.split_inclusive(|letter: char| !is_id_char(letter)).map(|part| {
        let (run, end) = part.split_at(part.trim_end_matches(|letter: char| !is_id_char(letter)).len());
        // An ellipsis before a space would read as a gap between words.
        if run.len() >= MIN_ID_CHARS && run.contains(|letter: char| letter.is_ascii_digit()) {
            format!("{}…{}{end}", &run[..KEPT_ID_CHARS], &run[run.len() - 2..])
        } else {
            part.to_owned()
        }
    });
    shortened.collect()
}

/// Removes the links of a chain such as `a: b: a: c` that a later one repeats.
fn without_repetition(line: &str) -> String {
    let links = Vec::from_iter(line.split(": "));
    let is_last = |index: &usize| !links[*index].contains(' ') || !links[index + 1..].contains(&links[*index]);
    Vec::from_iter((0..links.len()).filter(is_last).map(|index| links[index])).join(": ")
}

/// Leaves out whole directories in the middle of a path. Its start shows whose it is, and its end what it is.
fn without_directories(path: &str, max_chars: usize) -> Option<String> {
    let (directories, name) = path.rsplit_once('/')?;
    let room = max_chars.checked_sub(name.chars().count() + "/…/".chars().count())?;
    let ends = directories.match_indices('/').map(|(offset, _)| offset);
    let fitting = ends.take_while(|end| directories[..*end].chars().count() <= room);
    let end = fitting.last().filter(|end| *end > 0)?;
    Some(format!("{}/…/{name}", &directories[..end]))
}

/// Shortens a name or path, whose end matters most.
fn without_middle(word: &str, max_chars: usize) -> String {
    let (length, head) = (word.chars().count(), max_chars / 3);
    if length <= max_chars {
        return word.to_owned();
    }
    if let Some(path) = without_directories(word, max_chars) {
        return path;
    }
    let tail = word.chars().skip(length + head + 1 - max_chars);
    word.chars().take(head).chain(['…']).chain(tail).collect()
}

/// The words of a line, of which some are chosen within a budget of characters.
struct Excerpt {
    words: Vec<String>,
    is_kept: Vec<bool>,
    remaining: usize,
}

impl Excerpt {
    /// Keeps words up to the first that does not fit.
    fn keep(&mut self, indexes: impl IntoIterator<Item = usize>) {
        for index in indexes {
            if self.is_kept[index] {
                continue;
            }
            let is_apart = !self.is_kept[index.saturating_sub(1)] && self.is_kept.get(index + 1) != Some(&true);
            let cost = self.words[index].chars().count() + usize::from(is_apart) * GAP.chars().count();
            let Some(remaining) = self.remaining.checked_sub(cost) else {
                return;
            };
            (self.remaining, self.is_kept[index]) = (remaining, true);
        }
    }

    /// Keeps words as [`Self::keep`] does, but spends at most `max_chars` on them.
    fn keep_within(&mut self, indexes: Range<usize>, max_chars: usize) {
        let reserve = self.remaining.saturating_sub(max_chars);
        self.remaining -= reserve;
        self.keep(indexes);
        self.remaining += reserve;
    }

    /// Keeps a phrase with its object, and with the word before it, which may be its subject or a negation.
    fn keep_phrase(&mut self, phrase: &Range<usize>) {
        self.keep(phrase.start..self.words.len().min(phrase.end + OBJECT_WORDS));
        let previous = phrase.start.checked_sub(1);
        self.keep(previous.filter(|index| self.is_kept[phrase.start] && !is_link(&self.words[*index])));
    }

    fn render(&self) -> String {
        let mut line = String::new();
        for (word, is_kept) in self.words.iter().zip(&self.is_kept) {
            if *is_kept && word != GAP {
                line += word;
            } else if !line.ends_with(GAP) {
                line += GAP;
            }
        }
        line.trim_end().to_owned()
    }
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    // Compact JSON has no spaces.
    line.split_inclusive(' ')
        .flat_map(|word| word.split_inclusive(if word.ends_with(", ") { ' ' } else { ',' }))
}

/// Returns whether a word ends a link of a chain.
fn is_link(word: &str) -> bool {
    word.ends_with(": ") || word == GAP
}

/// Returns whether a word names a peer as mail servers do, in the form `NAME[ADDRESS]`.
fn is_named_address(word: &str) -> bool {
    let address = word.split_once('[').and_then(|(_, rest)| rest.split_once(']'));
    !word.starts_with('[') && address.is_some_and(|(address, _)| address.parse::<IpAddr>().is_ok())
}

/// Returns the indexes of the words that have a range of their bytes.
fn words_at(words: &[&str], bytes: Range<usize>) -> Option<Range<usize>> {
    let index = |offset: usize| {
        let mut end = 0;
        words.iter().position(|word| {
            end += word.len();
            end > offset
        })
    };
    Some(index(bytes.start)?..index(bytes.end.checked_sub(1)?)? + 1)
}

/// Returns the indexes of the words that contain the last occurrence of an ASCII phrase.
fn find_words(words: &[&str], phrase: &str) -> Option<Range<usize>> {
    let start = words.concat().to_ascii_lowercase().rfind(phrase)?;
    words_at(words, start..start + phrase.len())
}

/// Returns a line with at most `max_chars`. IDs and repetitions go first.
pub(super) fn shorten(line: &str, error: &ErrorMessage, max_chars: usize) -> String {
    let is_beyond_choice = |text: &str| text.chars().count() <= max_chars || !text.contains([' ', ',']);
    if is_beyond_choice(line) {
        return without_middle(line, max_chars);
    }
    let line = without_long_ids(&without_repetition(line));
    if is_beyond_choice(&line) {
        return without_middle(&line, max_chars);
    }
    choose_words(&line, error, max_chars)
}

/// Keeps the cause, then its object, then the words around it. Without a known phrase or an exception, the cause is the
/// last link of a chain such as `a: b: c`, and the words that report trouble.
fn choose_words(line: &str, error: &ErrorMessage, max_chars: usize) -> String {
    let all = Vec::from_iter(words(line));
    let own = &all[..words(without_suffixes(line)).count().clamp(1, all.len())];
    let phrase = error
        .phrase
        .and_then(|it| find_words(own, it).or_else(|| find_words(&all, it)));
    // A bare `Error:` only introduces a chain.
    let exception = own.iter().rposition(|word| is_exception(word) && *word != "Error: ");
    // A sentence follows a link, and only a value follows a field's name.
    let last_link = own
        .windows(3)
        .rposition(|it| is_link(it[0]) && !it[1..].iter().any(|word| is_link(word)));
    let start = exception.or(last_link.map(|index| index + 1)).unwrap_or(0);
    let cause = phrase.clone().unwrap_or(start..start + 1);
    let ends_clause = |word: &&str| word.trim_end().ends_with([',', ';', '.', ')']);
    let clause_start = all[..cause.start].iter().rposition(|it| ends_clause(it) || is_link(it));
    let clause_end = all[cause.end - 1..]
        .iter()
        .position(ends_clause)
        .map_or(all.len(), |count| cause.end + count);

    let mut excerpt = Excerpt {
        words: all.iter().map(|word| without_middle(word, max_chars * 3 / 5)).collect(),
        is_kept: vec![false; all.len()],
        remaining: max_chars.saturating_sub(GAP.chars().count()),
    };
    excerpt.keep(cause.clone());
    // Go names the object just before the cause: `exec: "curl": executable file not found`.
    excerpt.keep(clause_start.filter(|index| all[*index].starts_with('"') && all[*index].ends_with("\": ")));
    let is_guess = phrase.is_none() && exception.is_none();
    let troubles = Catalog::current().trouble_phrases(&own.concat()).into_iter().rev();
    let troubles = Vec::from_iter(troubles.filter_map(|bytes| words_at(own, bytes)).take(MAX_PHRASES));
    if let Some(last) = troubles.first().filter(|last| phrase.is_none() && last.start > start) {
        excerpt.keep(start..all.len().min(start + OBJECT_WORDS));
        excerpt.keep_phrase(last);
    }
    let is_quoted_path = |word: &&str| word.starts_with("\"/") || word.starts_with("'/");
    if let Some(object) = own[..start].iter().position(is_quoted_path).filter(|_| is_guess) {
        // The reason does not repeat its file, so that and the words for it come before most of the reason.
        excerpt.keep((start..own.len()).take(MIN_REASON_WORDS));
        excerpt.keep((object.saturating_sub(LABEL_WORDS)..=object).rev());
    }
    if is_guess && start > 0 {
        // Half is left for the object and for the operation that failed.
        excerpt.keep_within(start..own.len(), max_chars / 2);
    }
    // PHP's "in FILE" is the place of the error, and not its object.
    let path = error.path.clone().filter(|path| !line.contains(&format!(" in {path}")));
    // A headline may have only the file's name.
    let path = path
        .map(|path| without_long_ids(&path))
        .map(|path| match path.rsplit_once('/') {
            Some((_, name)) if !name.is_empty() && !line.contains(&path) => name.to_owned(),
            _ => path,
        });
    let (host, port) = error
        .host
        .clone()
        .or(error.address.map(|it| (it.ip().to_string(), Some(it.port()))))
        .unzip();
    for object in [host, port.flatten().map(|it| it.to_string()), path].iter().flatten() {
        let index = all.iter().position(|word| word.contains(object));
        excerpt.keep(index);
        excerpt.keep(index.and_then(|it| it.checked_sub(1)).filter(|it| all[*it] == "port "));
    }
    // A server that refuses is no network error, so the error has no address of its own.
    excerpt.keep(own.iter().position(|word| is_named_address(word)));
    if is_guess {
        troubles.iter().for_each(|trouble| excerpt.keep_phrase(trouble));
        // This cause is a guess, so the start and the end get a part of the budget.
        excerpt.keep((start..clause_end).rev().take(max_chars / 20));
        excerpt.keep((0..start).take(max_chars / 20));
        excerpt.keep((0..own.len()).rev().take(if own.iter().any(|word| is_link(word)) {
            0
        } else {
            max_chars / 20
        }));
    }
    let is_heading = phrase.is_some() && !all[..cause.start].iter().any(|word| is_link(word));
    if is_heading && start >= cause.end {
        // A phrase in the first link names the operation that failed, and the last link has the reason.
        excerpt.keep_within(start..own.len(), max_chars / 2);
    }
    excerpt.keep((cause.end..clause_end).take(2));
    excerpt.keep((clause_start.map_or(0, |index| index + 1)..cause.start).rev());
    excerpt.keep(exception);
    excerpt.keep(cause.end..clause_end);
    // The rest is filled backwards, which would lose the operation in "Failed opening …".
    if let Some(opening) = troubles.last().filter(|trouble| trouble.start == 0) {
        excerpt.keep_phrase(opening);
    }
    excerpt.keep((0..cause.start).rev());
    excerpt.keep(cause.end..all.len());
    excerpt.render()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quotes::gist;

    #[test]
    fn a_headline_keeps_the_telling_words() {
        let id = "0123456789abcdef".repeat(4);
        #[rustfmt::skip]
        let cases: &[(&str, &[&str])] = &[
            ("Dropping a packet for the listener at * port 1812 of the virtual server default from unknown peer 192.0.2.21 port 42283 over udp",
             &["Dropping a packet", "from unknown peer 192.0.2.21"]),
            ("Error reading settings (--file=meter.yml): parsing the file meter.yml: poll timeout greater than poll interval for the target group with the name \"stock\"",
             &["poll timeout greater than poll interval"]),
            ("Exiting because a thread died with error: void Store::list(std::vector<Zone>&, std::set<Name>&, Hashes&) unable to list zones: Unable to compile : 'select zones.id, zones.name, zones.kind from zones where zones.kind in ('A', 'B')': no such column: zones.kind",
             &["no such column: zones.kind"]),
            ("response completed with error: unknown error: filesystem: mkdir /var/lib/image-store/docker/registry/v2/repositories/shop/_uploads/1b4e28ba-2fa1-11d2-883f-0016d3cca427: permission denied",
             &["/var/lib/image-store/", "permission denied"]),
            (&format!("failed to start sandbox {id}: failed to set up the network of sandbox {id}: plugin type=bridge failed (add): no free addresses in range 10.4.0.0/24"),
             &["no free addresses in range 10.4.0.0/24"]),
            ("cannot open the store: cannot open the store: cannot open the store: reading the manifest of the newest segment: version 9 is newer than this build",
             &["cannot open the store", "version 9 is newer than this build"]),
            ("zone shop.example/IN: loading from the primary file /etc/zones/db.shop.example failed at the record for www.shop.example: CNAME and other data",
             &["CNAME and other data"]),
            ("The replica at db2.internal.example.org with the server number 20417 of the group orders stopped because its position is too old for the log that the source still has on its disk",
             &["is too old for the"]),
            ("org.example.boot.BeanCreationException: Creating the bean with the name 'ordersRepository' that is defined in the class path resource orders/Config.class ended with an unsupported dialect Oracle9",
             &["BeanCreationException:", "unsupported dialect Oracle9"]),
            ("loading the initial configuration: loading the new configuration: starting the module http: provisioning the handler at position 0: module not registered: dns.providers.acme",
             &["module not registered: dns.providers.acme"]),
            ("cannot load certificate for the site shop.example: reading the chain in the order of its issuers with the system's library: the file has no start line",
             &["cannot load certificate", "the file has no start line"]),
            ("4E361: to=<ann@example.org>, dsn=4.7.8, status=deferred (SASL authentication failed; server smtp.example[192.0.2.20] said: 535 5.7.8 These credentials are no longer valid)",
             &["SASL authentication failed", "smtp.example[192.0.2.20]"]),
            ("Start of the broker stopped: The cluster ID Xq3vT1mPQ9eKz0aBcDeFgH does not match the stored ID Lm9nB7vCQ2xZa1sDfGhJkL in meta.properties. The broker may be trying to join another group of servers.",
             &["The cluster ID", "does not match the stored"]),
            ("Failed opening the temp RDB file temp-12146.rdb (in server root dir /var/lib/redis) for saving: Permission denied",
             &["Failed opening", "/var/lib/redis", "Permission denied"]),
            ("Meanwhile the worker with the number 12 of the second pool was opening its file /var/lib/shop/a.db for saving: Permission denied",
             &["was opening its file /var/lib/shop/a.db for saving: Permission denied"]),
            ("Psych::SyntaxError - (config/locales/fr.yml): did not find expected key while parsing a block mapping at line 2 column 3",
             &["Psych::SyntaxError", "config/locales/fr.yml", "did not find expected key"]),
        ];
        let lacking = cases.iter().filter_map(|(line, expected)| {
            let headline = gist(&Catalog::current().read_entry(None, None, line).message);
            let is_right = expected.iter().all(|words| headline.contains(words)) && headline.chars().count() <= 110;
            (!is_right).then_some(headline)
        });
        assert_eq!(Vec::from_iter(lacking), [""; 0]);
    }

    #[test]
    fn a_quoted_path_before_a_long_reason_is_kept_and_another_value_is_not() {
        let shortened = |object: &str| {
            let line = format!(
                "private key file \"{object}\" has group or world access: File must have permissions u=rw (0600) or \
                 less if owned by the database user, or permissions u=rw,g=r (0640) or less if owned by root."
            );
            shorten(&line, &ErrorMessage::default(), 110)
        };
        let with_path = shortened("/etc/postgresql/15/main/server.key");
        for words in [
            "private key file \"/etc/postgresql/15/main/server.key\"",
            "must have permissions u=rw",
        ] {
            assert!(with_path.contains(words), "{with_path}");
        }
        let with_name = shortened("the-second-key-of-the-main-cluster");
        assert!(with_name.contains("(0600) or less if owned"), "{with_name}");
    }

    #[test]
    fn a_path_loses_whole_directories() {
        assert_eq!(
            without_middle("/var/lib/shop/cache/pages/index.html", 28),
            "/var/lib/shop/…/index.html"
        );
    }

    proptest::proptest! {
        #[test]
        fn any_line_fits(line in "(é|/|: | |… |, |error|no such |0123456789abcdef|KeyError: |x){0,80}", max_chars in 20..120_usize) {
            let error = Catalog::current().read_entry(None, None, &line).message;
            assert!(shorten(&line, &error, max_chars).chars().count() <= max_chars + GAP.chars().count());
        }
    }
}

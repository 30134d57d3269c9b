//! Folds SQL to its shape, without literals or comments.
//!
//! The session's settings and character set are unknown. Where they decide the end of a literal, the shape ends.

use memchr::memmem::find;

/// The shape of a text that has only spaces and comments.
pub const EMPTY_SHAPE: &str = "(empty)";
/// A longer shape is cut. No table or headline has room for more.
const MAX_SHAPE_BYTES: usize = 2048;

/// Statements in which a bare word is a name or keyword. In all others it may be a value, as in `SET ROLE alice`.
const DATA_VERBS: &str = "SELECT INSERT UPDATE DELETE WITH REPLACE MERGE CALL VALUES TABLE EXPLAIN TRUNCATE LOCK \
    VACUUM ANALYZE REINDEX REFRESH CLUSTER OPTIMIZE DESCRIBE COPY";
const OTHER_VERBS: &str = "BEGIN COMMIT ROLLBACK SET SHOW START END ABORT SAVEPOINT RELEASE CREATE ALTER DROP GRANT \
    REVOKE PREPARE EXECUTE DEALLOCATE DISCARD RESET DECLARE FETCH MOVE CLOSE LISTEN UNLISTEN NOTIFY DO USE LOAD FLUSH \
    KILL UNLOCK XA CHECKPOINT COMMENT RENAME CHANGE STOP CHECK START_REPLICATION IDENTIFY_SYSTEM BASE_BACKUP";
/// Objects whose definitions quote their values.
const SCHEMA_OBJECTS: &str = "TABLE INDEX VIEW SEQUENCE";
const KEYWORDS: &str = "TRANSACTION WORK ISOLATION LEVEL READ WRITE ONLY COMMITTED UNCOMMITTED REPEATABLE SERIALIZABLE \
    SESSION LOCAL GLOBAL TO FROM FOR AS ON IN ALL IF NOT EXISTS OR USER ROLE PASSWORD IDENTIFIED BY DATABASE DATABASES \
    SCHEMA FUNCTION PROCEDURE TRIGGER EXTENSION TYPE UNIQUE TEMP TEMPORARY UNLOGGED MATERIALIZED CURSOR FORWARD NAMES TIME \
    ZONE TABLES COLUMNS STATUS VARIABLES WARNINGS FULL PROCESSLIST LIKE WHERE MASTER SLAVE REPLICA DATA INFILE INTO \
    SYSTEM PRIVILEGES QUERY PREPARED";

/// The rules for quotes and comments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// PostgreSQL's.
    Postgres,
    /// Those of MySQL and MariaDB.
    Mysql,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token {
    Space,
    Literal,
    Word,
    QuotedName,
    Symbol,
}

/// The words that are kept at a position in a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum WordPolicy {
    #[default]
    Verb,
    All,
    Keywords,
    /// Keywords, and all words once one names a schema object.
    Definition,
    /// Keywords, and all words once a query starts.
    Wrapper,
    /// The name of a setting, then keywords.
    Setting,
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

fn is_listed(list: &str, word: &[u8]) -> bool {
    let mut entries = list.split_ascii_whitespace();
    entries.any(|entry| entry.as_bytes().eq_ignore_ascii_case(word))
}

fn span(text: &[u8], accepts: fn(u8) -> bool) -> usize {
    text.iter().position(|byte| !accepts(*byte)).unwrap_or(text.len())
}

/// Returns whether `text` starts as a statement does.
pub fn is_statement(text: &[u8]) -> bool {
    let text = &text[span(text, |byte| byte.is_ascii_whitespace() || byte == b'(')..];
    let verb = &text[..span(text, is_word_byte)];
    text.starts_with(b"/*") || text.starts_with(b"-- ") || is_listed(DATA_VERBS, verb) || is_listed(OTHER_VERBS, verb)
}

/// Returns the length of the quoted token at the start of `text`, if it is the same with and without backslash escapes.
pub(super) fn quoted_length(text: &[u8]) -> Option<usize> {
    let quote = *text.first()?;
    let mut end = 1;
    loop {
        end += text[end..].iter().position(|byte| *byte == quote)?;
        let backslashes = text[..end].iter().rev().take_while(|byte| **byte == b'\\').count();
        // In GBK and Shift JIS, a backslash can be the second byte of a character.
        if backslashes % 2 == 1 || (backslashes > 0 && text[end - backslashes - 1] >= 0x80) {
            return None;
        }
        match text.get(end + 1) {
            Some(next) if *next == quote => end += 2,
            // This is probably an apostrophe that the application failed to escape.
            Some(next) if is_word_byte(*next) => return None,
            _ => return Some(end + 1),
        }
    }
}

fn comment_length(text: &[u8], dialect: Dialect) -> Option<usize> {
    let (mut end, mut depth) = (2, 1);
    // MySQL parses hints and versioned comments, so a string in them may contain the terminator.
    let is_parsed = dialect == Dialect::Mysql && matches!(text[2..], [b'!' | b'+', ..] | [b'M', b'!', ..]);
    while depth > 0 {
        match text.get(end..end + 2)? {
            b"*/" => (end, depth) = (end + 2, depth - 1),
            b"/*" if dialect == Dialect::Postgres => (end, depth) = (end + 2, depth + 1),
            b"/*" | b"--" | [b'\'' | b'"' | b'`' | b'#', _] if is_parsed => return None,
            _ => end += 1,
        }
    }
    Some(end)
}

fn number_length(text: &[u8]) -> usize {
    let continues =
        |pair: &[u8]| pair[1].is_ascii_alphanumeric() || matches!(pair, [_, b'.' | b'_'] | [b'e' | b'E', b'+']);
    let length = 1 + text.windows(2).take_while(|pair| continues(pair)).count();
    match &text[length - 1..] {
        [b'e' | b'E', b'-', digits @ ..] if digits.first().is_some_and(u8::is_ascii_digit) => {
            length + 1 + span(digits, |byte| byte.is_ascii_alphanumeric())
        }
        _ => length,
    }
}

/// Returns the first token and its length, or `None` if its end is unknown.
fn next_token(text: &[u8], dialect: Dialect) -> Option<(Token, usize)> {
    use Dialect::{Mysql, Postgres};
    Some(match (text, dialect) {
        ([b' ' | b'\t'..=b'\r', ..], _) => (Token::Space, 1),
        ([] | [..b' ' | 0x7f | b'\\', ..], _) | ([b'`', ..], Postgres) => return None,
        ([b'-', b'-', ..], Postgres) => (Token::Space, span(text, |byte| byte != b'\n' && byte != b'\r')),
        ([b'#', ..] | [b'-', b'-', 0..=b' ', ..], Mysql) => (Token::Space, span(text, |byte| byte != b'\n')),
        ([b'-', b'-', ..], Mysql) => return None,
        ([b'/', b'*', ..], _) => (Token::Space, comment_length(text, dialect)?),
        ([b'\'', ..], _) | ([b'"', ..], Mysql) => (Token::Literal, quoted_length(text)?),
        ([b'"' | b'`', ..], _) => (Token::QuotedName, quoted_length(text)?),
        ([b'E' | b'e' | b'N' | b'n' | b'X' | b'x' | b'B' | b'b', b'\'', ..], _) => {
            (Token::Literal, 1 + quoted_length(&text[1..])?)
        }
        ([b'0'..=b'9', ..] | [b'.' | b'$', b'0'..=b'9', ..], _) => (Token::Literal, number_length(text)),
        ([b'?', ..], Mysql) => (Token::Literal, 1),
        ([b'$', rest @ ..], Postgres) => {
            let tag = text
                .get(..2 + span(rest, |byte| byte != b'$' && is_word_byte(byte)))
                .filter(|tag| tag.ends_with(b"$"))?;
            (Token::Literal, find(&text[tag.len()..], tag)? + 2 * tag.len())
        }
        // Only some versions have dollar quotes.
        ([b'$', ..], Mysql) => return None,
        ([first, ..], _) if is_word_byte(*first) => (Token::Word, span(text, is_word_byte)),
        _ => (Token::Symbol, 1),
    })
}

#[derive(Default)]
struct ShapeBuilder {
    shape: String,
    policy: WordPolicy,
    has_space: bool,
    /// The offsets of the open parentheses.
    groups: Vec<usize>,
}

impl ShapeBuilder {
    fn push(&mut self, text: &str) {
        if self.has_space && !self.shape.is_empty() && !self.shape.ends_with('(') && !matches!(text, "," | ")" | ";") {
            self.shape.push(' ');
        }
        self.shape.push_str(text);
        self.has_space = matches!(text, "," | ";");
    }

    /// Adds a placeholder, which absorbs a sign and the previous placeholder of a list.
    fn literal(&mut self) {
        if let Some(before) = self.shape.strip_suffix('-').filter(|_| !self.has_space)
            && before.ends_with([' ', '(', '[', '=', '<', '>', '+'])
        {
            self.has_space = before.ends_with(' ');
            self.shape.truncate(before.trim_end().len());
        }
        if self.shape.ends_with("?,") {
            self.shape.pop();
        } else if !self.shape.ends_with('?') {
            self.push("?");
        }
        self.has_space = false;
    }

    fn symbol(&mut self, symbol: &str) {
        self.push(symbol);
        match symbol {
            "(" => self.groups.push(self.shape.len() - 1),
            ")" => {
                // Equal rows of a VALUES list fold into one.
                if let Some((before, group)) = self.groups.pop().and_then(|start| self.shape.split_at_checked(start))
                    && let Some(before) = before.strip_suffix(", ").filter(|before| before.ends_with(group))
                {
                    self.shape.truncate(before.len());
                }
            }
            ";" => self.policy = WordPolicy::Verb,
            "=" if self.policy == WordPolicy::Setting => self.policy = WordPolicy::Keywords,
            _ => {}
        }
    }

    fn word(&mut self, word: &str, is_qualifier: bool) {
        use WordPolicy::{All, Definition, Keywords, Setting, Verb, Wrapper};
        let is_in = |list| is_listed(list, word.as_bytes());
        let is = |keyword| word.eq_ignore_ascii_case(keyword);
        let is_kept;
        (is_kept, self.policy) = match self.policy {
            All => (
                !(is("TRUE") || is("FALSE") || (is("NULL") && self.shape.ends_with(['(', ',', '=']))),
                All,
            ),
            Verb if is_in(DATA_VERBS) => (true, All),
            Verb if is_in("CREATE ALTER DROP") => (true, Definition),
            Verb if is_in("DECLARE PREPARE") => (true, Wrapper),
            Verb if is_in("SET SHOW RESET EXECUTE") => (true, Setting),
            Verb => (is_in(OTHER_VERBS), Keywords),
            Setting if is_qualifier || is_in("SESSION LOCAL GLOBAL") => (true, Setting),
            Setting => (true, Keywords),
            Definition if is_in(SCHEMA_OBJECTS) => (true, All),
            Definition if is_in("OR REPLACE UNIQUE TEMP TEMPORARY UNLOGGED MATERIALIZED") => (true, Definition),
            Definition => (is_in(KEYWORDS), Keywords),
            Wrapper if is_in("SELECT INSERT UPDATE DELETE") => (true, All),
            Wrapper | Keywords => (is_in(KEYWORDS) || is_in(DATA_VERBS) || is_in(OTHER_VERBS), self.policy),
        };
        if is_kept { self.push(word) } else { self.literal() }
    }
}

/// Returns the shape of `text`. It ends with `…` if a part is left out.
pub fn fold(mut text: &[u8], dialect: Dialect, is_truncated: bool) -> String {
    let mut builder = ShapeBuilder::default();
    // The length of the shape up to its first string.
    let mut first_string_end = None;
    while !text.is_empty() {
        let Some((token, length)) = next_token(text, dialect) else {
            // An unbalanced quote suggests that an earlier one was not escaped, so text between strings may be data.
            if !is_truncated && let Some(end) = first_string_end {
                builder.shape.truncate(builder.shape.floor_char_boundary(end));
            }
            break;
        };
        let (bytes, rest) = text.split_at(length);
        match token {
            Token::Space => builder.has_space = true,
            Token::Literal => {
                builder.literal();
                if matches!(bytes, [.., b'\'' | b'"']) {
                    first_string_end.get_or_insert(builder.shape.len());
                }
            }
            _ if (is_truncated && rest.is_empty()) || builder.shape.len() + length > MAX_SHAPE_BYTES => break,
            // An unqualified name here may be a string in the wrong quotes.
            Token::QuotedName if builder.shape.ends_with('=') && !rest.starts_with(b".") => builder.literal(),
            _ => match str::from_utf8(bytes) {
                Ok(symbol) if token == Token::Symbol => builder.symbol(symbol),
                Ok(word) if !word.contains(|c: char| c.is_control() || matches!(c, '\'' | '‘'..='‟')) => {
                    builder.word(word, rest.starts_with(b"."));
                }
                _ => break,
            },
        }
        text = rest;
    }
    let shape = builder.shape.trim_end_matches([';', ' ']);
    if is_truncated || !text.is_empty() {
        // Lists that are cut at different points get the same shape.
        with_ellipsis(shape.trim_end_matches(['?', ',', ' ', '(', ')', '-']))
    } else if shape.is_empty() {
        EMPTY_SHAPE.to_owned()
    } else {
        shape.to_owned()
    }
}

fn with_ellipsis(shape: &str) -> String {
    if shape.is_empty() {
        "…".to_owned()
    } else {
        format!("{shape} …")
    }
}

/// Cuts the shape of a statement that the server could not parse or resolve, where a badly quoted value may start.
pub fn cut_before_values(shape: &mut String) {
    let upper = shape.to_ascii_uppercase();
    // The parenthesis of a label such as `(prepare)` starts no value.
    let starts = ["?", "=", "<", ">", "(", "~", " LIKE ", " ILIKE ", " BETWEEN "]
        .map(|mark| upper.match_indices(mark).map(|found| found.0).find(|start| *start > 0));
    if let Some(end) = starts.into_iter().flatten().min() {
        *shape = with_ellipsis(shape[..end].trim_end());
    }
}

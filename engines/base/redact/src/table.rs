//! Finds the secrets that only the header of a table reveals, such as the cells of a column `password`.

use crate::{
    Span,
    fragments::fragment,
    names::{is_secret_field, is_secret_name},
    scan::{Text, is_blank, is_one_of},
};

/// The number of lines that may precede the header.
const MAX_TITLE_LINES: usize = 8;
const MAX_HEADER_BYTES: usize = 8 << 10;
/// A longer heading is part of a sentence.
const MAX_NAME_WORDS: usize = 4;
/// The distance within which a quoted cell must end. Otherwise its quote is an ordinary character.
const MAX_QUOTED_BYTES: usize = 64 << 10;
/// The punctuation that may be part of a column's name, and therefore separates none.
const NAME_PUNCTUATION: &[u8] = b"_-.()[]/@%#?*$+&' \"";
/// The labels before the names in the logs of W3C and Zeek.
const DIRECTIVES: [&str; 2] = ["#fields:", "#fields\t"];
/// Columns of free text, which often has the separator without quotes.
const MESSAGE_NAMES: &str = "message msg body content text log description event";
/// Usual names of columns. They distinguish a header from a sentence that mentions a password.
const USUAL_NAMES: &str = "timestamp datetime time ts date level severity status result outcome id name user username \
    login account email role uid host hostname ip client service database db action method path url duration";

/// The levels with which programs mark the entries of a log.
const LEVELS: &str = "trace debug info notice warn warning error severe critical fatal";

/// The header of a table that has a secret column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    /// A blank stands for any run of blanks.
    separator: u8,
    columns: Vec<Column>,
    header: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Column {
    name: String,
    /// The position of its name in the header.
    offset: usize,
}

/// Returns the quote that closes the cell which starts with a quote at `open`.
fn closing_quote(text: Text<'_>, open: usize, separator: u8) -> Option<usize> {
    let (near, mut at) = (text.until(open + MAX_QUOTED_BYTES), open + 1);
    loop {
        at += memchr::memchr(b'"', near.rest(at))?;
        if text.at(at + 1) != b'"' {
            let next = text.skip(at + 1, |byte| byte == b' ' && byte != separator);
            return [separator, b'\r', b'\n'].contains(&text.at(next)).then_some(at);
        }
        at += 2;
    }
}

/// Returns the cells of the row at `start` without quotes and padding, and the start of the next row.
fn split_row(text: Text<'_>, start: usize, separator: u8) -> (Vec<Span>, usize) {
    let (mut cells, mut at) = (Vec::new(), start);
    loop {
        at = text.skip(at, |byte| byte == b' ');
        let quote = (text.at(at) == b'"')
            .then(|| closing_quote(text, at, separator))
            .flatten();
        let end = text.skip(quote.unwrap_or(at), |byte| byte != separator && byte != b'\n');
        cells.push(quote.map_or_else(|| text.trim(&(at..end)), |quote| at + 1..quote));
        if text.at(end) == b'\n' {
            return (cells, end + 1);
        }
        at = end + 1;
    }
}

/// Returns the quote that opens the cell whose closing quote follows `row`. Its own quotes need not be doubled.
fn opening_quote(row: &[u8], separator: u8) -> Option<usize> {
    let text = Text(row);
    let follows_separator = |at: usize| text.before(text.skip_back(at, |b| b == b' ' && b != separator)) == separator;
    let quotes = memchr::memrchr_iter(b'"', row).enumerate();
    let mut candidates = quotes.filter(|(_, at)| follows_separator(*at)).peekable();
    let nearest = *candidates.peek()?;
    // The quotes in a cell usually come in pairs, as in JSON.
    let (_, at) = candidates.find(|(inner, _)| inner % 2 == 0).unwrap_or(nearest);
    Some(at)
}

fn without_padding(row: &[u8], separator: u8) -> &[u8] {
    &row[..Text(row).skip_back(row.len(), |byte| byte.is_ascii_whitespace() && byte != separator)]
}

/// Returns up to `count` cells from the end of a row, the last one first. A closing quote precedes the leftmost.
fn split_row_from_end(text: Text<'_>, row: &Span, separator: u8, count: usize) -> Vec<Span> {
    let mut rest = text.get(row);
    let (mut cells, mut confirmed) = (Vec::new(), 0);
    while cells.len() < count {
        rest = without_padding(rest, separator);
        let quoted = rest.strip_suffix(b"\"");
        let Some(start) = quoted.map_or(Some(rest.len()), |inner| opening_quote(inner, separator)) else {
            break;
        };
        let Some(end) = memchr::memrchr(separator, &rest[..start]) else {
            break;
        };
        cells.push(match quoted {
            Some(inner) => row.start + start + 1..row.start + inner.len(),
            // A message that continues in the next line.
            None if rest[end..].contains(&b'"') => break,
            None => text.trim(&(row.start + end + 1..row.start + rest.len())),
        });
        rest = &rest[..end];
        if without_padding(rest, separator).ends_with(b"\"") {
            confirmed = cells.len();
        }
    }
    cells.truncate(confirmed);
    cells
}

/// Returns whether a cell from [`split_row`] has a quote although it is not properly quoted.
fn has_bare_quote(text: Text<'_>, cell: &Span) -> bool {
    let is_quoted = text.before(cell.start) == b'"' && text.at(cell.end) == b'"';
    !is_quoted && text.get(cell).contains(&b'"')
}

fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || !byte.is_ascii() || NAME_PUNCTUATION.contains(&byte);
    // A heading may be `2fa`, but no number or date.
    let is_number = name.len() > 1
        && name
            .bytes()
            .take(3)
            .all(|byte| !byte.is_ascii_alphabetic() && byte.is_ascii());
    name.bytes().all(is_allowed) && !is_number && name.split(' ').count() <= MAX_NAME_WORDS
}

fn is_usual_name(name: &str) -> bool {
    let last = last_word(name);
    is_one_of(last, USUAL_NAMES) || is_one_of(last, MESSAGE_NAMES)
}

fn last_word(name: &str) -> &[u8] {
    name.rsplit(['_', '-', '.', '@', ' ']).next().unwrap_or(name).as_bytes()
}

fn is_secret_cell(column: &Column, value: &[u8]) -> bool {
    // A dash stands for no value, and more of them for the rule below a header.
    let is_filler = value.iter().all(|byte| *byte == b'-' || is_blank(*byte));
    !is_filler && is_secret_field(&column.name, value)
}

impl Table {
    /// Returns the header among the first lines of a text, whatever its separator is, if it names a secret.
    #[must_use]
    pub fn detect(head: &[u8]) -> Option<Self> {
        let text = Text(head.strip_prefix("\u{feff}".as_bytes()).unwrap_or(head));
        let lines = text.lines(0).take(MAX_TITLE_LINES + 1).map(|line| text.get(&line));
        lines
            .filter(|line| line.len() <= MAX_HEADER_BYTES)
            .find_map(|line| Self::from_header(fragment(line).map_or(line, |fragment| &line[fragment.text])))
    }

    fn from_header(header: &[u8]) -> Option<Self> {
        let text = Text(header);
        let directive = DIRECTIVES.iter().find(|label| text.has(0, label));
        let start = directive.map_or(usize::from(text.has(0, "#")), |label| label.len());
        let is_separator =
            |byte: &u8| byte.is_ascii() && !byte.is_ascii_alphanumeric() && !NAME_PUNCTUATION.contains(byte);
        let separator = text.rest(start).iter().copied().find(is_separator).unwrap_or(b' ');
        let column = |cell: Span| Column {
            // W3C's logs have `cs(Cookie)`.
            name: String::from_utf8_lossy(text.get(&cell))
                .trim_end_matches(')')
                .to_owned(),
            offset: cell.start,
        };
        let table = Self {
            separator,
            columns: split_row(text, start, separator).0.into_iter().map(column).collect(),
            header: header.to_vec(),
        };
        let has_secret = table.names().any(is_secret_name);
        let is_header = table.names().count() > 1 && table.names().all(is_name) && has_secret;
        (is_header && (directive.is_some() || !table.may_be_prose() && !table.is_log_entry())).then_some(table)
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        let names = self.columns.iter().map(|column| column.name.as_str());
        names.filter(|name| !name.is_empty())
    }

    /// Returns whether the header may as well be a sentence or a setting, such as `password: none`.
    fn may_be_prose(&self) -> bool {
        let usual = self.names().filter(|name| is_usual_name(name)).count();
        let known = self.names().filter(|name| is_usual_name(name) || is_secret_name(name));
        let count = self.names().count();
        match self.separator {
            b'=' => true,
            b':' if count < 3 => true,
            b' ' | b':' => usual == 0 || known.count() * 3 <= count * 2,
            _ => usual == 0 && self.names().any(|name| name.contains(' ')),
        }
    }

    /// Returns whether the header is rather an entry, such as `INFO|auth|started`.
    ///
    /// A column may be named `error`, but is not in capitals unless the others are too.
    fn is_log_entry(&self) -> bool {
        let has_lower_case = |name: &str| name.contains(char::is_lowercase);
        let is_level = |name: &str| is_one_of(name.as_bytes(), LEVELS) && !has_lower_case(name);
        let has_level = if self.names().any(is_usual_name) {
            self.names().next().is_some_and(is_level)
        } else {
            self.names().any(is_level)
        };
        has_level && self.names().any(has_lower_case)
    }

    /// Returns the sorted, disjoint ranges of the secret cells in a text, which need not include the header.
    #[must_use]
    pub fn find(&self, bytes: &[u8]) -> Vec<Span> {
        let (text, mut found, mut start) = (Text(bytes), Vec::new(), 0);
        let (message, mut is_in_message) = (self.quoted_message_column(), false);
        while start < bytes.len() {
            let line = start..text.skip(start, |byte| byte != b'\n');
            // The payload of a container's record ends with its line.
            let (row, within) = match fragment(text.get(&line)) {
                Some(fragment) => (start + fragment.text.start, text.until(start + fragment.text.end)),
                None => (start, text),
            };
            let (cells, next) = split_row(within, row, self.separator);
            let content = within.get(&(row..line.end.min(within.0.len()))).trim_ascii_end();
            let is_directive = content.starts_with(b"#") && self.header.starts_with(b"#");
            if !self.is_header(content) && !is_directive {
                let mut width = self.columns.len();
                let is_malformed = || cells.len() > width || cells.iter().any(|cell| has_bare_quote(text, cell));
                if let Some(message) = message.filter(|_| is_in_message || is_malformed()) {
                    let span = row..(next - 1).min(within.0.len());
                    let last_cells = self.find_from_end(text, &span, message, &mut found);
                    is_in_message = last_cells.is_empty();
                    if self.is_only_split_at(message, text, &cells, &last_cells) {
                        width = message;
                    }
                }
                self.find_in_row(text, row, cells, width, &mut found);
            }
            start = next.max(line.end + 1);
        }
        crate::merge(found)
    }

    /// Returns the column of the message if the header is quoted. Some writers of such tables do not double the quotes
    /// in a message, so the cells after it must be counted from the end.
    fn quoted_message_column(&self) -> Option<usize> {
        let is_message =
            |column: &Column| is_one_of(last_word(&column.name), MESSAGE_NAMES) && !is_secret_name(&column.name);
        let is_quoted = self.header.starts_with(b"\"");
        self.columns.iter().position(is_message).filter(|_| is_quoted)
    }

    /// Finds the secrets after the column `message`, and returns the cells that it has counted, the last one first.
    fn find_from_end(&self, text: Text<'_>, row: &Span, message: usize, found: &mut Vec<Span>) -> Vec<Span> {
        let columns = &self.columns[message + 1..];
        let cells = split_row_from_end(text, row, self.separator, columns.len());
        let secrets = columns.iter().rev().zip(&cells);
        let secrets = secrets.filter(|(column, cell)| is_secret_cell(column, text.get(cell)));
        found.extend(secrets.map(|(_, cell)| cell.clone()));
        cells
    }

    /// Returns whether the quotes of the message alone have split a row, so that `last_cells` are the right ones.
    fn is_only_split_at(&self, message: usize, text: Text<'_>, cells: &[Span], last_cells: &[Span]) -> bool {
        let is_complete = message + 1 + last_cells.len() == self.columns.len();
        let has_quote = |cell: &Span| text.get(cell).contains(&b'"');
        let first_bare = cells.iter().position(|cell| has_bare_quote(text, cell));
        let opens_message = first_bare == Some(message) && text.at(cells[message].start) == b'"';
        is_complete && opens_message && !last_cells.iter().any(has_quote)
    }

    fn is_header(&self, line: &[u8]) -> bool {
        line.ends_with(self.header.trim_ascii_end()) && line.len() <= self.header.len() + 3
    }

    /// Finds the secrets in the first `width` columns. If those are not all, the excess cells belong to later ones.
    fn find_in_row(&self, text: Text<'_>, start: usize, mut cells: Vec<Span>, width: usize, found: &mut Vec<Span>) {
        // Some writers leave out empty cells at the end. A line with far fewer is no row, but part of a stack trace.
        if cells.len() * 2 <= self.columns.len() {
            return;
        }
        if self.separator == b' ' {
            self.join_timestamp(text, &mut cells);
        }
        let last = self.columns.last().map_or("", |column| &column.name);
        // Without a message to take them, further cells may come from separators in the secret.
        let excess = if width < self.columns.len() || is_one_of(last.as_bytes(), MESSAGE_NAMES) {
            0
        } else {
            cells.len().saturating_sub(self.columns.len())
        };
        let is_aligned = self.separator == b' ' && self.header.windows(2).any(|pair| pair == b"  ");
        for (index, column) in self.columns[..width].iter().enumerate() {
            let below_name = cells
                .iter()
                .find(|cell| is_aligned && cell.start == start + column.offset);
            let counted = cells.get(index).zip(cells.get(index + excess));
            let Some(cell) = below_name
                .cloned()
                .or(counted.map(|(first, last)| first.start..last.end))
            else {
                continue;
            };
            if is_secret_cell(column, text.get(&cell)) {
                found.push(cell);
            }
        }
    }

    /// Joins a date and the time after it, unless the header has a column for each.
    fn join_timestamp(&self, text: Text<'_>, cells: &mut Vec<Span>) {
        let has = |wanted: &str| self.names().any(|name| name.eq_ignore_ascii_case(wanted));
        let is_numbers = |cell: &Span, marks: &[u8]| {
            let first_mark = text.skip(cell.start, |byte| byte.is_ascii_digit());
            first_mark > cell.start && marks.contains(&text.at(first_mark))
        };
        let is_timestamp = |pair: &[Span]| is_numbers(&pair[0], b"-/") && is_numbers(&pair[1], b":");
        if let Some(date) = cells
            .windows(2)
            .position(is_timestamp)
            .filter(|_| !(has("date") && has("time")))
        {
            let time = cells.remove(date + 1);
            cells[date].end = time.end;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replace_text;

    fn redact(text: &str) -> String {
        let spans = Table::detect(text.as_bytes()).map(|table| table.find(text.as_bytes()));
        replace_text(text, &spans.unwrap_or_default()).into_owned()
    }

    #[test]
    fn a_secret_column_is_found_with_any_separator() {
        for separator in [",", ";", "\t", "|", " | ", ":", " ", "   ", "^", "~", "\x1f", "||"] {
            let text = "level,user,password,message\nERROR,ann,plum4711,failed\n".replace(',', separator);
            assert_eq!(redact(&text), text.replace("plum4711", "[redacted]"), "{separator:?}");
        }
    }

    #[test]
    fn only_the_secret_cell_is_redacted() {
        for sample in [
            "\u{feff}password,user\r\n«plum»,ann\r\n",
            "Logins of today\n\nUser Name;Pass Word;API Token\nann;x;«plum»\n",
            "user,note,password\nann,\"a, b\nc\",\"«pl,\"\"um»\"\nbob,,\n",
            "error,password\nnone,«plum»\n",
            "\"message\",\"level\",\"password\"\n\"sent {\"a\":\"b\",\"c\":\"d\"}\",\"error\",\"«plum»\"\n",
            "\"time\",\"message\",\"user\",\"password\"\n\"1\",\"a\nb \"c\"\nd\",\"ann\",\"«plum»\"\n",
            "ERROR|TOKEN\nnone|«plum»\n",
            "user|password|ERROR\nann|«plum»|none\n",
            "INFO|auth|started\npassword,user\n«plum»,ann\n",
            "2fa?,password,status\nann,«pl,um»,200\n",
            "user,password,message\nann,«plum»,failed, again\n  at Main.run\n",
            "time user password message\n2027-01-05 10:00:00 ann «plum» login failed\n",
            "NAME       PASSWORD  ROLE\nAnn Smith  «plum»      admin\n",
            "#Version: 1.0\n#Fields: date time cs(Cookie) sc-bytes\n2027-01-05 10:00:00 «a=plum» 7\n#Date: 1 2 3\n",
            "+------+----------+\n| user | password |\n|------|----------|\n| ann  | «plum»     |\n",
            "2027-01-05T10:00:00Z stdout F password,user\n2027-01-05T10:00:01Z stdout F «plum»,ann\n",
            "{\"log\":\"user,token\\n\",\"stream\":\"stdout\"}\n{\"log\":\"ann,«plum»\\n\",\"stream\":\"stdout\"}\n",
        ] {
            let parts = sample.split(['«', '»']).enumerate();
            let expected = String::from_iter(parts.map(|(n, part)| if n % 2 == 1 { "[redacted]" } else { part }));
            assert_eq!(redact(&sample.replace(['«', '»'], "")), expected);
            assert_eq!(redact(&expected), expected, "second pass");
        }
    }

    #[test]
    fn a_secret_column_is_found_beside_bare_quotes() {
        for sample in [
            "'message','password','status','user'\n'user 'bob' left','«plum»',200,'ann'\n",
            "'message', 'password'\n'user 'bob' left', '«plum»'\n",
            "'message','password','note'\n'user 'bob' left','«plum»'\n",
            "'time','event','message','password'\n'1','login','a\n'b' c\nd','«plum»'\n",
            "'time','id','message','password'\n'1','2','a 'b\n'','«plum»'\n",
            "'password','message','level'\n'«plum»','sent {'a':'b','c':'d'}','error'\n",
            "'message','user','password'\r\n'user 'bob' left','ann','«plum»'\r\n",
            // These are well-formed.
            "'time','message','status','password'\n'1','left',200,'«plum»'\n",
            "'time','message','user','password'\n'1','left','ann'\n",
            "'message','password','note'\n'left','«plum»','[''a'',''b'']'\n",
        ] {
            let sample = sample.replace('\'', "\"");
            let parts = sample.split(['«', '»']).enumerate();
            let expected = String::from_iter(parts.map(|(n, part)| if n % 2 == 1 { "[redacted]" } else { part }));
            let redacted = redact(&sample.replace(['«', '»'], ""));
            assert_eq!(redacted, expected);
        }
    }

    #[test]
    fn an_ambiguous_row_loses_more_than_its_secret() {
        for sample in [
            "'time','message','password','reply'\n'1','user 'bob' left','plum','{'e':'f','g':'h'}'\n",
            "'time','message','password','reply'\n'1','a\n'b' c','plum','{'e':'f','g':'h'}'\n",
            "'time','message','password','note'\n'1','user 'bob' left','plum'\n",
            "'message','user','password'\n'a\nb 'c'','ann','plum'plum'\n",
            "'time','message','password','status'\n'1','a\n'b' c\nd','plum',200\n",
        ] {
            let redacted = redact(&sample.replace('\'', "\""));
            assert!(!redacted.contains("plum"), "{redacted}");
        }
    }

    #[test]
    fn a_sentence_or_setting_is_no_header() {
        for line in [
            "user password changed",
            "Error, invalid password",
            "invalid password for user ann",
            "password: user",
            "user=password",
            "2027-01-05,ann,password",
            "def login(user, password):",
            "time,level,message",
            "INFO|auth|started",
            "ERROR | auth | login",
            "main;WARN;token;renewed",
        ] {
            assert_eq!(Table::detect(line.as_bytes()), None, "{line}");
        }
    }
}

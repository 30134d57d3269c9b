//! Reads the explanation in an error page. The page is untrusted: its words are only classified and quoted.

use qd_catalog::{Catalog, Marker};
use qd_host_model::evidence::ErrorClass;
use qd_watch_rules::quote;
use serde_json::Value;

use crate::network::{Response, header};

const MAX_QUOTE_CHARS: usize = 200;
/// A page with more visible text has other content, such as an article about an error.
const MAX_FAILURE_PAGE_CHARS: usize = 600;
/// Fewer words, such as "failed" or "try again", are no reason.
const MIN_REASON_WORDS: usize = 3;
/// The fields of RFC 9457, OAuth and common frameworks, the most specific first.
const JSON_FIELDS: [&str; 8] = [
    "detail",
    "error_description",
    "message",
    "msg",
    "reason",
    "error",
    "errors",
    "title",
];
const MAX_JSON_DEPTH: usize = 3;
const MAX_SENTENCES: usize = 6;
/// The headers in which a proxy or server states why it refused a request.
const REASON_HEADERS: [&str; 3] = ["proxy-status", "x-squid-error", "www-authenticate"];
const HIDDEN_TAGS: [&str; 5] = ["script", "style", "template", "noscript", "textarea"];
const INLINE_TAGS: [&str; 8] = ["a", "b", "i", "em", "strong", "code", "span", "u"];
const ENTITIES: [(&str, &str); 11] = [
    ("&quot;", "\""),
    ("&#34;", "\""),
    ("&#39;", "'"),
    ("&#039;", "'"),
    ("&#x27;", "'"),
    ("&#47;", "/"),
    ("&nbsp;", " "),
    ("&rsaquo;", "›"),
    ("&lt;", "<"),
    ("&gt;", ">"),
    ("&amp;", "&"),
];

/// The words with which a response explains itself.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Explanation {
    /// One redacted line.
    pub(crate) text: String,
    /// Whether it gives a reason, and does not just restate the failure or pass on that of an upstream.
    pub(crate) is_reason: bool,
}

fn has_marker(kind: Marker, text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let mut markers = Catalog::current().markers(kind);
    markers.any(|marker| text.contains(&marker.to_ascii_lowercase()))
}

fn starts_with_marker(kind: Marker, text: &str) -> bool {
    let mut markers = Catalog::current().markers(kind);
    markers.any(|marker| {
        text.get(..marker.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(marker))
    })
}

/// Returns a text as one line, without the queries of its URLs.
fn plain(text: &str) -> String {
    let decoded = ENTITIES
        .iter()
        .fold(text.to_owned(), |text, (name, letter)| text.replace(name, letter));
    Vec::from_iter(decoded.split_whitespace().filter_map(|word| word.split('?').next())).join(" ")
}

/// Returns a body without its byte order mark and comments. One that is compressed, binary or in UTF-16 has no text.
fn readable_body(response: &Response) -> String {
    let is_binary = |letter: char| letter.is_ascii_control() && !letter.is_ascii_whitespace() && letter != '\x1b';
    let mut rest = response.body.trim_start_matches('\u{feff}');
    if rest.contains(is_binary) {
        return String::new();
    }
    let mut body = String::new();
    while let Some((before, comment)) = rest.split_once("<!--") {
        body.push_str(before);
        // Only the start of a body is stored, so a comment may lack its end.
        rest = comment.split_once("-->").map_or("", |(_, after)| after);
    }
    body + rest
}

/// Returns the visible text of each block of a page, such as its title, a heading or a paragraph.
fn blocks(html: &str) -> Vec<String> {
    let mut parts = html.split('<');
    let mut blocks = vec![parts.next().unwrap_or_default().to_owned()];
    let mut hiding_tag = None;
    for (tag, text) in parts.filter_map(|part| part.split_once('>')) {
        let name = tag.split_whitespace().next().unwrap_or_default().to_ascii_lowercase();
        hiding_tag = match hiding_tag {
            Some(open) => Some(open).filter(|open| name.strip_prefix('/') != Some(*open)),
            None => HIDDEN_TAGS.into_iter().find(|hidden| *hidden == name),
        };
        match blocks.last_mut() {
            _ if hiding_tag.is_some() || name.starts_with('!') => {}
            Some(last) if INLINE_TAGS.contains(&name.trim_start_matches('/')) => last.push_str(text),
            _ => blocks.push(text.to_owned()),
        }
    }
    blocks.retain(|block| !block.trim().is_empty());
    blocks
}

/// Returns the report of an interpreter whose script has ended. An article has it escaped or in other markup.
fn fatal_error(body: &str) -> Option<String> {
    let is_html = body.contains("</");
    let start = Catalog::current().markers(Marker::PageFatal).find_map(|marker| {
        let is_report = |start: &usize| {
            let before = &body[..*start];
            // A report in plain text starts a line, and nothing closes the page after it.
            let ends_page = !is_html || !body[*start..].contains("</") || before.trim() == "<pre>";
            let starts_line = before.is_empty() || before.ends_with('\n') || before.ends_with("<pre>");
            marker.starts_with('<') || starts_line && ends_page
        };
        body.match_indices(marker).map(|(start, _)| start).find(is_report)
    })?;
    let report = blocks(&body[start..]).into_iter().next()?;
    Some(plain(&Catalog::current().read_entry(None, None, &report).message.text))
}

/// Returns the exception on a framework's debug page, after the page's title.
fn debug_exception(body: &str) -> Option<String> {
    let mut markers = Catalog::current().markers(Marker::PageException);
    let (_, rest) = markers.find_map(|marker| body.split_once(marker))?;
    let exception = plain(blocks(rest).first()?.trim().lines().next()?);
    let title = plain(blocks(body).first()?);
    let name = title
        .split([' ', ':'])
        .next()
        .filter(|name| is_exception(name) && !exception.contains(name));
    Some(name.map_or_else(|| exception.clone(), |name| format!("{name}: {exception}")))
}

fn is_exception(word: &str) -> bool {
    let suffixes = ["Error", "Exception"];
    suffixes
        .iter()
        .any(|suffix| word.strip_suffix(suffix).is_some_and(|name| !name.is_empty()))
}

fn json_messages(value: &Value, depth: usize) -> Vec<String> {
    match value {
        Value::String(text) => vec![text.clone()],
        _ if depth == MAX_JSON_DEPTH => Vec::new(),
        Value::Array(items) => items
            .iter()
            .take(1)
            .flat_map(|item| json_messages(item, depth + 1))
            .collect(),
        Value::Object(_) => JSON_FIELDS
            .iter()
            .flat_map(|name| json_messages(&value[name], depth + 1))
            .collect(),
        _ => Vec::new(),
    }
}

/// Returns whether a sentence only repeats the status or the server's name.
fn is_stock(response: &Response, sentence: &str) -> bool {
    let status = response
        .status
        .and_then(|status| hyper::StatusCode::from_u16(status).ok());
    let reason = status.and_then(|status| status.canonical_reason()).unwrap_or_default();
    let is_filler = |word: &str| ["error", "http", "status", "temporarily"].contains(&word);
    let words = |text: &str| {
        let text = text.to_lowercase().replace('-', "");
        let all = text.split(|letter: char| !letter.is_alphabetic());
        String::from_iter(all.filter(|word| !is_filler(word)))
    };
    let own = words(sentence);
    own.is_empty() || own == words(reason) || Some(sentence) == header(response, "server")
}

/// Returns the reason in a header. A bare challenge for credentials has none.
fn header_reason(response: &Response) -> Option<String> {
    REASON_HEADERS.iter().find_map(|name| {
        let value = header(response, name)?;
        (value.contains("error") || name.contains("error")).then(|| format!("{name}: {value}"))
    })
}

/// Returns whether a page is plainly a failure, whatever its status.
pub(crate) fn is_failure(response: &Response) -> bool {
    let is_document =
        header(response, "content-type").is_none_or(|kind| kind.to_ascii_lowercase().starts_with("text/html"));
    let body = readable_body(response);
    let visible = blocks(&body);
    let is_short = visible.iter().map(|block| block.trim().len()).sum::<usize>() <= MAX_FAILURE_PAGE_CHARS;
    // The title comes first, and then the heading.
    let mut start = visible.iter().take(2);
    let reports_failure = is_short && start.any(|block| starts_with_marker(Marker::PageFailure, block.trim()));
    // A log or source file may well contain such words.
    is_document && (reports_failure || fatal_error(&body).is_some())
}

/// Returns the explanation of a failed response, or `None` if it only repeats the status.
pub(crate) fn explain(response: &Response) -> Option<Explanation> {
    let status = response.status?;
    let body = &readable_body(response);
    let explanation = |text: &str, is_reason| {
        Some(Explanation {
            text: quote(text, MAX_QUOTE_CHARS),
            is_reason,
        })
    };
    if let Some(exception) = fatal_error(body).or_else(|| debug_exception(body)) {
        return explanation(&exception, true);
    }
    let json = serde_json::from_str::<Value>(body).ok().filter(Value::is_object);
    // A page may be cut off before its first end tag, or omit them all.
    let is_markup = body.contains("</") || body.trim_start().starts_with('<');
    let is_message = json.is_some() || !is_markup;
    let sentences = match &json {
        Some(json) => json_messages(json, 0),
        // The rest of a document that was cut off may be any data.
        None if body.trim_start().starts_with(['{', '[']) => Vec::new(),
        None => blocks(body),
    };
    let mut sentences = Vec::from_iter(sentences.iter().map(|sentence| plain(sentence)));
    sentences.retain(|sentence| !is_stock(response, sentence));
    sentences.dedup();
    // Further down, a site's own error page has its navigation and footer.
    sentences.truncate(MAX_SENTENCES);
    let gives_reason = |sentence: &&String| {
        if has_marker(Marker::PageGeneric, sentence) || has_marker(Marker::PageRelay, sentence) {
            return false;
        }
        let class = Catalog::current().classify(None, None, sentence).class;
        let is_specific = class < ErrorClass::NotFound && (status >= 500 || class != ErrorClass::Denied);
        let has_exception = sentence.split([' ', ':']).next().is_some_and(is_exception) && sentence.contains(':');
        let is_own_sentence = is_message && status != 404 && sentence.split(' ').count() >= MIN_REASON_WORDS;
        let is_maintenance = status >= 500 && has_marker(Marker::PageMaintenance, sentence);
        is_specific || has_exception || is_own_sentence || is_maintenance
    };
    if let Some(reason) = sentences
        .iter()
        .find(gives_reason)
        .cloned()
        .or_else(|| header_reason(response))
    {
        return explanation(&reason, true);
    }
    sentences.retain(|sentence| !has_marker(Marker::PageGeneric, sentence));
    explanation(&sentences.join(" "), false).filter(|_| !sentences.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16, body: &str) -> Response {
        Response {
            status: Some(status),
            body: body.to_owned(),
            ..Response::default()
        }
    }

    #[test]
    fn a_pages_own_reason_is_quoted() {
        for (status, body, expected) in [
            (
                500,
                "<title>OperationalError\n at /cart</title><pre class=\"exception_value\">no such table: cart</pre>",
                "OperationalError: no such table: cart",
            ),
            (
                200,
                "<p>Shop</p><br />\n<b>Fatal error</b>:  Uncaught Error: no cart in <b>/a.php</b><br />",
                "Fatal error: Uncaught Error: no cart in /a.php",
            ),
            (
                500,
                "Traceback (most recent call last):\n  File \"a\"\nKeyError: 'cart'\n",
                "KeyError: 'cart'",
            ),
            (
                500,
                r#"{"error": {"code": 7, "message": "the licence has expired"}, "token": "plum"}"#,
                "the licence has expired",
            ),
            (
                503,
                "<title>Shop</title><style>a { b }</style><h1>Down for <b>maintenance</b></h1>",
                "Down for maintenance",
            ),
        ] {
            let found = explain(&response(status, body)).unwrap();
            assert_eq!((found.text.as_str(), found.is_reason), (expected, true));
        }
    }

    #[test]
    fn a_generic_page_gives_no_reason() {
        for (status, body) in [
            (
                500,
                "<title>500 Internal Server Error</title><h1>Internal Server Error</h1>",
            ),
            (
                500,
                r#"{"error": "Internal Server Error", "message": "Something went wrong"}"#,
            ),
            (
                503,
                "<h1>Service Unavailable</h1><p>It is unable due to maintenance downtime or capacity problems.</p>",
            ),
            (503, "no healthy upstream"),
            (
                500,
                "<title>Database Error</title><h1>Error establishing a database connection</h1>",
            ),
            (404, "Cannot GET /cart"),
        ] {
            assert!(
                explain(&response(status, body)).is_none_or(|found| !found.is_reason),
                "{body}"
            );
        }
    }

    #[test]
    fn an_unreadable_or_hidden_text_gives_no_reason() {
        let utf16 = String::from_iter("the licence has expired".chars().flat_map(|letter| [letter, '\0']));
        for body in [
            utf16.as_str(),
            "\x1f\u{fffd}\x08 k \u{fffd} z \u{fffd}",
            "\u{feff}{\"session\": \"a b c\"}",
            "{\"message\": \"the licence has",
            "<!doctype html><p>Welcome to our shop",
            "<h1>Shop</h1><!-- <h1>Down for maintenance</h1> -->",
            "<h1>Shop</h1><!-- <h1>Down for maintenance</h1>",
            "<h1>Shop</h1><template><style></style><p>Down for maintenance</p></template>",
            &"[".repeat(16_000),
            &"<div>".repeat(3000),
        ] {
            assert!(
                explain(&response(503, body)).is_none_or(|found| !found.is_reason),
                "{body:.200}"
            );
        }
        assert!(!is_failure(&response(
            200,
            "<h1>Shop</h1><!-- <b>Fatal error</b>: an example -->"
        )));
    }

    #[test]
    fn a_reason_survives_a_byte_order_mark_crlf_and_any_cut() {
        let page = "\u{feff}<title>Büro</title>\r\n<!-- é -->\r\n<p>Down\tfor\r\nmaintenance</p>";
        assert_eq!(explain(&response(503, page)).unwrap().text, "Down for maintenance");
        for (end, _) in page.char_indices() {
            let found = explain(&response(503, &page[..end])).filter(|found| found.is_reason);
            assert!(found.is_none_or(|found| found.text == "Down for maintenance"), "{end}");
        }
    }

    #[test]
    fn a_secret_in_a_page_is_redacted() {
        let found = explain(&response(500, "cannot open postgres://app:plumpear4711@db/shop now")).unwrap();
        assert!(
            found.text.starts_with("cannot open") && !found.text.contains("plumpear"),
            "{}",
            found.text
        );
    }

    #[test]
    fn an_article_about_an_error_is_no_failure() {
        assert!(is_failure(&response(
            200,
            "<h1>Error establishing a database connection</h1>"
        )));
        assert!(is_failure(&response(
            200,
            "<p>Shop</p>\nFatal error: no cart in /a.php on line 3"
        )));
        let article = format!(
            "<h1>Database Error explained</h1><pre>\nFatal error: a</pre><p>{}</p>",
            "word ".repeat(200)
        );
        assert!(!is_failure(&response(200, &article)));
    }
}

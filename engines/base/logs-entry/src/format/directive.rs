//! Compiles nginx's `log_format` (ngx_http_log_module) and Apache's `LogFormat` (mod_log_config) into templates.

use super::template::{Syntax, Template, Variable};
use super::text::unescape;

/// The number of variables in a format. It bounds the depth of the matcher's recursion.
const MAX_VARIABLES: usize = 200;

#[derive(Debug, thiserror::Error)]
pub(super) enum DirectiveError {
    #[error("a closing {0} is missing")]
    Unclosed(char),
    #[error("unsupported directive `%{0}`")]
    Unsupported(String),
    #[error("cannot tell where `{0}` starts: nothing separates it from the value before it")]
    Adjacent(String),
    #[error("expected 1-{MAX_VARIABLES} variables such as $status or %>s; in a shell, use single quotes")]
    VariableCount,
    #[error("expected one directive, found several")]
    Several,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Server {
    Nginx,
    Apache,
}

impl Server {
    /// Returns the server in whose language a format is written.
    pub(super) fn detect(text: &str) -> Option<Server> {
        let has = |sign| {
            text.split(sign)
                .skip(1)
                .any(|rest: &str| rest.starts_with(|c: char| c.is_ascii_alphabetic() || "{>".contains(c)))
        };
        let keyword = text.split_whitespace().next()?;
        if keyword == "log_format" || has('$') && !keyword.eq_ignore_ascii_case("CustomLog") {
            Some(Server::Nginx)
        } else {
            has('%').then_some(Server::Apache)
        }
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Server::Nginx => "nginx",
            Server::Apache => "apache",
        }
    }

    /// Compiles a whole directive, its quoted strings, or the bare format.
    pub(super) fn compile(self, text: &str) -> Result<Template, DirectiveError> {
        let text = text.replace("\r\n", "\n").replace("\\\n", "");
        let mut template = Template::default();
        let format = self.unquote(text.trim(), &mut template)?;
        match self {
            Server::Nginx => nginx(format.trim_end(), &mut template)?,
            Server::Apache => apache(format.trim_end(), &mut template)?,
        }
        if !(1..=MAX_VARIABLES).contains(&template.variables.len()) {
            return Err(DirectiveError::VariableCount);
        }
        Ok(template)
    }

    fn unquote(self, text: &str, template: &mut Template) -> Result<String, DirectiveError> {
        let is_keyword = |word: &str| {
            ["log_format", "LogFormat", "CustomLog"]
                .iter()
                .any(|it| word.eq_ignore_ascii_case(it))
        };
        let has_variable = |word: &String| word.contains(if self == Server::Nginx { '$' } else { '%' });
        let is_directive = text.split_whitespace().any(is_keyword);
        let mut words = match arguments(text) {
            words if is_directive || text.starts_with('\'') => words?,
            // A bare format may also start with a quote, as in `"$request" $status`.
            Ok(words) if text.starts_with('"') && !words[1..].iter().any(has_variable) => words,
            _ => return Ok(unescape(text).into_owned()),
        };
        if words.iter().filter(|word| is_keyword(word)).count() > 1 {
            return Err(DirectiveError::Several);
        }
        if self == Server::Apache {
            // A pipe to rotatelogs, which comes first, has percent signs too.
            return Ok(words.into_iter().rfind(has_variable).unwrap_or_default());
        }
        words.drain(..words.len().min(if is_directive { 2 } else { 0 }));
        if words.first().is_some_and(|word| word.starts_with("escape=")) {
            template.has_json_escapes = words.remove(0) == "escape=json";
        }
        Ok(words.concat())
    }
}

/// Splits a directive into its arguments, without quotes and comments.
fn arguments(mut text: &str) -> Result<Vec<String>, DirectiveError> {
    let is_separator = |c: char| c.is_whitespace() || c == ';';
    let mut words = Vec::new();
    loop {
        text = text.trim_start_matches(is_separator);
        let (word, rest) = match text.chars().next() {
            None => return Ok(words),
            Some('#') => {
                text = text.split_once('\n').unwrap_or_default().1;
                continue;
            }
            Some(quote @ ('"' | '\'')) => {
                let mut is_escaped = false;
                let is_end = |c| {
                    let is_end = c == quote && !is_escaped;
                    is_escaped = c == '\\' && !is_escaped;
                    is_end
                };
                text[1..].split_once(is_end).ok_or(DirectiveError::Unclosed(quote))?
            }
            Some(_) => text.split_once(is_separator).unwrap_or((text, "")),
        };
        words.push(unescape(word).into_owned());
        text = rest;
    }
}

impl Template {
    fn push_literal(&mut self, text: &str) {
        self.variables
            .last_mut()
            .map_or(&mut self.prefix, |last| &mut last.suffix)
            .push_str(text);
    }

    /// Appends a variable under its usual name, or under the server's own if another variable has that.
    fn push_variable(&mut self, usual: &str, own: &str, syntax: Syntax) -> Result<(), DirectiveError> {
        let last = self.variables.last();
        if last.is_some_and(|last| last.suffix.is_empty())
            && !matches!(syntax, Syntax::Target | Syntax::Query | Syntax::Strftime(_))
        {
            return Err(DirectiveError::Adjacent(own.to_owned()));
        }
        let (was_quoted, before) = last.map_or((false, &self.prefix), |last| (last.is_quoted, &last.suffix));
        let is_taken = |other: &Variable| other.name == usual || other.syntax == Syntax::Request && usual == "path";
        let name = if !usual.is_empty() && self.variables.iter().any(is_taken) {
            own
        } else {
            usual
        };
        self.variables.push(Variable {
            name: name.to_owned(),
            syntax,
            suffix: String::new(),
            is_quoted: was_quoted != (before.matches('"').count() % 2 == 1),
        });
        Ok(())
    }
}

/// Returns the field name and the syntax of one of nginx's variables.
fn describe(variable: &str) -> (&str, Syntax) {
    match variable {
        "remote_addr" => ("client", Syntax::Word),
        "remote_user" => ("user", Syntax::Text),
        "time_local" | "time_iso8601" => ("", Syntax::Time),
        "msec" => (variable, Syntax::Time),
        "request" => ("", Syntax::Request),
        "request_method" => ("method", Syntax::Word),
        "request_uri" | "uri" | "document_uri" => ("path", Syntax::Target),
        "args" | "query_string" => ("query", Syntax::Word),
        "is_args" => ("query", Syntax::Query),
        "server_protocol" => ("protocol", Syntax::Word),
        "status" => (variable, Syntax::Status),
        "body_bytes_sent" | "bytes_sent" => ("bytes", Syntax::Number),
        "http_referer" => ("referer", Syntax::Text),
        "http_user_agent" => ("agent", Syntax::Text),
        "request_time" | "request_length" | "session_time" | "bytes_received" | "gzip_ratio" => {
            (variable, Syntax::Number)
        }
        "connection" | "connection_requests" | "pid" | "remote_port" | "server_port" => (variable, Syntax::Number),
        "host" | "server_name" | "server_addr" | "scheme" | "request_id" | "ssl_protocol" | "ssl_cipher" => {
            (variable, Syntax::Word)
        }
        "http_x_forwarded_for" | "proxy_add_x_forwarded_for" => (variable, Syntax::List),
        _ if variable.starts_with("upstream_") && !variable.starts_with("upstream_http_") => (variable, Syntax::List),
        _ => (variable, Syntax::Text),
    }
}

fn nginx(mut format: &str, template: &mut Template) -> Result<(), DirectiveError> {
    let mut previous = "";
    while let Some((literal, rest)) = format.split_once('$') {
        template.push_literal(literal);
        let name;
        (name, format) = match rest.strip_prefix('{') {
            Some(rest) => rest.split_once('}').ok_or(DirectiveError::Unclosed('}'))?,
            None => rest.split_at(
                rest.bytes()
                    .take_while(|c| c.is_ascii_alphanumeric() || *c == b'_')
                    .count(),
            ),
        };
        // `$is_args$args` is read as one value.
        if !matches!((previous, literal, name), ("is_args", "", "args" | "query_string")) {
            let name = name.to_ascii_lowercase();
            let (usual, syntax) = describe(&name);
            template.push_variable(usual, &name, syntax)?;
        }
        previous = name;
    }
    template.push_literal(format);
    Ok(())
}

fn apache(mut format: &str, template: &mut Template) -> Result<(), DirectiveError> {
    let is_modifier = |c: char| matches!(c, '<' | '>' | '!' | ',' | '0'..='9');
    let has_final_status = format.contains("%>s");
    while let Some((literal, directive)) = format.split_once('%') {
        template.push_literal(literal);
        let rest = directive.trim_start_matches(is_modifier);
        let (argument, rest) = match rest.strip_prefix('{') {
            Some(rest) => rest.split_once('}').ok_or(DirectiveError::Unclosed('}'))?,
            None => ("", rest),
        };
        let rest = rest.trim_start_matches(is_modifier);
        let letter;
        (letter, format) = rest
            .split_at_checked(if rest.starts_with('^') { 3 } else { 1 })
            .unwrap_or((rest, ""));
        match letter {
            "%" => template.push_literal("%"),
            "t" => apache_time(argument, template)?,
            "s" if has_final_status && !directive.starts_with('>') => {
                template.push_variable("original_status", "original_status", Syntax::Status)?;
            }
            _ => {
                let unsupported =
                    || DirectiveError::Unsupported(directive[..directive.len() - format.len()].to_owned());
                let (own, syntax) = apache_variable(letter, argument).ok_or_else(unsupported)?;
                let (usual, known) = describe(if letter == "h" { "remote_addr" } else { &own });
                template.push_variable(usual, &own, syntax.unwrap_or(known))?;
            }
        }
    }
    template.push_literal(format);
    Ok(())
}

fn apache_time(argument: &str, template: &mut Template) -> Result<(), DirectiveError> {
    let (before, syntax, after) = match argument.trim_start_matches("begin:").trim_start_matches("end:") {
        "" | "begin" | "end" => ("[", Syntax::Time, "]"),
        "sec" | "msec" | "usec" => ("", Syntax::Time, ""),
        "msec_frac" | "usec_frac" => ("", Syntax::Fraction, ""),
        format => ("", Syntax::Strftime(format.replace("%X", "%T")), ""),
    };
    template.push_literal(before);
    template.push_variable("", "%t", syntax)?;
    template.push_literal(after);
    Ok(())
}

/// Returns the name of one of Apache's directives, which is nginx's where that has one. Other names come with a syntax.
fn apache_variable(letter: &str, argument: &str) -> Option<(String, Option<Syntax>)> {
    let argument = argument.to_ascii_lowercase().replace('-', "_");
    let (word, number) = (Some(Syntax::Word), Some(Syntax::Number));
    let (name, syntax) = match (letter, argument.as_str()) {
        ("i" | "^ti", _) => return Some((format!("http_{argument}"), None)),
        ("o" | "^to", _) => return Some((format!("sent_http_{argument}"), None)),
        ("C", _) => return Some((format!("cookie_{argument}"), None)),
        ("e" | "n" | "x" | "c", name) => (name, None),
        ("a" | "h", "c") => ("peer_addr", word),
        ("a", _) => ("remote_addr", None),
        ("h", _) => ("remote_host", None),
        ("A", _) => ("server_addr", None),
        ("b" | "B", _) => ("body_bytes_sent", None),
        ("O", _) => ("bytes_sent", None),
        ("I", _) => ("request_length", None),
        ("S", _) => ("bytes_transferred", number),
        ("D", _) | ("T", "us") => ("duration_us", number),
        ("T", "ms") => ("duration_ms", number),
        ("T", "" | "s") => ("duration_seconds", number),
        ("^FB", _) => ("first_byte_us", number),
        ("f", _) => ("request_filename", None),
        ("H", _) => ("server_protocol", None),
        ("k", _) => ("keepalive_requests", number),
        ("l", _) => ("ident", word),
        ("L", _) => ("log_id", word),
        ("m", _) => ("request_method", None),
        ("p", "remote") => ("remote_port", None),
        ("p", _) => ("server_port", None),
        ("P", "" | "pid") => ("pid", None),
        ("P", _) => ("tid", word),
        ("q", _) => ("query", Some(Syntax::Query)),
        ("r", _) => ("request", None),
        ("R", _) => ("handler", word),
        ("s", _) => ("status", None),
        ("u", _) => ("remote_user", None),
        ("U", _) => ("uri", None),
        ("v", _) => ("vhost", word),
        ("V", _) => ("host", None),
        ("X", _) => ("connection_status", word),
        _ => return None,
    };
    Some((name.to_owned(), syntax))
}

//! Turns what the user typed into a question.

use qd_command::{Failure, guard, time::TimeArgs};
use qd_why::{Question, Target, TargetError};

/// The flags of an investigation.
#[derive(Debug, Clone, clap::Args)]
pub struct QuestionArgs {
    /// Send nothing: no DNS lookup, connection, request or statement
    #[arg(long)]
    pub passive: bool,
    /// Request the URL up to N times, from 1 to 25 (default: 1, or 5 for a front page or a path that many clients request)
    #[arg(long, value_name = "N", value_parser = parse_requests, conflicts_with = "passive")]
    requests: Option<u32>,
    #[command(flatten)]
    time: TimeArgs,
}

impl QuestionArgs {
    /// Returns the question, or a usage error. The target is parsed here, since clap would print its password.
    pub fn question(&self, target: Option<&str>) -> Result<Question, Failure> {
        let now = qd_kit::now().at;
        let range = self.time.range(now)?;
        if let Some(since) = range.since.filter(|since| *since > now) {
            return Err(Failure::usage(format!("invalid --since: {since} is in the future")));
        }
        let target = target.map(parse_target).transpose().map_err(Failure::usage)?;
        if self.requests.is_some() {
            guard::check_change("`--requests`")?;
            if !matches!(target, Some(Target::Url(_) | Target::Object(_))) {
                return Err(Failure::usage(
                    "--requests needs a URL or KIND/NAME: other targets get no request",
                ));
            }
        }
        Ok(Question {
            target,
            since: range.since,
            until: range.until,
            is_passive: self.passive || guard::is_read_only(),
            requests: self.requests,
            ..Question::default()
        })
    }
}

/// Parses the number of GETs. The most is five for each host that a fleet's path can have.
pub fn parse_requests(text: &str) -> Result<u32, &'static str> {
    let count = text.parse().ok().filter(|count| (1..=25).contains(count));
    count.ok_or("expected 1-25")
}

/// Parses a target. An error has no password, even if the text is too malformed for redaction to find it.
pub fn parse_target(text: &str) -> Result<Target, TargetError> {
    text.parse().map_err(|error| match error {
        TargetError::Invalid(_, reason) => TargetError::Invalid(printable_target(text), reason),
        other => other,
    })
}

/// Returns a target as one line, without anything that could be credentials or a query.
pub fn printable_target(text: &str) -> String {
    let (scheme, rest) = text.split_at(text.find("://").map_or(0, |at| at + 3));
    let (credentials, rest) = match rest.rsplit_once('@') {
        Some((before, _)) if before.contains('?') => ("...", ""),
        Some((before, rest)) if before.contains(':') || !scheme.is_empty() && !before.contains('/') => ("...@", rest),
        _ => ("", rest),
    };
    let (rest, query) = rest.split_once('?').map_or((rest, ""), |(rest, _)| (rest, "?..."));
    qd_os::text::escape_line(&format!("{scheme}{credentials}{rest:.200}{query}"))
}

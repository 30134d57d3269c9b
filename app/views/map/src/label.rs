//! The texts of a node.

use qd_kit::{Line, format};
use qd_ui::{Role, width};

use crate::Node;

pub(crate) fn line_width(line: &Line) -> u16 {
    to_u16(line.iter().map(|(text, _)| width(text)).sum())
}

pub(crate) fn to_u16(count: usize) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX)
}

/// Returns the mark and the name.
pub(crate) fn title(node: &Node) -> Line {
    let health = node.health;
    let mark = health.mark().map(|mark| (format!("{mark} "), health.role()));
    let role = if health.is_problem() { health.role() } else { Role::Text };
    mark.into_iter().chain([(node.name.clone(), role)]).collect()
}

/// Returns the name of a node that is drawn in full elsewhere.
pub(crate) fn repeat(node: &Node) -> Line {
    qd_kit::line(format!("({})", node.name), Role::TextDim)
}

/// Returns the known ones of rate, errors and latency.
pub(crate) fn metrics(node: &Node) -> Line {
    let rate = node.rate.map(|rate| {
        let bound = if node.is_rate_minimum { "\u{2265}" } else { "" };
        (format!("{bound}{}/s", format::rate(rate)), Role::Text)
    });
    let errors = node.error_share.map(|share| {
        let role = if share > 0.0 { Role::TextError } else { Role::TextDim };
        (format!("{} errors", percent(share)), role)
    });
    let latency = node.latency.map(|latency| (format::duration(latency), Role::TextInfo));
    join([rate, errors, latency].into_iter().flatten().map(|span| vec![span]))
}

pub(crate) fn state(node: &Node) -> Line {
    let health = node.health;
    let role = if health.is_problem() {
        health.role()
    } else {
        Role::TextDim
    };
    Line::from_iter((!node.state.is_empty()).then(|| (node.state.clone(), role)))
}

/// Returns the parts that are not empty, with gaps between them.
pub(crate) fn join(parts: impl IntoIterator<Item = Line>) -> Line {
    let parts = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty()));
    parts.join(&("  ".to_owned(), Role::Text))
}

/// Formats a share. Only none is `0%`, and only all is `100%`.
#[must_use]
pub fn percent(share: f64) -> String {
    match share * 100.0 {
        percent if percent > 0.0 && percent < 1.0 => "<1%".to_owned(),
        percent if percent > 99.0 && percent < 100.0 => "99%".to_owned(),
        percent => format!("{percent:.0}%"),
    }
}

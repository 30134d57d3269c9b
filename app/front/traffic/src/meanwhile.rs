//! The lines that show what a service did during a slow request.

use std::time::Duration;

use qd_flows::endpoint_name;
use qd_kit::{
    Line,
    format::{duration, plural},
    line,
};
use qd_os::text::escape_line;
use qd_traffic::{CallGap, CallGroup, Meanwhile};
use qd_ui::Role;

/// The calls above a response. More would push its status off a small screen.
const MAX_BRIEF_CALLS: usize = 3;
const MAX_BRIEF_SHAPE_CHARS: usize = 80;

fn call_line(group: &CallGroup, request_time: Duration) -> Line {
    let server = group.server_name.clone().or(group.server.as_deref().map(endpoint_name));
    let is_dominant = group.total_time >= request_time / 2;
    let mut spans = vec![
        (format!("{:>7} ", format!("+{}", duration(group.offset))), Role::TextDim),
        (
            format!("{:>6} ", duration(group.total_time)),
            if is_dominant { Role::TextWarn } else { Role::Text },
        ),
    ];
    spans.extend(server.map(|name| (format!(" {}", escape_line(&name)), Role::TextInfo)));
    spans.extend((group.count > 1).then(|| (format!(" ×{}", group.count), Role::TextWarn)));
    spans.push((format!("  {}", escape_line(&group.shape)), Role::Text));
    let (error_label, unanswered) = match group.count {
        1 => ("", "still unanswered"),
        _ => ("last error ", "not all answered"),
    };
    let error = group
        .error
        .as_ref()
        .map(|error| format!("{error_label}{}", escape_line(error)));
    let problems = error
        .into_iter()
        .chain(group.is_unanswered.then(|| unanswered.to_owned()));
    spans.extend(problems.map(|text| (format!("  {text}"), Role::TextError)));
    spans
}

/// Returns the reasons to doubt the list.
fn caveats(meanwhile: &Meanwhile) -> Vec<Line> {
    let gap = meanwhile.gap.map(|gap| match gap {
        CallGap::Skipped => "its calls are unknown: too many requests were slow to examine each",
        CallGap::Forgotten => "calls are missing: the service made more than qd remembers",
        _ => "calls may be missing: the probe paused or lost events",
    });
    let mut lines = Vec::from_iter(gap.map(|text| line(text, Role::TextWarn)));
    if meanwhile.concurrent > 0 {
        let others = plural(meanwhile.concurrent, "other request");
        let doubt = if meanwhile.calls.is_empty() {
            ""
        } else {
            ": the calls may be for any"
        };
        lines.push(line(
            format!("its process served {others} meanwhile{doubt}"),
            Role::TextWarn,
        ));
    }
    if meanwhile.concurrent_elsewhere > 0 {
        let others = plural(meanwhile.concurrent_elsewhere, "request");
        lines.push(line(
            format!("other processes served {others} meanwhile: their calls are left out"),
            Role::TextDim,
        ));
    }
    if meanwhile.has_other_processes {
        lines.push(line(
            "some calls are from processes that served no request",
            Role::TextDim,
        ));
    }
    lines
}

/// Returns a heading, the calls in the order of their starts, and the caveats.
pub(crate) fn lines(meanwhile: &Meanwhile, request_time: Duration) -> Vec<Line> {
    let heading = format!("calls during its {}", duration(request_time));
    let mut lines = vec![vec![
        (heading, Role::TextInfo),
        (" · inferred from timing, not traced".to_owned(), Role::TextDim),
    ]];
    lines.extend(meanwhile.calls.iter().map(|group| call_line(group, request_time)));
    if meanwhile.omitted > 0 {
        lines.push(line(
            format!("and {}", plural(meanwhile.omitted, "other call")),
            Role::TextDim,
        ));
    }
    if meanwhile.calls.is_empty() && meanwhile.gap.is_none() {
        lines.push(line("none seen; qd does not see files, UDP or io_uring", Role::TextDim));
    }
    lines.extend(caveats(meanwhile));
    lines
}

/// Returns the short form of [`lines`], which stands above a response.
pub(crate) fn brief_lines(meanwhile: &Meanwhile, request_time: Duration) -> Vec<Line> {
    let mut brief = meanwhile.clone();
    brief.truncate(MAX_BRIEF_CALLS);
    for group in &mut brief.calls {
        if let Some((end, _)) = group.shape.char_indices().nth(MAX_BRIEF_SHAPE_CHARS) {
            group.shape.replace_range(end.., "…");
        }
    }
    let mut lines = lines(&brief, request_time);
    if brief != *meanwhile {
        lines[0].push((" · more in timing".to_owned(), Role::TextDim));
    }
    lines.push(Line::new());
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(meanwhile: &Meanwhile) -> Vec<String> {
        let lines = brief_lines(meanwhile, Duration::from_millis(400)).into_iter();
        lines
            .map(|spans| spans.into_iter().map(|(text, _)| text).collect())
            .collect()
    }

    #[test]
    fn the_longest_calls_are_shown_with_the_reasons_to_doubt_them() {
        let mut meanwhile = Meanwhile::default();
        for (shape, millis) in [("GET", 20), ("SET", 30), ("DEL", 40), (&*"é".repeat(99), 300)] {
            let mut group = CallGroup::default();
            (group.shape, group.count) = (shape.to_owned(), 2);
            (group.offset, group.total_time) = (Duration::from_millis(millis), Duration::from_millis(millis));
            meanwhile.calls.push(group);
        }
        meanwhile.concurrent = 1;
        let expected = [
            "calls during its 400ms · inferred from timing, not traced · more in timing",
            "  +30ms   30ms  ×2  SET",
            "  +40ms   40ms  ×2  DEL",
            &format!(" +300ms  300ms  ×2  {}…", "é".repeat(MAX_BRIEF_SHAPE_CHARS)),
            "and 2 other calls",
            "its process served 1 other request meanwhile: the calls may be for any",
            "",
        ];
        assert_eq!(texts(&meanwhile), expected);
    }

    #[test]
    fn unseen_calls_are_not_reported_as_none() {
        let meanwhile = Meanwhile {
            gap: Some(CallGap::Sampled),
            ..Meanwhile::default()
        };
        assert_eq!(
            texts(&meanwhile)[1..],
            ["calls may be missing: the probe paused or lost events", ""]
        );
    }
}

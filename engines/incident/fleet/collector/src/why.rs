//! Runs an investigation. It ends with the collector, when qd closes the session.

use std::io;

use qd_why::{Answer, Question};

use crate::{
    logs::Sink,
    protocol::{MAX_FINDINGS, MAX_MESSAGE_BYTES, Message, RequestLimit, WhyQuery},
};

const MAX_TIMELINE_EVENTS: usize = 500;
/// The bytes of a message around its answer, with a wide margin.
const ENVELOPE_BYTES: usize = 1024;

pub(crate) fn run(query: &WhyQuery, output: &mut dyn Sink) -> io::Result<()> {
    let mut reply = |message| output.send(message).and_then(|()| output.flush());
    let answer = query.target.as_deref().map(str::parse).transpose().and_then(|target| {
        let question = Question {
            target,
            since: query.since,
            until: query.until,
            is_passive: query.is_passive,
            requests: match query.requests {
                Some(RequestLimit::Count(count)) => Some(count),
                Some(RequestLimit::Harmless) | None => None,
            },
            ..Question::default()
        };
        qd_why::investigate(&question, &mut |check| reply(Message::Step(check.clone())).is_ok())
    });
    reply(match answer {
        Ok(answer) => Message::Answer(Box::new(shortened(answer))),
        Err(error) => Message::InvalidTarget {
            text: error.to_string(),
        },
    })
}

/// Applies the limits, and leaves out the culprits' processes, whose arguments are not redacted. The facts are.
fn shortened(mut answer: Answer) -> Answer {
    if answer.findings.len() > MAX_FINDINGS || answer.timeline.len() > MAX_TIMELINE_EVENTS {
        answer.facts.clear();
        answer.findings.truncate(MAX_FINDINGS);
        answer.timeline.truncate(MAX_TIMELINE_EVENTS);
        answer
            .gaps
            .push("The findings or the timeline are too long to send: run `qd why` there".to_owned());
    }
    for culprit in answer.findings.iter_mut().filter_map(|it| it.culprit.as_mut()) {
        (culprit.name, culprit.process) = (culprit.display_name().to_owned(), None);
    }
    // A part of the facts could have another diagnosis. Without any, qd reads the findings.
    if !serde_json::to_vec(&answer).is_ok_and(|json| json.len() + ENVELOPE_BYTES <= MAX_MESSAGE_BYTES) {
        answer.facts.clear();
    }
    answer
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use qd_core::Timestamp;
    use qd_diagnosis::{Detail, Entity, Fact, Window};

    use super::*;

    #[test]
    fn facts_are_sent_whole_or_not_at_all() {
        for (bytes, windows) in [(1000, 2), (MAX_MESSAGE_BYTES / 2, 0)] {
            let fact = Fact::new(Entity::default(), Timestamp(0), Detail::Note("x".repeat(bytes).into()));
            let window = Window {
                facts: vec![Arc::new(fact)],
                ..Window::default()
            };
            let answer = shortened(Answer {
                facts: vec![window; 2],
                ..Answer::default()
            });
            assert_eq!(answer.facts.len(), windows);
        }
    }
}

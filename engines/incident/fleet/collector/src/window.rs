//! The limits on the facts that a collector sends.

use std::sync::Arc;

use qd_core::{Severity, Timestamp};
use qd_diagnosis::{Coverage, Detail, Endpoint, Entity, Fact, LISTENERS_AREA, text};
use serde_json::Value;

use crate::protocol::{MAX_MESSAGE_BYTES, MAX_TEXT_BYTES, clip};

const MAX_FACTS: usize = 2000;
const MAX_CONDITIONS: usize = 128;
const MAX_FACT_BYTES: usize = 48 << 10;
const MAX_BYTES: usize = MAX_MESSAGE_BYTES / 2;

fn is_tcp_listener(fact: &Fact) -> bool {
    matches!(&fact.detail, Detail::Listens(it) if matches!(it.endpoint, Endpoint::Tcp(..)))
}

/// Returns a fact's place in the order in which facts are kept.
fn priority(fact: &Fact) -> u8 {
    match &fact.detail {
        Detail::Coverage(_) | Detail::Address(_) | Detail::Serves(_) => 0,
        Detail::Condition(it) if it.severity >= Severity::Error => 1,
        Detail::Condition(it) if it.severity >= Severity::Warn => 2,
        Detail::Condition(_) => 3,
        _ if is_tcp_listener(fact) => 4,
        _ => 5,
    }
}

/// Returns whether any string was too long.
fn clip_strings(value: &mut Value) -> bool {
    match value {
        Value::String(text) => clip(text, MAX_TEXT_BYTES),
        Value::Array(all) => all.iter_mut().fold(false, |is_cut, it| is_cut | clip_strings(it)),
        Value::Object(all) => all.values_mut().fold(false, |is_cut, it| is_cut | clip_strings(it)),
        _ => false,
    }
}

/// Shortens a fact's strings, and returns its size.
fn shorten(fact: &mut Arc<Fact>) -> Option<usize> {
    let mut value = serde_json::to_value(&**fact).ok()?;
    let (is_cut, size) = (clip_strings(&mut value), value.to_string().len());
    if is_cut {
        *fact = Arc::new(serde_json::from_value(value).ok()?);
    }
    Some(size)
}

/// Drops the least important facts beyond the limits, and states that as a gap in the coverage. Both sides call it.
pub fn limit_facts(facts: &mut Vec<Arc<Fact>>) {
    let mut order = Vec::from_iter(0..facts.len());
    order.sort_by_key(|index| priority(&facts[*index]));
    let (mut is_kept, mut bytes, mut conditions) = (vec![false; facts.len()], 0, 0);
    for index in order.into_iter().take(MAX_FACTS) {
        let is_condition = matches!(facts[index].detail, Detail::Condition(_));
        conditions += usize::from(is_condition);
        if (!is_condition || conditions <= MAX_CONDITIONS)
            && let Some(size) = shorten(&mut facts[index]).filter(|size| *size <= MAX_FACT_BYTES.min(MAX_BYTES - bytes))
        {
            (is_kept[index], bytes) = (true, bytes + size);
        }
    }
    let mut is_kept = is_kept.into_iter();
    let dropped = Vec::from_iter(facts.extract_if(.., |_| is_kept.next() != Some(true)));
    if !dropped.is_empty() {
        let has_listeners = dropped.iter().any(|fact| is_tcp_listener(fact));
        let gap = Coverage {
            area: if has_listeners { LISTENERS_AREA } else { "facts" }.to_owned(),
            reason: Some(text!("{} facts exceed the limit for one host", dropped.len())),
            remedy: Some(text!("run `qd host findings` there")),
            ..Coverage::default()
        };
        facts.push(Arc::new(Fact::new(
            Entity::default(),
            Timestamp(0),
            Detail::Coverage(gap),
        )));
        facts.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use qd_diagnosis::{Condition, Listener, Visibility, Window};

    use super::*;

    #[test]
    fn a_cut_keeps_the_errors_and_is_a_gap() {
        let fact = |detail| Arc::new(Fact::new(Entity::default(), Timestamp(0), detail));
        let endpoint = Endpoint::Tcp(([0; 4], 80).into(), None);
        let mut facts = vec![
            fact(Detail::Listens(Listener {
                endpoint,
                ..Listener::default()
            }));
            9000
        ];
        let error = Condition {
            severity: Severity::Error,
            summary: "é".repeat(1 << 20).into(),
            ..Condition::default()
        };
        facts.push(fact(Detail::Condition(error.into())));
        limit_facts(&mut facts);
        assert!(serde_json::to_vec(&facts).unwrap().len() < MAX_MESSAGE_BYTES);
        assert!(matches!(facts[MAX_FACTS - 1].detail, Detail::Condition(_)));
        let window = Window {
            facts,
            ..Window::default()
        };
        let gaps = Vec::from_iter(window.coverage().map(|it| (&*it.area, it.visibility)));
        assert_eq!(gaps, [(LISTENERS_AREA, Visibility::Hidden)]);
    }
}

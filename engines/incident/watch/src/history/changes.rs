//! Stores changes in a frame's list of findings.
//!
//! A change is an ended finding of severity `info` under the rule `change:KIND`. Every full frame thus has all recent
//! changes, however short a bundle is, and a build that predates changes lists them as past findings.
//! An item without a kind marks the frames of builds that diagnose outages.

use std::sync::Arc;

use qd_core::{Severity, Timestamp};
use qd_host_model::{Change, ChangeKind, Finding};

const RULE_PREFIX: &str = "change:";

/// The current changes, and the form in which they are stored.
#[derive(Default)]
pub(super) struct StoredChanges {
    pub(super) changes: Arc<[Change]>,
    pub(super) items: Vec<Arc<Finding>>,
}

impl StoredChanges {
    pub(super) fn new(changes: &Arc<[Change]>) -> Self {
        let item = |change: &Change| Finding {
            rule: format!("{RULE_PREFIX}{}", change.kind.as_str()),
            subject: change.subject.clone(),
            severity: Severity::Info,
            summary: change.summary.clone(),
            since: change.time,
            ended: Some(change.time),
            ..Finding::default()
        };
        let marker = Finding {
            rule: RULE_PREFIX.to_owned(),
            summary: "Changes and outages are recorded".to_owned(),
            ended: Some(Timestamp(0)),
            ..Finding::default()
        };
        Self {
            changes: Arc::clone(changes),
            items: changes.iter().map(item).chain([marker]).map(Arc::new).collect(),
        }
    }
}

/// Returns whether a decoded list was written by a build that diagnoses outages.
pub(super) fn has_marker(findings: &[Arc<Finding>]) -> bool {
    findings.iter().any(|item| item.rule == RULE_PREFIX)
}

/// Removes the changes from a decoded list, and returns those of known kinds.
pub(super) fn extract(findings: &mut Vec<Arc<Finding>>) -> Arc<[Change]> {
    let change = |item: Arc<Finding>| {
        let name = item.rule.strip_prefix(RULE_PREFIX)?;
        let kind = ChangeKind::ALL.iter().find(|kind| kind.as_str() == name)?;
        Some(Change::new(item.since, *kind, &item.subject, &item.summary))
    };
    findings
        .extract_if(.., |item| item.rule.starts_with(RULE_PREFIX))
        .filter_map(change)
        .collect()
}

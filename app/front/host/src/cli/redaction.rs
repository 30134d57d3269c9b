//! Redacts the arguments of processes under `qd --redact`, before a table filters, sorts or cuts them.

use std::sync::Arc;

use qd_host_model::{HostState, Process};
use qd_redact::Redactor;

fn redact_process(process: &mut Arc<Process>, redactor: &Redactor) {
    let command = process.info.command.as_ref().map(|words| redactor.arguments(words));
    if command != process.info.command {
        Arc::make_mut(&mut Arc::make_mut(process).info).command = command;
    }
}

/// Returns the state unchanged without the guard.
pub(super) fn redact_state(mut state: HostState) -> HostState {
    let Some(redactor) = qd_command::redact::redactor() else {
        return state;
    };
    let sample = Arc::make_mut(&mut state.sample);
    let exited = sample.exits.iter_mut().filter_map(|exit| exit.process.as_mut());
    let findings = state.findings.iter_mut().map(Arc::make_mut);
    let culprits = findings.filter_map(|finding| finding.culprit.as_mut()?.process.as_mut());
    for process in sample.processes.iter_mut().chain(exited).chain(culprits) {
        redact_process(process, &redactor);
    }
    state
}

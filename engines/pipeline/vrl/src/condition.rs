//! Conditions: read-only boolean VRL programs, and tests for an event's kind.

use std::sync::Arc;

use qd_pipeline_config::{Node, NodeValue};
use qd_pipeline_model::{
    Batch, BuildError, EventKind, Globals, LogBatch, LogEvent, Metadata, Metric, Telemetry, Value,
};

use crate::{
    Program, RunError, TagMode,
    fast::Test,
    target::{MetricTarget, ReadTarget},
};

/// A predicate on events.
#[derive(Debug, Clone)]
pub struct Condition(Arc<Kind>);

#[derive(Debug)]
enum Kind {
    IsLog,
    IsMetric,
    IsTrace,
    Vrl(Box<Vrl>),
}

#[derive(Debug)]
struct Vrl {
    program: Program,
    native: Option<Test>,
}

/// Compiles a condition. A string is VRL; a table has a `type`: `vrl` (with `source`), `is_log`, `is_metric` or
/// `is_trace`.
///
/// # Errors
/// Unknown types and keys, the unsupported `datadog_search`, VRL's diagnostics, and non-boolean programs.
pub fn compile_condition(node: &Node, _globals: &Globals) -> Result<Condition, BuildError> {
    match &node.value {
        NodeValue::String(source) => Condition::vrl(source),
        NodeValue::Table(entries) => {
            let kind = node
                .get("type")
                .and_then(Node::as_str)
                .ok_or_else(|| BuildError::at("type", "a condition table needs a `type`, such as `vrl`"))?;
            let only = |keys: &[&str]| match entries
                .iter()
                .find(|(k, _)| k.name != "type" && !keys.contains(&k.name.as_str()))
            {
                Some((k, _)) => Err(BuildError::at(
                    &k.name,
                    format!("unknown key `{}` in condition", k.name),
                )),
                None => Ok(()),
            };
            match kind {
                "vrl" => {
                    only(&["source", "runtime"])?;
                    if node.get("runtime").is_some_and(|n| n.as_str() != Some("ast")) {
                        return Err(BuildError::at("runtime", "the only runtime is `ast`"));
                    }
                    let source = node
                        .get("source")
                        .and_then(Node::as_str)
                        .ok_or_else(|| BuildError::at("source", "a `vrl` condition needs a `source`"))?;
                    Condition::vrl(source).map_err(|e| BuildError::at("source", e.message))
                }
                "is_log" => only(&[]).map(|()| Condition(Arc::new(Kind::IsLog))),
                "is_metric" => only(&[]).map(|()| Condition(Arc::new(Kind::IsMetric))),
                "is_trace" => only(&[]).map(|()| Condition(Arc::new(Kind::IsTrace))),
                "datadog_search" => Err(BuildError::at(
                    "type",
                    "conditions of type `datadog_search` are not supported; write the condition in VRL",
                )),
                other => Err(BuildError::at(
                    "type",
                    format!("unknown condition type `{other}`, expected `vrl`, `is_log`, `is_metric` or `is_trace`"),
                )),
            }
        }
        _ => Err(BuildError::new(format!("expected a condition, found {}", node.kind()))),
    }
}

impl Condition {
    /// A condition in VRL.
    ///
    /// # Errors
    /// VRL's diagnostics, and programs that don't return a boolean.
    pub fn vrl(source: &str) -> Result<Condition, BuildError> {
        let program = Program::compile_condition(source).map_err(|e| BuildError::new(e.0))?;
        let native = qd_pipeline_limits::with_compiler_stack(|| Test::recognise(source));
        Ok(Condition(Arc::new(Kind::Vrl(Box::new(Vrl { program, native })))))
    }

    /// Returns whether a log event matches. A failing program does not match.
    pub fn check(&self, event: &LogEvent) -> bool {
        self.try_check(event, EventKind::Log).unwrap_or(false)
    }

    /// Returns whether a log event or trace matches. Fails with the program's run-time error.
    pub fn try_check(&self, event: &LogEvent, kind: EventKind) -> Result<bool, RunError> {
        self.try_value(&event.value, &event.metadata, kind)
    }

    fn try_value(&self, value: &Value, metadata: &Metadata, kind: EventKind) -> Result<bool, RunError> {
        match &*self.0 {
            Kind::IsLog => Ok(kind == EventKind::Log),
            Kind::IsTrace => Ok(kind == EventKind::Trace),
            Kind::IsMetric => Ok(kind == EventKind::Metric),
            Kind::Vrl(vrl) => vrl
                .program
                .read(&mut ReadTarget { value, metadata })
                .map(|v| v == Value::Boolean(true)),
        }
    }

    /// Returns whether a metric matches. Fails with the program's run-time error.
    pub fn try_check_metric(&self, metric: &Metric) -> Result<bool, RunError> {
        match &*self.0 {
            Kind::IsLog | Kind::IsTrace => Ok(false),
            Kind::IsMetric => Ok(true),
            Kind::Vrl(vrl) => {
                // Conditions cannot write. The copy only satisfies the target's mutable borrow.
                let mut copy = metric.clone();
                vrl.program
                    .resolve(
                        &mut Default::default(),
                        &mut MetricTarget::new(&mut copy, TagMode::Single),
                    )
                    .map(|v| v == Value::Boolean(true))
            }
        }
    }

    /// Returns whether event `i` matches, without building values where the fast path applies. A failure is counted as
    /// a processing error and does not match.
    pub fn check_row(&self, batch: &LogBatch, i: usize, telemetry: &Telemetry) -> bool {
        if let Kind::Vrl(vrl) = &*self.0
            && let Some(test) = &vrl.native
            && let Some(answer) = test.check(batch, i)
        {
            return answer;
        }
        let result = match &batch.rows {
            qd_pipeline_model::Rows::Events(events) => match events.get(i) {
                Some(e) => self.try_check(e, batch.kind),
                None => Ok(false),
            },
            _ => self.try_value(&batch.value(i), &Metadata::default(), batch.kind),
        };
        counted(result, telemetry)
    }

    /// Returns whether a metric matches. A failure is counted as a processing error and does not match.
    pub fn check_metric(&self, metric: &Metric, telemetry: &Telemetry) -> bool {
        counted(self.try_check_metric(metric), telemetry)
    }

    /// Returns whether each event of a batch matches, in order.
    pub fn check_batch(&self, batch: &Batch, telemetry: &Telemetry) -> Vec<bool> {
        match batch {
            Batch::Logs(b) => (0..b.len()).map(|i| self.check_row(b, i, telemetry)).collect(),
            Batch::Metrics(b) => b.metrics.iter().map(|m| self.check_metric(m, telemetry)).collect(),
        }
    }
}

fn counted(result: Result<bool, RunError>, telemetry: &Telemetry) -> bool {
    result.unwrap_or_else(|_why| {
        telemetry.error("script_failed", "processing");
        false
    })
}

//! Unit tests of a configuration (`tests:`), which feed events to transforms and check their output.
//!
//! Only transforms are built, afresh for each test, and no timers run. Inputs are inserted in file order, and then the
//! transforms are flushed in topological order.

use std::{
    collections::{HashMap, HashSet},
    panic::AssertUnwindSafe,
    sync::Arc,
    sync::atomic::AtomicBool,
};

use chrono::Utc;
use qd_pipeline_config::{
    ComponentSpec, Config, ConfigError, Node, NodeValue, Role, TestInput, TestInputKind, TestSpec,
};
use qd_pipeline_model::{
    Batch, Catalog, Context, EventKind, InternalLog, LogBatch, LogEvent, Metric, MetricBatch, Telemetry, Transform,
    TransformOut, Value,
};
use qd_pipeline_vrl::{Condition, Program, compile_condition, program};
use vrl::compiler::prelude::NotNan;

use crate::{
    OutputId, Plan, metric_json,
    plan::{TransformPlan, globals_of, parse_transform},
};

/// The limit on events shown for a condition that none of them meets.
const MAX_SHOWN_EVENTS: usize = 20;

/// The result of one test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TestResult {
    /// Its name.
    pub name: String,
    /// One message per failure; empty if the test passed.
    pub errors: Vec<String>,
    /// The events of outputs without conditions, for display.
    pub inspections: Vec<String>,
}

impl TestResult {
    /// Returns whether the test passed.
    pub fn passed(&self) -> bool {
        self.errors.is_empty()
    }
}

/// Runs all tests of a configuration.
///
/// # Errors
/// Configuration errors: invalid transforms, invalid connections, or unknown outputs.
pub fn run_tests(config: &Config, catalog: &Catalog) -> Result<Vec<TestResult>, Vec<ConfigError>> {
    let mut errors = Vec::new();
    let globals = globals_of(config, &mut errors);
    let mut plan = Plan::empty(globals);
    plan.tables = crate::tables::read(config, &mut errors);
    for spec in config.transforms.values() {
        if let Some(t) = parse_transform(catalog, spec, &mut errors) {
            plan.transforms.insert(t.common.id.clone(), t);
        }
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    let ports = |spec: &ComponentSpec| -> Result<Vec<Option<String>>, ConfigError> {
        Ok(match (spec.role, plan.transforms.get(spec.id.as_str())) {
            (Role::Transform, Some(t)) => t.config.outputs().into_iter().map(|o| o.name).collect(),
            // Sources produce nothing in a test, so a default output is enough to connect to.
            _ => vec![None],
        })
    };
    let graph = qd_pipeline_config::resolve_for_tests(config, &ports)?;
    let mut inputs: HashMap<Arc<str>, Vec<OutputId>> = HashMap::new();
    for id in plan.transforms.keys() {
        inputs.insert(id.clone(), graph.inputs_of(id).map(OutputId::from).collect());
    }
    let order: Vec<Arc<str>> = graph
        .order()
        .iter()
        .filter_map(|id| plan.transforms.get_key_value(id.as_str()).map(|(k, _)| k.clone()))
        .collect();
    let tables = plan
        .load_tables()
        .map_err(|e| vec![ConfigError::new(e.to_string()).within("enrichment_tables")])?;
    let results = || config.tests.iter().map(|t| run(t, &plan, &order, &inputs)).collect();
    Ok(tables.within(results))
}

type TestTransform = (Box<dyn Transform>, Vec<OutputId>);

struct TestHarness {
    transforms: HashMap<Arc<str>, TestTransform>,
    readers: HashMap<OutputId, Vec<Arc<str>>>,
    seen: HashMap<OutputId, Vec<Batch>>,
}

impl TestHarness {
    /// Builds only the transforms that the test's inputs can reach.
    fn new(test: &TestSpec, plan: &Plan, inputs: &HashMap<Arc<str>, Vec<OutputId>>) -> Result<TestHarness, String> {
        let mut reached: HashSet<Arc<str>> = test.all_inputs().map(|i| Arc::from(i.insert_at.as_str())).collect();
        loop {
            let more: Vec<Arc<str>> = inputs
                .iter()
                .filter(|(id, from)| !reached.contains(*id) && from.iter().any(|o| reached.contains(&o.component)))
                .map(|(id, _)| id.clone())
                .collect();
            if more.is_empty() {
                break;
            }
            reached.extend(more);
        }
        let mut harness = TestHarness {
            transforms: HashMap::new(),
            readers: HashMap::new(),
            seen: HashMap::new(),
        };
        let log = InternalLog::new();
        let telemetry = Telemetry::new();
        for (id, t) in &plan.transforms {
            if !reached.contains(id) {
                continue;
            }
            let cx = Context {
                id: id.clone(),
                globals: plan.globals.clone(),
                telemetry: telemetry.component(id, "transform", &t.common.kind),
                log: log.component(id),
                aborted: Arc::new(AtomicBool::new(false)),
            };
            let made = t
                .config
                .build(cx)
                .map_err(|e| format!("Transform '{id}' could not be built: {}", e.message))?;
            harness.transforms.insert(id.clone(), (made, ports_of(id, t)));
        }
        for (id, from) in inputs {
            for output in from {
                harness.readers.entry(output.clone()).or_default().push(id.clone());
            }
        }
        Ok(harness)
    }

    fn drive(&mut self, id: &Arc<str>, work: impl FnOnce(&mut dyn Transform, &mut TransformOut)) -> Result<(), String> {
        let mut out = TransformOut::default();
        let Some((transform, _)) = self.transforms.get_mut(id) else {
            return Ok(());
        };
        std::panic::catch_unwind(AssertUnwindSafe(|| work(&mut **transform, &mut out)))
            .map_err(|p| format!("Transform '{id}' crashed: {}", crate::graph::panic_text(&*p)))?;
        for (port, batch) in out.0 {
            let output = self.transforms.get(id).and_then(|(_, ports)| ports.get(port).cloned());
            let Some(output) = output else { continue };
            let readers = self.readers.get(&output).cloned().unwrap_or_default();
            for reader in readers {
                self.feed(&reader, batch.clone())?;
            }
            self.seen.entry(output).or_default().push(batch);
        }
        Ok(())
    }

    fn feed(&mut self, id: &Arc<str>, batch: Batch) -> Result<(), String> {
        self.drive(id, |t, out| t.transform(batch, out))
    }

    fn events(&self, outputs: &[OutputId]) -> Vec<Event> {
        let batches = outputs.iter().filter_map(|o| self.seen.get(o)).flatten();
        let mut all = Vec::new();
        for batch in batches {
            match batch.clone() {
                Batch::Logs(logs) => {
                    let kind = logs.kind;
                    all.extend(logs.into_events().0.into_iter().map(|e| Event::Log(Box::new(e), kind)));
                }
                Batch::Metrics(m) => all.extend(m.metrics.into_iter().map(|m| Event::Metric(Box::new(m)))),
            }
        }
        all
    }
}

fn ports_of(id: &Arc<str>, t: &TransformPlan) -> Vec<OutputId> {
    let output = |port: qd_pipeline_model::OutputPort| OutputId {
        component: id.clone(),
        port: port.name.map(Arc::from),
    };
    t.config.outputs().into_iter().map(output).collect()
}

enum Event {
    Log(Box<LogEvent>, EventKind),
    Metric(Box<Metric>),
}

impl Event {
    fn text(&self) -> String {
        match self {
            Event::Log(e, _) => e.value.to_string(),
            Event::Metric(m) => metric_json::value(m).to_string(),
        }
    }

    fn meets(&self, condition: &Condition) -> Result<bool, String> {
        match self {
            Event::Log(e, kind) => condition.try_check(e, *kind),
            Event::Metric(m) => condition.try_check_metric(m),
        }
        .map_err(|e| e.to_string())
    }
}

fn run(test: &TestSpec, plan: &Plan, order: &[Arc<str>], inputs: &HashMap<Arc<str>, Vec<OutputId>>) -> TestResult {
    let mut result = TestResult {
        name: test.name.clone(),
        errors: Vec::new(),
        inspections: Vec::new(),
    };
    if let Err(e) = check(test, plan, order, inputs, &mut result) {
        result.errors.push(e);
    }
    result
}

fn check(
    test: &TestSpec,
    plan: &Plan,
    order: &[Arc<str>],
    inputs: &HashMap<Arc<str>, Vec<OutputId>>,
    result: &mut TestResult,
) -> Result<(), String> {
    let mut harness = TestHarness::new(test, plan, inputs)?;
    let known: HashSet<OutputId> = plan.transforms.iter().flat_map(|(id, t)| ports_of(id, t)).collect();
    for input in test.all_inputs() {
        let Some((id, _)) = plan.transforms.get_key_value(input.insert_at.as_str()) else {
            return Err(format!(
                "Invalid `insert_at`: transform '{}' not found",
                input.insert_at
            ));
        };
        harness.feed(&id.clone(), event_of(input, plan)?)?;
    }
    for id in order {
        harness.drive(id, |t, out| t.finish(out))?;
    }
    let output = |name: &str| -> Result<OutputId, String> {
        known
            .iter()
            .find(|o| o.to_string() == name)
            .cloned()
            .ok_or_else(|| format!("Transform output '{name}' not found"))
    };
    for expected in &test.outputs {
        let names = &expected.extract_from.0;
        let from: Vec<OutputId> = names.iter().map(|n| output(n)).collect::<Result<_, _>>()?;
        let events = harness.events(&from);
        let names = names.iter().map(|n| format!("{n:?}")).collect::<Vec<_>>().join(", ");
        if let Some(n) = expected.expected_event_count
            && n != events.len()
        {
            result.errors.push(format!(
                "checks for transforms [{names}] failed: expected {n} events, got {}",
                events.len()
            ));
        }
        let Some(conditions) = &expected.conditions else {
            if expected.expected_event_count.is_none() {
                let list: Vec<String> = events.iter().map(Event::text).collect();
                result
                    .inspections
                    .push(format!("events from [{names}]:\n  {}", list.join("\n  ")));
            }
            continue;
        };
        if events.is_empty() {
            if expected.expected_event_count != Some(0) {
                result.errors.push(format!(
                    "checks for transforms [{names}] failed: no events received; the transform dropped them or no input reaches it"
                ));
            }
            continue;
        }
        check_conditions(conditions, &events, &names, plan, result);
    }
    for name in &test.no_outputs_from {
        let events = harness.events(&[output(name)?]);
        if let Some(first) = events.first() {
            result.errors.push(format!(
                "expected no outputs from transform {name:?}, got {}; the first: {}",
                events.len(),
                first.text()
            ));
        }
    }
    Ok(())
}

/// A check passes if each of its conditions is met by at least one event.
fn check_conditions(conditions: &[Node], events: &[Event], names: &str, plan: &Plan, result: &mut TestResult) {
    let mut compiled = Vec::new();
    for (i, node) in conditions.iter().enumerate() {
        match compile_condition(node, &plan.globals) {
            Ok(c) => compiled.push(c),
            Err(e) => result.errors.push(format!(
                "checks for transforms [{names}]: condition[{i}] is invalid: {}",
                e.message
            )),
        }
    }
    if compiled.len() < conditions.len() {
        return;
    }
    for (i, condition) in compiled.iter().enumerate() {
        let mut failures: Vec<String> = Vec::new();
        let mut met = false;
        for event in events {
            match event.meets(condition) {
                Ok(true) => {
                    met = true;
                    break;
                }
                Ok(false) => failures.push(format!("condition[{i}] was false\n    output: {}", event.text())),
                Err(e) => failures.push(format!("condition[{i}]: {e}\n    output: {}", event.text())),
            }
        }
        if !met {
            failures.truncate(MAX_SHOWN_EVENTS);
            result.errors.push(format!(
                "checks for transforms [{names}] failed: no event met condition[{i}]:\n    {}",
                failures.join("\n    ")
            ));
        }
    }
}

fn value_of(node: &Node) -> Value {
    match &node.value {
        NodeValue::Null => Value::Null,
        NodeValue::Bool(b) => Value::Boolean(*b),
        NodeValue::Int(i) => Value::Integer(*i),
        NodeValue::Float(f) => NotNan::new(*f).map_or(Value::Null, Value::Float),
        NodeValue::String(s) => Value::from(s.as_str()),
        NodeValue::Array(a) => Value::Array(a.iter().map(value_of).collect()),
        NodeValue::Table(t) => Value::Object(t.iter().map(|(k, v)| (k.name.as_str().into(), value_of(v))).collect()),
    }
}

fn json_of(node: &Node) -> serde_json::Value {
    match &node.value {
        NodeValue::Null => serde_json::Value::Null,
        NodeValue::Bool(b) => (*b).into(),
        NodeValue::Int(i) => (*i).into(),
        NodeValue::Float(f) => (*f).into(),
        NodeValue::String(s) => s.as_str().into(),
        NodeValue::Array(a) => a.iter().map(json_of).collect(),
        NodeValue::Table(t) => serde_json::Value::Object(t.iter().map(|(k, v)| (k.name.clone(), json_of(v))).collect()),
    }
}

fn event_of(input: &TestInput, plan: &Plan) -> Result<Batch, String> {
    let missing = |key: &str| format!("An input at '{}' has no `{key}`", input.insert_at);
    let schema = &plan.globals.log_schema;
    let mut value = Value::Object(Default::default());
    match input.kind {
        TestInputKind::Raw => {
            let text = input.value.as_ref().ok_or_else(|| missing("value"))?;
            value.insert(&schema.message_key, Value::from(text.as_str()));
            if let Some(key) = &schema.timestamp_key {
                value.insert(key, Value::Timestamp(Utc::now()));
            }
        }
        TestInputKind::Log => {
            let fields = input.log_fields.as_ref().ok_or_else(|| missing("log_fields"))?;
            if let Some(key) = &schema.timestamp_key {
                value.insert(key, Value::Timestamp(Utc::now()));
            }
            for (path, node) in fields {
                let path = qd_pipeline_limits::parse_value_path(path.strip_prefix('.').unwrap_or(path))
                    .map_err(|e| format!("`{path}` in `log_fields` is not a path: {e}"))?;
                value.insert(&path, value_of(node));
            }
        }
        TestInputKind::Vrl => {
            let source = input.source.as_ref().ok_or_else(|| missing("source"))?;
            let program =
                Program::compile(source, &program::Options::from_globals(&plan.globals)).map_err(|e| e.to_string())?;
            let mut event = LogEvent::new(value);
            program.run(&mut event).map_err(|e| e.to_string())?;
            return Ok(Batch::Logs(LogBatch::events(vec![event])));
        }
        TestInputKind::Metric => {
            let node = input.metric.as_ref().ok_or_else(|| missing("metric"))?;
            let metric = qd_pipeline_codecs::native::metric_from_json(json_of(node))?;
            return Ok(Batch::Metrics(MetricBatch {
                metrics: vec![metric],
                ..MetricBatch::default()
            }));
        }
    }
    Ok(Batch::Logs(LogBatch::events(vec![LogEvent::new(value)])))
}

//! Entry points for the command line: validate, graph, test and run configuration files.

use std::{fmt::Write, sync::Arc};

use qd_pipeline_config::{ConfigError, ConfigPath, Files, LoadError, LoadOptions, LoadedConfig, load};
use qd_pipeline_model::Catalog;

use crate::{Error, Options, Pipeline, Plan, TestResult, run_tests};

/// Every component that is compiled in.
pub fn full_catalog() -> Catalog {
    let mut all = Catalog::default();
    #[cfg(feature = "components")]
    {
        all.extend(qd_pipeline_components::local::catalog());
        all.extend(qd_pipeline_components::net::catalog());
        all.sources.push(qd_pipeline_components::kubernetes::entry());
    }
    all.extend(qd_pipeline_vrl::catalog());
    all
}

/// The diagnostics for a set of configuration files.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Errors, rendered with location and source line.
    pub errors: Vec<String>,
    /// Warnings, rendered likewise.
    pub warnings: Vec<String>,
}

impl Report {
    fn new(files: &Files, errors: &[ConfigError]) -> Report {
        Report {
            errors: errors.iter().map(|e| files.render(e)).collect(),
            warnings: Vec::new(),
        }
    }
}

/// Loads files and builds a plan.
pub fn plan(paths: &[ConfigPath], options: &LoadOptions, catalog: &Catalog) -> Result<(Plan, LoadedConfig), Report> {
    let loaded = load(paths, options).map_err(|e| Report::new(&e.files, &load_errors(&e, catalog)))?;
    let plan = Plan::new(&loaded.config, catalog).map_err(|e| Report::new(&loaded.files, &e))?;
    Ok((plan, loaded))
}

/// Renders a pipeline error, with its location in the configuration if it has one.
pub fn explain(error: &Error, plan: &Plan, files: &Files) -> String {
    match error {
        Error::Build { component, error } => files.render(&plan.place(component, error)),
        Error::Config(list) => {
            let all: Vec<String> = list.iter().map(|e| files.render(e)).collect();
            all.join("\n")
        }
        other => files.redact(&other.to_string()),
    }
}

/// Returns the errors of a failed load, plus any unknown component types in the part that was read.
pub fn load_errors(failed: &LoadError, catalog: &Catalog) -> Vec<ConfigError> {
    let mut all = failed.errors.clone();
    all.extend(crate::plan::unknown_types(&failed.config, catalog));
    qd_pipeline_config::limit_errors(all)
}

/// Validates configuration files without building any component.
pub fn validate(paths: &[ConfigPath], options: &LoadOptions, catalog: &Catalog) -> Report {
    match plan(paths, options, catalog) {
        Ok((plan, loaded)) => Report {
            errors: Vec::new(),
            warnings: loaded
                .warnings
                .iter()
                .chain(&plan.warnings)
                .map(|w| loaded.files.render(w))
                .collect(),
        },
        Err(report) => report,
    }
}

/// Loads files and starts the pipeline.
///
/// # Errors
/// Configuration errors, or a component's failure to start.
pub async fn run(
    paths: &[ConfigPath],
    options: &LoadOptions,
    catalog: &Catalog,
    pipeline: Options,
) -> Result<Pipeline, Report> {
    let (plan, _) = plan(paths, options, catalog)?;
    let failed = |e: Error| Report {
        errors: vec![e.to_string()],
        warnings: Vec::new(),
    };
    Pipeline::start(plan, pipeline).await.map_err(failed)
}

/// Runs the unit tests in configuration files.
pub fn test(paths: &[ConfigPath], options: &LoadOptions, catalog: &Catalog) -> Result<Vec<TestResult>, Report> {
    let options = LoadOptions {
        allow_empty: true,
        ..options.clone()
    };
    let loaded = load(paths, &options).map_err(|e| Report::new(&e.files, &e.errors))?;
    run_tests(&loaded.config, catalog).map_err(|e| Report::new(&loaded.files, &e))
}

/// The output format of [`graph`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GraphFormat {
    /// Graphviz.
    Dot,
    /// Mermaid.
    Mermaid,
}

/// Renders a plan's topology.
pub fn graph(plan: &Plan, drawing: GraphFormat) -> String {
    let nodes: Vec<(&Arc<str>, &str, &str)> = plan
        .sources
        .iter()
        .map(|(id, s)| (id, s.common.kind.as_str(), "source"))
        .chain(
            plan.transforms
                .iter()
                .map(|(id, t)| (id, t.common.kind.as_str(), "transform")),
        )
        .chain(plan.sinks.iter().map(|(id, s)| (id, s.common.kind.as_str(), "sink")))
        .collect();
    let edges: Vec<_> = plan
        .transforms
        .iter()
        .map(|(id, t)| (id, &t.inputs))
        .chain(plan.sinks.iter().map(|(id, s)| (id, &s.inputs)))
        .flat_map(|(id, inputs)| inputs.iter().map(move |i| (i, id)))
        .collect();
    let quote = |s: &str| s.replace('\\', "\\\\").replace('"', "\\\"");
    let mut out = String::new();
    // Writing to a string cannot fail.
    let _always_ok = match drawing {
        GraphFormat::Dot => (|| {
            writeln!(out, "digraph {{")?;
            for (id, _, role) in &nodes {
                let shape = match *role {
                    "source" => "trapezium",
                    "transform" => "diamond",
                    _ => "invtrapezium",
                };
                writeln!(out, "  \"{}\" [shape=\"{shape}\"]", quote(id))?;
            }
            for (from, to) in &edges {
                write!(out, "  \"{}\" -> \"{}\"", quote(&from.component), quote(to))?;
                match &from.port {
                    Some(port) => writeln!(out, " [label=\"{}\"]", quote(port))?,
                    None => writeln!(out)?,
                }
            }
            writeln!(out, "}}")
        })(),
        GraphFormat::Mermaid => (|| {
            writeln!(out, "flowchart TD;")?;
            let at = |id: &Arc<str>| nodes.iter().position(|(n, ..)| *n == id).unwrap_or(0);
            let text = |s: &str| s.replace('"', "#quot;");
            for (i, (id, kind, role)) in nodes.iter().enumerate() {
                let (open, close) = match *role {
                    "source" => ("[/", "\\]"),
                    "transform" => ("{", "}"),
                    _ => ("[\\", "/]"),
                };
                writeln!(out, "  n{i}{open}\"{} ({})\"{close}", text(id), text(kind))?;
            }
            for (from, to) in &edges {
                let label = from
                    .port
                    .as_ref()
                    .map_or(String::new(), |p| format!("|\"{}\"|", text(p)));
                writeln!(out, "  n{} -->{label} n{}", at(&from.component), at(to))?;
            }
            Ok::<(), std::fmt::Error>(())
        })(),
    };
    out
}

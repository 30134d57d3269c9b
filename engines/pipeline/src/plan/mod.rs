//! Turns a configuration into buildable components: looks up types, parses options and resolves inputs.
//!
//! A [`Plan`] holds everything that a start or reload needs, and nothing that runs. All errors that can be found
//! without I/O are reported here together, each with its span. A reload compares two plans component by component.

mod acknowledge;
mod check;
mod read;

use std::{collections::HashSet, fmt, sync::Arc};

use indexmap::IndexMap;
use qd_pipeline_config::{
    ComponentSpec, Config, ConfigError, Node, Role,
    common::{BufferConfig, Healthcheck},
};
use qd_pipeline_model::{
    BuildError, Catalog, EventKind, Globals, OutputPort, ProxySettings, SinkConfig, SourceConfig, TransformConfig,
};

pub(crate) use self::read::unknown_types;
use self::read::{common, parse, place, proxy};
pub use self::read::{hostname, same};
pub(crate) use self::{
    check::conflict,
    read::{globals_of, parse_transform},
};
use crate::{
    Error,
    tables::{self, LoadedTables, TablePlan},
};

/// An output of a component.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct OutputId {
    /// The component.
    pub component: Arc<str>,
    /// The port; `None` is the default one.
    pub port: Option<Arc<str>>,
}

impl fmt::Display for OutputId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.port {
            Some(port) => write!(f, "{}.{port}", self.component),
            None => f.write_str(&self.component),
        }
    }
}

impl From<&qd_pipeline_config::OutputId> for OutputId {
    fn from(id: &qd_pipeline_config::OutputId) -> OutputId {
        OutputId {
            component: Arc::from(id.component.as_str()),
            port: id.port.as_deref().map(Arc::from),
        }
    }
}

/// The outputs that feed a component.
pub type Inputs = Vec<OutputId>;

/// The fields common to all components of a plan.
#[derive(Debug, Clone)]
pub struct ComponentPlan {
    /// Its id.
    pub id: Arc<str>,
    /// The name of its `type`.
    pub kind: String,
    /// Its type-specific keys, which a reload compares to detect changes.
    pub node: Node,
}

/// A configured source.
#[derive(Debug, Clone)]
pub struct SourcePlan {
    /// Id, type and keys.
    pub common: ComponentPlan,
    /// The parsed configuration.
    pub config: Arc<dyn SourceConfig>,
    /// Its proxies.
    pub proxy: Arc<ProxySettings>,
}

/// A configured transform.
#[derive(Debug, Clone)]
pub struct TransformPlan {
    /// Id, type and keys.
    pub common: ComponentPlan,
    /// The parsed configuration.
    pub config: Arc<dyn TransformConfig>,
    /// Its inputs.
    pub inputs: Inputs,
}

/// A configured sink.
#[derive(Debug, Clone)]
pub struct SinkPlan {
    /// Id, type and keys.
    pub common: ComponentPlan,
    /// The parsed configuration.
    pub config: Arc<dyn SinkConfig>,
    /// Its inputs.
    pub inputs: Inputs,
    /// Its buffer.
    pub buffer: BufferConfig,
    /// Its health check.
    pub healthcheck: Healthcheck,
    /// Its proxies.
    pub proxy: Arc<ProxySettings>,
}

/// A pipeline that can be started.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The pipeline-wide settings.
    pub globals: Arc<Globals>,
    /// The enrichment tables.
    pub tables: IndexMap<String, TablePlan>,
    /// The sources.
    pub sources: IndexMap<Arc<str>, SourcePlan>,
    /// The transforms, in topological order.
    pub transforms: IndexMap<Arc<str>, TransformPlan>,
    /// The sinks.
    pub sinks: IndexMap<Arc<str>, SinkPlan>,
    /// The components whose events no source waits for, because of `acknowledgements: false`.
    pub unacknowledged: HashSet<Arc<str>>,
    /// The sources that store events on disk before they respond to a sender.
    pub spooled: HashSet<Arc<str>>,
    /// Whether sink health checks run at startup.
    pub healthchecks: bool,
    /// Whether a failed check prevents startup.
    pub require_healthy: bool,
    /// Warnings to show to the user.
    pub warnings: Vec<ConfigError>,
}

impl Plan {
    /// A plan without components, to be filled by hand and [`Plan::check`]ed.
    pub fn empty(globals: Globals) -> Plan {
        Plan {
            globals: Arc::new(globals),
            tables: IndexMap::new(),
            sources: IndexMap::new(),
            transforms: IndexMap::new(),
            sinks: IndexMap::new(),
            unacknowledged: HashSet::new(),
            spooled: HashSet::new(),
            healthchecks: true,
            require_healthy: false,
            warnings: Vec::new(),
        }
    }

    /// Converts a build error to a configuration error located at the deepest key that it names.
    pub fn place(&self, component: &str, error: &BuildError) -> ConfigError {
        let of = |section: &str, common: &ComponentPlan| {
            let mut path = vec![section.to_owned(), component.to_owned()];
            let mut node = &common.node;
            for key in &error.path {
                path.push(key.clone());
                if let Some(inner) = node.get(key) {
                    node = inner;
                }
            }
            let mut found = ConfigError::new(format!("cannot build component `{component}`: {error}")).at(node.span);
            found.path = path;
            found
        };
        if let Some(s) = self.sources.get(component) {
            return of("sources", &s.common);
        }
        if let Some(t) = self.transforms.get(component) {
            return of("transforms", &t.common);
        }
        match self.sinks.get(component) {
            Some(s) => of("sinks", &s.common),
            None => ConfigError::new(format!("cannot build component `{component}`: {error}")),
        }
    }

    /// Parses and connects all components of a configuration.
    ///
    /// # Errors
    /// All of: unknown or unsupported types, invalid options, and the errors of [`Plan::check`].
    pub fn new(config: &Config, catalog: &Catalog) -> Result<Plan, Vec<ConfigError>> {
        let mut errors = Vec::new();
        let mut plan = Plan::empty(globals_of(config, &mut errors));
        plan.healthchecks = config.globals.healthchecks.enabled;
        plan.require_healthy = config.globals.healthchecks.require_healthy;
        plan.tables = tables::read(config, &mut errors);
        for spec in config.sources.values() {
            let Some(parsed) = parse(&catalog.sources, spec, &mut errors) else {
                continue;
            };
            let common = common(spec);
            plan.sources.insert(
                common.id.clone(),
                SourcePlan {
                    common,
                    config: parsed,
                    proxy: proxy(&config.globals.proxy.with(&spec.proxy)),
                },
            );
        }
        for spec in config.transforms.values() {
            if let Some(t) = parse_transform(catalog, spec, &mut errors) {
                plan.transforms.insert(t.common.id.clone(), t);
            }
        }
        for spec in config.sinks.values() {
            let Some(mut parsed) = parse(&catalog.sinks, spec, &mut errors) else {
                continue;
            };
            let common = common(spec);
            let options = spec.sink.clone().unwrap_or_default();
            if let (Some(uri), Some(config)) = (&options.healthcheck.uri, Arc::get_mut(&mut parsed)) {
                config.set_healthcheck_uri(uri);
            }
            plan.sinks.insert(
                common.id.clone(),
                SinkPlan {
                    common,
                    config: parsed,
                    inputs: Vec::new(),
                    buffer: options.buffer,
                    healthcheck: options.healthcheck,
                    proxy: proxy(&config.globals.proxy.with(&spec.proxy)),
                },
            );
        }
        // A component that could not be read has unknown outputs; wiring would only report its absence again.
        if errors.is_empty() {
            plan.wire(config, &mut errors);
        }
        if errors.is_empty() {
            match plan.check() {
                Ok(()) => plan.decide_acknowledgements(config),
                Err(more) => errors.extend(more.into_iter().map(|e| place(config, e))),
            }
        }
        plan.warnings = qd_pipeline_config::limit_errors(plan.warnings);
        if errors.is_empty() {
            Ok(plan)
        } else {
            Err(qd_pipeline_config::limit_errors(errors))
        }
    }

    /// Loads the enrichment tables. Blocks while their files are read.
    /// Fails on a file that cannot be read, or a cell that is not of its column's type.
    pub fn load_tables(&self) -> Result<LoadedTables, Error> {
        LoadedTables::load(&self.tables, &self.globals)
    }

    fn wire(&mut self, config: &Config, errors: &mut Vec<ConfigError>) {
        let ports = |spec: &ComponentSpec| -> Result<Vec<Option<String>>, ConfigError> {
            let id = spec.id.as_str();
            let outputs = match spec.role {
                Role::Source => self.sources.get(id).map(|s| s.config.outputs()),
                _ => self.transforms.get(id).map(|t| t.config.outputs()),
            };
            Ok(outputs.unwrap_or_default().into_iter().map(|o| o.name).collect())
        };
        let graph = match qd_pipeline_config::resolve(config, &ports) {
            Ok(graph) => graph,
            Err(found) => {
                errors.extend(found);
                return;
            }
        };
        self.warnings.extend(graph.warnings().iter().cloned());
        let mut by_consumer: IndexMap<&str, Inputs> = IndexMap::new();
        for edge in graph.edges() {
            by_consumer
                .entry(edge.to.as_str())
                .or_default()
                .push(OutputId::from(&edge.from));
        }
        let inputs = |id: &str| by_consumer.get(id).cloned().unwrap_or_default();
        for (id, t) in &mut self.transforms {
            t.inputs = inputs(id);
        }
        for (id, s) in &mut self.sinks {
            s.inputs = inputs(id);
        }
    }

    /// Returns every output with its event kinds, sources first.
    pub fn outputs(&self) -> Vec<(OutputId, Vec<EventKind>)> {
        let mut all = Vec::new();
        let mut add = |id: &Arc<str>, ports: Vec<OutputPort>| {
            for port in ports {
                all.push((
                    OutputId {
                        component: id.clone(),
                        port: port.name.map(Arc::from),
                    },
                    port.kinds,
                ));
            }
        };
        for (id, s) in &self.sources {
            add(id, s.config.outputs());
        }
        for (id, t) in &self.transforms {
            add(id, t.config.outputs());
        }
        all
    }
}

/// Whether `text` matches a pattern in which `*` stands for any text and `?` for one character.
pub(crate) fn glob(pattern: &str, text: &str) -> bool {
    let (p, t): (Vec<char>, Vec<char>) = (pattern.chars().collect(), text.chars().collect());
    let (mut i, mut j, mut star) = (0, 0, None);
    while j < t.len() {
        match p.get(i) {
            Some('*') => {
                star = Some((i, j));
                i += 1;
            }
            Some(c) if *c == '?' || t.get(j) == Some(c) => {
                i += 1;
                j += 1;
            }
            _ => match star {
                Some((si, sj)) => {
                    star = Some((si, sj + 1));
                    i = si + 1;
                    j = sj + 1;
                }
                None => return false,
            },
        }
    }
    p.get(i..).is_none_or(|rest| rest.iter().all(|c| *c == '*'))
}

impl From<Vec<ConfigError>> for Error {
    fn from(errors: Vec<ConfigError>) -> Error {
        Error::Config(errors)
    }
}

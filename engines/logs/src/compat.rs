//! Deprecated aliases of renamed items.

use qd_logs_config::{ConfigError, LoadError};
use qd_logs_model::Catalog;

use crate::{
    ComponentPlan, ReplayStats, TapEvent,
    facade::{GraphFormat, load_errors},
};

/// The former name of [`ComponentPlan`].
#[deprecated(note = "renamed to `ComponentPlan`")]
pub type Common = ComponentPlan;

/// The former name of [`ReplayStats`].
#[deprecated(note = "renamed to `ReplayStats`")]
pub type Replayed = ReplayStats;

/// The former name of [`TapEvent`].
#[deprecated(note = "renamed to `TapEvent`")]
pub type Tapped = TapEvent;

/// The former name of [`GraphFormat`].
#[deprecated(note = "renamed to `GraphFormat`")]
pub type Drawing = GraphFormat;

/// The former name of [`load_errors`].
#[deprecated(note = "renamed to `load_errors`")]
pub fn refusals(failed: &LoadError, catalog: &Catalog) -> Vec<ConfigError> {
    load_errors(failed, catalog)
}

//! Deprecated aliases of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use qd_pipeline_config::{ConfigError, LoadError};
use qd_pipeline_model::Catalog;

use crate::{
    ComponentPlan, ReplayStats, TapEvent,
    facade::{GraphFormat, load_errors},
};
#[deprecated(note = "renamed to `ComponentPlan`")]
pub type Common = ComponentPlan;
#[deprecated(note = "renamed to `ReplayStats`")]
pub type Replayed = ReplayStats;
#[deprecated(note = "renamed to `TapEvent`")]
pub type Tapped = TapEvent;
#[deprecated(note = "renamed to `GraphFormat`")]
pub type Drawing = GraphFormat;
#[deprecated(note = "renamed to `load_errors`")]
pub fn refusals(failed: &LoadError, catalog: &Catalog) -> Vec<ConfigError> {
    load_errors(failed, catalog)
}

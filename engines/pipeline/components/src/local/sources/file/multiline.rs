//! The file source's use of multi-line rules.

pub(crate) use qd_pipeline_codecs::multiline::Rules;
use qd_pipeline_model::BuildError;

use super::{
    config::{FileConfig, Mode, MultilineConfig},
    mark::Mark,
};

/// An unfinished message, with the offset of its first line and the bytes before that.
pub(crate) type Group = qd_pipeline_codecs::multiline::Group<(u64, Mark)>;

/// Returns the rules of a configuration, or `None` if lines are not joined.
pub(crate) fn rules(config: &FileConfig) -> Result<Option<Rules>, BuildError> {
    match (&config.multiline, &config.message_start_indicator) {
        (Some(multiline), _) => Rules::new(multiline).map(Some),
        (None, Some(start)) => Rules::new(&MultilineConfig {
            start_pattern: start.clone(),
            condition_pattern: start.clone(),
            mode: Mode::HaltBefore,
            timeout_ms: config.multi_line_timeout,
        })
        .map(Some)
        .map_err(|error| BuildError::at("message_start_indicator", error.message)),
        (None, None) => Ok(None),
    }
}

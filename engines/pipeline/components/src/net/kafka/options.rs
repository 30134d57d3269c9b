//! The table `librdkafka_options`. The client is not librdkafka, so each supported option is translated.

use std::{str::FromStr, time::Duration};

use indexmap::IndexMap;
use qd_core::Severity;
use qd_pipeline_model::{BuildError, Context};

/// The options that have not been used yet.
pub(crate) struct Options(IndexMap<String, String>);

impl Options {
    pub(crate) fn new(options: &IndexMap<String, String>) -> Options {
        Options(options.clone())
    }

    /// Removes an option that has these names, and converts its value. `expected` describes the valid values.
    pub(crate) fn take_with<T>(
        &mut self,
        names: &[&str],
        expected: &str,
        convert: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, BuildError> {
        let given = names.iter().filter_map(|name| self.0.shift_remove_entry(*name));
        let Some((name, value)) = given.fold(None, |_, entry| Some(entry)) else {
            return Ok(None);
        };
        let invalid = || {
            error(
                &name,
                format!("invalid value `{value}` of `{name}`: expected {expected}"),
            )
        };
        convert(&value).map(Some).ok_or_else(invalid)
    }

    pub(crate) fn text(&mut self, names: &[&str]) -> Option<String> {
        self.take_with(names, "", |value| Some(value.to_owned())).ok().flatten()
    }

    pub(crate) fn number<T: FromStr>(&mut self, names: &[&str]) -> Result<Option<T>, BuildError> {
        self.take_with(names, "a whole number", |value| value.parse().ok())
    }

    pub(crate) fn flag(&mut self, name: &str) -> Result<Option<bool>, BuildError> {
        self.take_with(&[name], "true or false", |value| {
            value.to_ascii_lowercase().parse().ok()
        })
    }

    pub(crate) fn millis(&mut self, names: &[&str]) -> Result<Option<Duration>, BuildError> {
        self.take_with(names, "milliseconds", |value| {
            let millis = value
                .parse::<f64>()
                .ok()
                .filter(|millis| *millis <= f64::from(i32::MAX))?;
            Duration::try_from_secs_f64(millis / 1000.0).ok()
        })
    }

    /// Warns of the options that are left. One that concerns security is an error.
    pub(crate) fn finish(self, cx: &Context) -> Result<(), BuildError> {
        for name in self.0.keys() {
            let message = format!("the librdkafka option `{name}` is not supported");
            if name.starts_with("ssl.") || name.starts_with("sasl.") {
                return Err(error(name, message));
            }
            cx.log
                .emit(Severity::Warn, format!("{message} and has no effect"), Vec::new());
        }
        Ok(())
    }
}

fn error(name: &str, message: String) -> BuildError {
    BuildError {
        message,
        path: vec!["librdkafka_options".to_owned(), name.to_owned()],
    }
}

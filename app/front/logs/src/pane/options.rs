//! The view's options, from the configuration and from a pane's or a command's own settings.

use qd_config::LogConfig;
use qd_logs_view::{Error, Format, Options, SourceRule};

/// Returns the options for opening logs. `own` returns the value of one of [`SourceRule::KEYS`], which then applies to every
/// source. Fails if a format or a setting is invalid.
pub fn log_options<'a>(config: &LogConfig, own: impl Fn(&str) -> Option<&'a str>) -> Result<Options, String> {
    let mut options = Options::default();
    let in_config = |error: Error| format!("`logs` in the configuration: {error}");
    for format in &config.formats {
        let format = Format::user_with_time(&format.name, &format.pattern, format.time_format.as_deref());
        options.formats.push(format.map_err(in_config)?);
    }
    for source in &config.sources {
        let mut rule = SourceRule::matching(&source.glob).map_err(in_config)?;
        for (key, value) in &source.settings {
            rule.set(key, value).map_err(in_config)?;
        }
        options.rules.push(rule);
    }
    let mut rule = SourceRule::default();
    for key in SourceRule::KEYS {
        own(key)
            .map_or(Ok(()), |value| rule.set(key, value))
            .map_err(|error| error.to_string())?;
    }
    options.rules.push(rule);
    Ok(options)
}

//! The user's formats, and the rules that give a source its format, zone, date order or encoding.

use std::path::Path;

use encoding_rs::Encoding;
use jiff::tz::TimeZone;
use qd_core::Timestamp;

use crate::internal::{SourceSettings, inline_format, table_format};
use crate::{DateOrder, Error, Format, Result, Scanner};

/// The user's formats and rules.
#[derive(Debug, Clone, Default)]
pub struct ParserConfig {
    /// The formats, which are tried before the built-in ones.
    pub formats: Vec<Format>,
    /// The settings by source. A later rule overrides an earlier one.
    pub rules: Vec<SourceRule>,
}

impl ParserConfig {
    /// Does the same as [`Scanner::new`], with the settings for the source `name`. The caller converts the text
    /// from its [`ParserConfig::encoding`].
    ///
    /// Fails if a rule names an unknown format.
    pub fn scanner(&self, name: &Path, sample: &[u8], modified: Timestamp) -> Result<Scanner> {
        let settings = source_settings(&self.formats, &self.rules, &TimeZone::system(), name)?;
        Ok(Scanner::with_settings(settings, sample, modified))
    }

    /// Returns the encoding that the rules give to the source `name`. A byte order mark overrides it.
    pub fn encoding(&self, name: &Path) -> Option<&'static Encoding> {
        let mut rules = self.rules.iter().rev();
        rules.find_map(|rule| rule.encoding.filter(|_| rule.applies_to(name)))
    }
}

/// Settings for the sources whose names match a pattern.
#[derive(Debug, Clone, Default)]
pub struct SourceRule {
    /// Matches every source if absent.
    pattern: Option<glob::Pattern>,
    zone: Option<TimeZone>,
    date_order: Option<DateOrder>,
    encoding: Option<&'static Encoding>,
    format: Option<FormatChoice>,
}

#[derive(Debug, Clone)]
enum FormatChoice {
    Named(String),
    Inline(Format),
}

impl FormatChoice {
    fn resolve(&self, own: &[Format]) -> Result<Format> {
        let name = match self {
            FormatChoice::Inline(format) => return Ok(format.clone()),
            FormatChoice::Named(name) => name,
        };
        let builtin = [Format::plain(), table_format("csv"), table_format("tsv")];
        let mut formats = own.iter().cloned().chain(builtin);
        formats.find(|format| format.name() == name).ok_or_else(|| {
            Error::Setting(format!(
                "unknown format `{name}`: expected plain, csv, a format from the configuration, or in single quotes \
                 a regex with named groups, nginx's log_format or Apache's LogFormat"
            ))
        })
    }
}

impl SourceRule {
    /// The keys that [`SourceRule::set`] accepts.
    pub const KEYS: [&str; 4] = ["timezone", "date_order", "encoding", "format"];

    /// Creates a rule for the sources that a glob matches. One without a slash is matched against the file's name, and any
    /// other against the absolute path or the location.
    pub fn matching(glob: &str) -> Result<SourceRule> {
        let pattern = glob::Pattern::new(glob)
            .map_err(|error| Error::Setting(format!("invalid pattern `{glob}`: {}", error.msg)))?;
        Ok(SourceRule {
            pattern: Some(pattern),
            ..SourceRule::default()
        })
    }

    /// Sets one of [`SourceRule::KEYS`].
    pub fn set(&mut self, key: &str, value: &str) -> Result<()> {
        let invalid =
            |what: &str, expected: &str| Error::Setting(format!("invalid {what} `{value}`: expected {expected}"));
        match key {
            "timezone" if value == "local" => self.zone = Some(TimeZone::system()),
            "timezone" => {
                let zone = jiff::fmt::temporal::DateTimeParser::new().parse_time_zone(value);
                self.zone =
                    Some(zone.map_err(|_| {
                        invalid("time zone", "a name such as Europe/Berlin, or an offset such as +02:00")
                    })?);
            }
            "date_order" => self.date_order = Some(value.parse()?),
            "encoding" => {
                let encoding = Encoding::for_label_no_replacement(value.as_bytes());
                self.encoding =
                    Some(encoding.ok_or_else(|| invalid("encoding", "a name such as windows-1251 or shift_jis"))?);
            }
            "format" => {
                let named = || FormatChoice::Named(value.to_owned());
                self.format = Some(inline_format(value)?.map_or_else(named, FormatChoice::Inline));
            }
            _ => {
                return Err(Error::Setting(format!(
                    "unknown setting `{key}`: expected one of {}",
                    SourceRule::KEYS.join(", ")
                )));
            }
        }
        Ok(())
    }

    fn applies_to(&self, name: &Path) -> bool {
        let Some(pattern) = &self.pattern else { return true };
        if !pattern.as_str().contains('/') {
            return name
                .file_name()
                .is_some_and(|name| pattern.matches_path(Path::new(name)));
        }
        pattern.matches_path(name) || std::path::absolute(name).is_ok_and(|path| pattern.matches_path(&path))
    }
}

/// Applies all rules that match a source's name. A later rule overrides an earlier one.
pub fn source_settings(
    formats: &[Format],
    rules: &[SourceRule],
    default_zone: &TimeZone,
    name: &Path,
) -> Result<SourceSettings> {
    let rules = || rules.iter().rev().filter(|rule| rule.applies_to(name));
    let format = rules()
        .find_map(|rule| rule.format.as_ref())
        .map(|choice| choice.resolve(formats));
    let zone = rules().find_map(|rule| rule.zone.clone());
    Ok(SourceSettings {
        has_explicit_zone: zone.is_some(),
        zone: zone.unwrap_or_else(|| default_zone.clone()),
        date_order: rules().find_map(|rule| rule.date_order),
        encoding: rules().find_map(|rule| rule.encoding),
        format: format.transpose()?,
        formats: formats.to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scanner_keeps_the_users_format_and_zone_while_the_log_grows() {
        let pattern = r"^(?<time>\S+) <(?<level>\w+)> (?<body>.*)";
        let mut rule = SourceRule::matching("shop.txt").unwrap();
        rule.set("timezone", "+09:00").unwrap();
        let config = ParserConfig {
            formats: vec![Format::user_with_time("shop", pattern, Some("%d%m%Y-%Hh%M")).unwrap()],
            rules: vec![rule],
        };
        let mut scanner = config.scanner(Path::new("/srv/shop.txt"), b"", Timestamp(0)).unwrap();
        scanner.set_modified(Timestamp(1_577_840_000_000_000_000));
        let mut found = Vec::new();
        scanner.scan(b"01012020-09h00 <error> lost\n", &mut |entry| {
            found.push((entry.format().to_owned(), entry.time()));
        });
        assert_eq!(found, [("shop".to_owned(), Some(Timestamp(1_577_836_800_000_000_000)))]);
    }
}

//! The parameters of tools: their schema, and the check of a caller's arguments.

use qd_command::Failure;
use rmcp::model::JsonObject;
use serde_json::{Value, json};

use crate::settings::Settings;

const MAX_TEXT_BYTES: usize = 1000;
const MAX_COUNT: u64 = 1000;
/// A larger fleet is not listed in a schema, which a client keeps in its context.
const MAX_LISTED_HOSTS: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    RequiredText,
    /// A filter in the plain language.
    Filter,
    Count,
    Flag,
    /// One host of the fleet.
    Host,
    /// Some hosts of the fleet.
    Hosts,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    kind: Kind,
    description: &'static str,
}

impl Parameter {
    pub(crate) const fn new(name: &'static str, kind: Kind, description: &'static str) -> Self {
        Self {
            name,
            kind,
            description,
        }
    }

    fn is_offered(&self, settings: &Settings) -> bool {
        !matches!(self.kind, Kind::Host | Kind::Hosts) || !settings.fleet.is_empty()
    }

    fn schema(&self, settings: &Settings) -> Value {
        let mut host = json!({"type": "string"});
        if settings.fleet.len() <= MAX_LISTED_HOSTS {
            host["enum"] = json!(settings.fleet);
        }
        let mut schema = match self.kind {
            Kind::Text | Kind::RequiredText | Kind::Filter => json!({"type": "string"}),
            Kind::Count => json!({"type": "integer", "minimum": 1, "maximum": MAX_COUNT}),
            Kind::Flag => json!({"type": "boolean"}),
            Kind::Host => host,
            Kind::Hosts => json!({"type": "array", "items": host}),
        };
        schema["description"] = self.description.into();
        schema
    }

    /// Returns what was expected, if a value is invalid.
    fn check(&self, value: &Value, settings: &Settings) -> Option<String> {
        let is_line = |text: &str| text.len() <= MAX_TEXT_BYTES && !text.contains(char::is_control);
        let is_host = |value: &Value| settings.fleet.iter().any(|host| value == host);
        let has_limit = |text: &str| qd_core::filter::parse(text).is_ok_and(|query| query.limit.is_some());
        let hosts = || name_list(&settings.fleet);
        match self.kind {
            Kind::Text | Kind::RequiredText | Kind::Filter if !value.as_str().is_some_and(is_line) => {
                Some(format!("one line of text, of at most {MAX_TEXT_BYTES} bytes"))
            }
            // VRL can reach the network and the environment.
            Kind::Filter if value.as_str().is_some_and(|text| text.contains("vrl:")) => {
                Some("the plain filter language, such as `status:>=500 -healthz`; VRL is unsupported".to_owned())
            }
            // The command would drop rows that `left_out` does not count, and in a log the newest ones.
            Kind::Filter if value.as_str().is_some_and(has_limit) => {
                Some("a filter without `limit:`; use the argument `limit`".to_owned())
            }
            Kind::Count if parse_count(value).is_none() => Some(format!("an integer from 1 to {MAX_COUNT}")),
            Kind::Flag if !value.is_boolean() => Some("true or false".to_owned()),
            Kind::Host if !is_host(value) => Some(format!("one of {}", hosts())),
            Kind::Hosts if !value.as_array().is_some_and(|all| all.iter().all(is_host)) => {
                Some(format!("an array with some of {}", hosts()))
            }
            _ => None,
        }
    }
}

/// Returns a count from 1 to [`MAX_COUNT`]. In JSON Schema, any number without a fraction is an integer, also `3.0`.
fn parse_count(value: &Value) -> Option<usize> {
    let number = value.as_f64().filter(|number| number.fract() == 0.0)?;
    (1.0..=MAX_COUNT as f64).contains(&number).then_some(number as usize)
}

/// Joins names for an error, and counts those beyond the first twenty.
pub(crate) fn name_list(names: &[impl AsRef<str>]) -> String {
    let shown = Vec::from_iter(
        names
            .iter()
            .take(MAX_LISTED_HOSTS)
            .map(|name| format!("`{}`", name.as_ref())),
    );
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// Returns the JSON schema of a tool's input.
pub(crate) fn input_schema(parameters: &[Parameter], settings: &Settings) -> JsonObject {
    let offered = parameters.iter().filter(|parameter| parameter.is_offered(settings));
    let properties = offered.map(|parameter| (parameter.name.to_owned(), parameter.schema(settings)));
    let required = parameters
        .iter()
        .filter(|parameter| parameter.kind == Kind::RequiredText);
    rmcp::model::object(json!({
        "type": "object",
        "properties": JsonObject::from_iter(properties),
        "required": Vec::from_iter(required.map(|parameter| parameter.name)),
        "additionalProperties": false,
    }))
}

/// A call's arguments, which match the tool's parameters.
#[derive(Debug, Clone, Default)]
pub(crate) struct Arguments(pub(crate) JsonObject);

impl Arguments {
    /// Checks the values. Null, an empty text and an empty array count as absent, since models send them for that.
    pub(crate) fn new(mut values: JsonObject, parameters: &[Parameter], settings: &Settings) -> Result<Self, Failure> {
        values.retain(|_, value| !(value.is_null() || *value == "" || value.as_array().is_some_and(Vec::is_empty)));
        let offered = Vec::from_iter(parameters.iter().filter(|parameter| parameter.is_offered(settings)));
        for (name, value) in &values {
            let Some(parameter) = offered.iter().find(|parameter| parameter.name == name) else {
                let names = Vec::from_iter(offered.iter().map(|parameter| parameter.name));
                let names = name_list(&names);
                return Err(Failure::usage(format!(
                    "unknown argument `{name:.40}`: expected {names}"
                )));
            };
            if let Some(expected) = parameter.check(value, settings) {
                return Err(Failure::usage(format!("invalid `{name}`: expected {expected}")));
            }
        }
        let mut required = offered.iter().filter(|parameter| parameter.kind == Kind::RequiredText);
        match required.find(|parameter| !values.contains_key(parameter.name)) {
            Some(missing) => Err(Failure::usage(format!(
                "`{}` is required: {}",
                missing.name, missing.description
            ))),
            None => Ok(Self(values)),
        }
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str()
    }

    pub(crate) fn count(&self, name: &str) -> Option<usize> {
        parse_count(self.0.get(name)?)
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.0.get(name) == Some(&Value::Bool(true))
    }

    pub(crate) fn texts(&self, name: &str) -> Vec<&str> {
        let items = self.0.get(name).and_then(Value::as_array).into_iter().flatten();
        items.filter_map(Value::as_str).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARAMETERS: [Parameter; 4] = [
        Parameter::new("log", Kind::RequiredText, "A log"),
        Parameter::new("filter", Kind::Filter, ""),
        Parameter::new("limit", Kind::Count, ""),
        Parameter::new("host", Kind::Host, ""),
    ];

    fn error(values: Value, fleet: &[&str]) -> Option<String> {
        let settings = Settings {
            fleet: fleet.iter().map(|&host| host.to_owned()).collect(),
            ..Settings::default()
        };
        let checked = Arguments::new(rmcp::model::object(values), &PARAMETERS, &settings);
        checked.err().map(|failure| failure.text)
    }

    #[test]
    fn an_error_names_the_argument_and_what_was_expected() {
        assert_eq!(error(json!({"log": "a", "filter": "", "limit": null}), &[]), None);
        for (values, expected) in [
            (json!({}), "`log` is required: A log"),
            (json!({"log": "a\nb"}), "invalid `log`: expected one line of text"),
            (
                json!({"log": "a", "limit": 0}),
                "invalid `limit`: expected an integer from 1 to 1000",
            ),
            (
                json!({"log": "a", "filter": " vrl:true"}),
                "invalid `filter`: expected the plain",
            ),
            (
                json!({"log": "a", "filter": "error limit:3"}),
                "invalid `filter`: expected a filter without `limit:`",
            ),
            (
                json!({"log": "a", "sql": "x"}),
                "unknown argument `sql`: expected `log`, `filter`, `limit`",
            ),
        ] {
            let text = error(values, &[]).unwrap();
            assert!(text.starts_with(expected), "{text}");
        }
    }

    #[test]
    fn a_number_without_a_fraction_is_an_integer() {
        let values = rmcp::model::object(json!({"log": "a", "limit": 3.0}));
        let arguments = Arguments::new(values, &PARAMETERS, &Settings::default()).unwrap();
        assert_eq!(arguments.count("limit"), Some(3));
        for invalid in [json!(3.5), json!(-3.0), json!(1e30), json!("3")] {
            assert!(error(json!({"log": "a", "limit": invalid}), &[]).is_some(), "{invalid}");
        }
    }

    #[test]
    fn only_a_host_of_the_fleet_is_accepted() {
        let values = |host: &str| json!({"log": "a", "host": host});
        assert_eq!(error(values("web1"), &["web1"]), None);
        assert_eq!(
            error(values("web*"), &["web1"]).unwrap(),
            "invalid `host`: expected one of `web1`"
        );
        assert!(
            error(values("web1"), &[])
                .unwrap()
                .starts_with("unknown argument `host`")
        );
    }
}

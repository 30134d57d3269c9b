//! A container's health check and its last failure.

use qd_core::Timestamp;
use qd_os::text::shell_quote;
use qd_redact::Redactor;
use serde_json::Value;

use crate::model::{items, parse_time, strings};

/// A health check, with secrets redacted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthCheck {
    /// The command, as a shell would take it.
    pub command: String,
    /// The number of failures since the last success.
    pub failing_streak: u64,
    /// The latest failure among the five results that a daemon stores.
    pub last_failure: Option<FailedCheck>,
}

/// One failed run of a [`HealthCheck`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedCheck {
    /// The time at which it ended.
    pub time: Option<Timestamp>,
    /// The exit code, which is -1 if it timed out or could not start.
    pub exit_code: i64,
    /// The output.
    pub output: String,
}

impl HealthCheck {
    /// Parses the `Healthcheck` of a container's settings and the `Health` of its state.
    pub(crate) fn parse(config: &Value, state: &Value, redactor: &Redactor) -> Option<Self> {
        let test = strings(&config["Test"]);
        let command = match test.split_first()? {
            (form, _) if form == "NONE" => return None,
            (form, script) if form == "CMD-SHELL" => redactor.text(&script.join(" ")).into_owned(),
            (form, rest) => {
                let words = redactor.arguments(if form == "CMD" { rest } else { &test });
                Vec::from_iter(words.iter().map(|word| shell_quote(word))).join(" ")
            }
        };
        let failure = |result: &Value| {
            Some(FailedCheck {
                exit_code: result["ExitCode"].as_i64().filter(|code| *code != 0)?,
                time: result["End"].as_str().and_then(parse_time),
                output: (redactor.text(result["Output"].as_str().unwrap_or_default().trim_end())).into_owned(),
            })
        };
        Some(Self {
            command,
            failing_streak: state["FailingStreak"].as_u64().unwrap_or(0),
            last_failure: items(&state["Log"]).filter_map(failure).last(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_last_failure_outlasts_a_success_and_secrets_are_redacted() {
        let log =
            [(1, "first"), (7, "refused\n"), (0, "ok")].map(|(code, text)| json!({"ExitCode": code, "Output": text}));
        let parse =
            |test: Value| HealthCheck::parse(&json!({"Test": test}), &json!({"Log": log}), &Redactor::configured());
        let check = parse(json!(["CMD", "probe", "a b", "--password=hunter2hunter2"])).unwrap();
        assert!(check.command.starts_with("probe 'a b' ") && !check.command.contains("hunter2"));
        let failure = check.last_failure.unwrap();
        assert_eq!((failure.exit_code, failure.output.as_str()), (7, "refused"));
        assert_eq!(parse(json!(["CMD-SHELL", "a || b"])).unwrap().command, "a || b");
        assert_eq!((parse(json!(["NONE"])), parse(Value::Null)), (None, None));
    }
}

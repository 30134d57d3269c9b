//! The year of a timestamp that states none, in the syslog codec and in VRL's functions.
//!
//! VRL takes the current year in UTC, or the previous one for December in January. East of UTC the new year begins while
//! it is still 31 December there, so that rule dates new messages a year back. [`vrl_functions`] corrects this.

use chrono::{DateTime, Datelike, Utc};
use vrl::{
    prelude::*,
    stdlib::{ParseKlog, ParseLinuxAuthorization, ParseSyslog},
};

use crate::decode::syslog;

/// Returns the year of a date that is received at `now`.
pub(crate) fn year(month: u32, day: u32, now: DateTime<Utc>) -> i32 {
    match ((now.month(), now.day()), (month, day)) {
        ((1, _), (12, _)) => now.year() - 1,
        ((12, 31), (1, 1)) => now.year() + 1,
        _ => now.year(),
    }
}

/// Returns VRL's library, in which the functions for syslog and klog infer the year as the syslog codec does.
#[must_use]
pub fn vrl_functions() -> Vec<Box<dyn Function>> {
    functions_at(Utc::now)
}

fn functions_at(now: fn() -> DateTime<Utc>) -> Vec<Box<dyn Function>> {
    let wrap = |library: Box<dyn Function>| -> Box<dyn Function> {
        let name = library.identifier();
        let format = if name == ParseKlog.identifier() {
            Format::Klog
        } else if name == ParseSyslog.identifier() || name == ParseLinuxAuthorization.identifier() {
            Format::Syslog
        } else {
            return library;
        };
        Box::new(Parser { library, format, now })
    };
    vrl::stdlib::all().into_iter().map(wrap).collect()
}

#[derive(Debug, Clone, Copy)]
enum Format {
    Syslog,
    Klog,
}

#[derive(Debug)]
struct Parser {
    library: Box<dyn Function>,
    format: Format,
    now: fn() -> DateTime<Utc>,
}

impl Function for Parser {
    fn identifier(&self) -> &'static str {
        self.library.identifier()
    }

    fn description(&self) -> &'static str {
        self.library.description()
    }

    fn category(&self) -> &'static str {
        self.library.category()
    }

    fn return_kind(&self) -> u16 {
        self.library.return_kind()
    }

    fn parameters(&self) -> &'static [Parameter] {
        self.library.parameters()
    }

    fn examples(&self) -> &'static [Example] {
        self.library.examples()
    }

    fn compile(&self, state: &TypeState, context: &mut FunctionCompileContext, arguments: ArgumentList) -> Compiled {
        let call = ParserCall {
            text: arguments.required("value"),
            library: self.library.compile(state, context, arguments)?,
            format: self.format,
            now: self.now,
        };
        Ok(call.into())
    }
}

/// Evaluates either `text` or `library`, which contains it: an argument such as `del(.message)` must run once.
#[derive(Debug, Clone)]
struct ParserCall {
    text: Box<dyn Expression>,
    library: Box<dyn Expression>,
    format: Format,
    now: fn() -> DateTime<Utc>,
}

impl FunctionExpression for ParserCall {
    fn resolve(&self, ctx: &mut Context<'_>) -> Resolved {
        match self.format {
            // The library's result does not tell whether the message stated its year.
            Format::Syslog => {
                let text = self.text.resolve(ctx)?;
                Ok(syslog::vrl_value(
                    &text.try_bytes_utf8_lossy()?,
                    *ctx.timezone(),
                    self.now,
                )?)
            }
            Format::Klog => {
                let mut value = self.library.resolve(ctx)?;
                let time = value.as_object_mut().and_then(|fields| fields.get_mut("timestamp"));
                if let Some(Value::Timestamp(time)) = time {
                    let inferred = year(time.month(), time.day(), (self.now)());
                    *time = time.with_year(inferred).unwrap_or(*time);
                }
                Ok(value)
            }
        }
    }

    fn type_def(&self, state: &TypeState) -> TypeDef {
        self.library.type_info(state).result
    }
}

#[cfg(test)]
mod tests {
    use vrl::{
        compiler::{TargetValue, runtime::Runtime},
        value::Secrets,
    };

    use super::*;

    fn time(text: &str) -> DateTime<Utc> {
        text.parse().unwrap()
    }

    fn run(functions: &[Box<dyn Function>], function: &str, line: &str) -> Result<Value, String> {
        let source = format!("{function}!(del(.message))");
        let program = vrl::compiler::compile(&source, functions).unwrap().program;
        let mut target = TargetValue {
            value: serde_json::json!({"message": line}).into(),
            metadata: Value::Null,
            secrets: Secrets::default(),
        };
        let zone = TimeZone::parse("Asia/Kolkata").unwrap();
        let result = Runtime::default().resolve(&mut target, &program, &zone);
        result.map_err(|error| error.to_string())
    }

    #[test]
    fn the_year_changes_around_new_year_only() {
        for (now, month, day, expected) in [
            ("2026-12-31T10:00:00Z", 1, 1, 2027),
            ("2026-12-31T23:59:59Z", 12, 31, 2026),
            ("2026-12-31T19:00:00Z", 1, 2, 2026),
            ("2026-12-30T19:00:00Z", 1, 1, 2026),
            ("2027-01-01T03:00:00Z", 12, 31, 2026),
            ("2027-01-01T03:00:00Z", 1, 1, 2027),
            ("2027-06-01T00:00:00Z", 10, 11, 2027),
        ] {
            assert_eq!(year(month, day, time(now)), expected, "{month}/{day} at {now}");
        }
    }

    #[test]
    fn functions_date_the_first_messages_of_a_year() {
        let functions = functions_at(|| time("2026-12-31T19:00:00Z"));
        for (function, line, expected) in [
            ("parse_syslog", "<13>Jan  1 00:30:00 web app: x", "2026-12-31T19:00:00Z"),
            ("parse_syslog", "<13>Dec 31 23:30:00 web app: x", "2026-12-31T18:00:00Z"),
            (
                "parse_syslog",
                "<13>2026-01-01T00:30:00Z web app: x",
                "2026-01-01T00:30:00Z",
            ),
            (
                "parse_linux_authorization",
                "Jan  1 00:30:00 web sshd[1]: x",
                "2026-12-31T19:00:00Z",
            ),
            (
                "parse_klog",
                "I0101 00:30:00.000000 1 a.go:2] x",
                "2027-01-01T00:30:00Z",
            ),
        ] {
            let value = run(&functions, function, line).unwrap();
            assert_eq!(
                value.as_object().unwrap()["timestamp"],
                Value::from(time(expected)),
                "{line}"
            );
        }
    }

    #[test]
    fn other_results_are_those_of_the_library() {
        let (ours, library) = (vrl_functions(), vrl::stdlib::all());
        for function in ["parse_syslog", "parse_linux_authorization", "parse_klog"] {
            for line in [
                r#"<13>1 2026-01-02T03:04:05.000006+02:00 web app 42 ID7 [ex@1 a="b\"" c=""][empty] text"#,
                "<13>1 2026-01-02T03:04:05Z - - worker - - text",
                "<13>1 - web app 42 ID7 - no time",
                "<13>- web app: no time",
                "<34>Oct 11 22:14:15 web su[7]: failed",
                "Oct 11 2020 22:14:15 web su: failed",
                "<34>Feb 30 22:14:15 web su: failed",
                "E0505 17:59:40.692994   28133 main.go:70] text",
                "text",
                "",
            ] {
                assert_eq!(run(&ours, function, line), run(&library, function, line), "{line}");
            }
        }
    }
}

//! Decoding with a VRL program. The frame is the message; the final `.` is the event, or an array of events.

use std::sync::Arc;

use bytes::Bytes;
use qd_pipeline_model::{BuildError, LogSchema, Value};
use vrl::{
    compiler::{
        TargetValue, TimeZone,
        runtime::{Runtime, Terminate},
    },
    value::{ObjectMap, Secrets},
};

use super::{DecodeError, ParsedEvents};

#[derive(Clone)]
pub(super) struct Program {
    program: Arc<vrl::compiler::Program>,
    zone: TimeZone,
}

impl std::fmt::Debug for Program {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Program")
    }
}

impl Program {
    /// Compiles the program. Fails with the compiler's diagnostics, or on an unknown time zone.
    pub(super) fn compile(source: &str, timezone: Option<&str>) -> Result<Program, BuildError> {
        let zone = qd_pipeline_model::zone::parse(timezone).ok_or_else(|| {
            let name = timezone.unwrap_or_default();
            BuildError::at("decoding.vrl.timezone", format!("unknown time zone `{name}`"))
        })?;
        let compiled =
            qd_pipeline_limits::compile(source, crate::vrl_functions(), &Default::default(), &Default::default)
                .map_err(|found| BuildError::at("decoding.vrl.source", found.to_string()))?;
        Ok(Program {
            program: Arc::new(compiled.program),
            zone,
        })
    }

    pub(super) fn run(&self, frame: Bytes, schema: &LogSchema, out: &mut ParsedEvents) -> Result<(), DecodeError> {
        let mut value = Value::Object(ObjectMap::new());
        value.insert(&schema.message_key, Value::Bytes(frame));
        let mut target = TargetValue {
            value,
            metadata: Value::Object(ObjectMap::new()),
            secrets: Secrets::default(),
        };
        qd_pipeline_limits::run(&mut Runtime::default(), &mut target, &self.program, &self.zone).map_err(|error| {
            match error {
                Terminate::Abort(_) => DecodeError::Aborted(error.to_string()),
                Terminate::Error(_) | Terminate::Interrupted => DecodeError::Parsing {
                    codec: "VRL",
                    message: error.to_string(),
                },
            }
        })?;
        let values = match target.value {
            Value::Array(values) => values,
            one => vec![one],
        };
        for value in values {
            out.log(match value {
                Value::Object(_) => value,
                other => {
                    let mut value = Value::Object(ObjectMap::new());
                    value.insert(&schema.message_key, other);
                    value
                }
            });
        }
        Ok(())
    }
}

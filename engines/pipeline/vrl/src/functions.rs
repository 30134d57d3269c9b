//! The functions programs can call: VRL's library, and those of the pipeline.

use vrl::{diagnostic::Label, prelude::*, stdlib::ToUnixTimestamp};

use crate::enrichment;

pub(crate) fn all() -> Vec<Box<dyn Function>> {
    let mut all = qd_pipeline_codecs::vrl_functions();
    all.push(Box::new(Secret::Get));
    all.push(Box::new(Secret::Set));
    all.push(Box::new(Secret::Remove));
    all.push(Box::new(SetSemanticMeaning));
    all.extend(enrichment::functions::all());
    all
}

/// Returns all functions, with the infallible `to_unix_timestamp` of VRL before 0.38. Older programs do not handle its
/// error for nanoseconds.
pub(crate) fn older() -> Vec<Box<dyn Function>> {
    let mut all = all();
    let name = ToUnixTimestamp.identifier();
    all.retain(|f| f.identifier() != name);
    all.push(Box::new(OlderUnixTimestamp));
    all
}

/// Returns whether a program uses a function whose fallibility changed.
pub(crate) fn may_be_older(source: &str) -> bool {
    source.contains(ToUnixTimestamp.identifier())
}

#[derive(Debug, Clone, Copy)]
struct OlderUnixTimestamp;

impl Function for OlderUnixTimestamp {
    fn identifier(&self) -> &'static str {
        ToUnixTimestamp.identifier()
    }

    fn description(&self) -> &'static str {
        ToUnixTimestamp.description()
    }

    fn category(&self) -> &'static str {
        ToUnixTimestamp.category()
    }

    fn return_kind(&self) -> u16 {
        ToUnixTimestamp.return_kind()
    }

    fn parameters(&self) -> &'static [Parameter] {
        ToUnixTimestamp.parameters()
    }

    fn examples(&self) -> &'static [Example] {
        ToUnixTimestamp.examples()
    }

    fn compile(&self, state: &TypeState, context: &mut FunctionCompileContext, arguments: ArgumentList) -> Compiled {
        let call = ToUnixTimestamp.compile(state, context, arguments)?;
        Ok(OlderUnixTimestampCall(call).into())
    }
}

/// Wraps the library call as infallible. An out-of-range timestamp ends the program, like any unhandled error.
#[derive(Debug, Clone)]
struct OlderUnixTimestampCall(Box<dyn Expression>);

impl FunctionExpression for OlderUnixTimestampCall {
    fn resolve(&self, ctx: &mut Context<'_>) -> Resolved {
        self.0.resolve(ctx)
    }

    fn type_def(&self, _: &TypeState) -> TypeDef {
        TypeDef::integer().infallible()
    }
}

/// The functions for an event's secrets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Secret {
    Get,
    Set,
    Remove,
}

impl Function for Secret {
    fn identifier(&self) -> &'static str {
        match self {
            Secret::Get => "get_secret",
            Secret::Set => "set_secret",
            Secret::Remove => "remove_secret",
        }
    }

    fn description(&self) -> &'static str {
        match self {
            Secret::Get => "Returns the named secret of the event, or null.",
            Secret::Set => "Stores a secret in the event.",
            Secret::Remove => "Removes a secret from the event.",
        }
    }

    fn category(&self) -> &'static str {
        "Event"
    }

    fn warn_on_unused_result(&self) -> bool {
        *self == Secret::Get
    }

    fn return_kind(&self) -> u16 {
        match self {
            Secret::Get => kind::BYTES | kind::NULL,
            Secret::Set | Secret::Remove => kind::NULL,
        }
    }

    fn parameters(&self) -> &'static [Parameter] {
        const P: &[Parameter] = &[
            Parameter::required("key", kind::BYTES, "The secret's name."),
            Parameter::required("secret", kind::BYTES, "The secret."),
        ];
        if *self == Secret::Set { P } else { &P[..1] }
    }

    fn examples(&self) -> &'static [Example] {
        &[]
    }

    fn compile(&self, _: &TypeState, _: &mut FunctionCompileContext, arguments: ArgumentList) -> Compiled {
        let key = arguments.required("key");
        let call = match self {
            Secret::Get => SecretCall::Get(key),
            Secret::Set => SecretCall::Set(key, arguments.required("secret")),
            Secret::Remove => SecretCall::Remove(key),
        };
        Ok(call.into())
    }
}

#[derive(Debug, Clone)]
enum SecretCall {
    Get(Box<dyn Expression>),
    Set(Box<dyn Expression>, Box<dyn Expression>),
    Remove(Box<dyn Expression>),
}

impl FunctionExpression for SecretCall {
    fn resolve(&self, ctx: &mut Context<'_>) -> Resolved {
        match self {
            SecretCall::Get(key) => {
                let key = key.resolve(ctx)?;
                let secret = ctx.target().get_secret(&key.try_bytes_utf8_lossy()?);
                return Ok(secret.map_or(Value::Null, Value::from));
            }
            SecretCall::Set(key, secret) => {
                let (key, secret) = (key.resolve(ctx)?, secret.resolve(ctx)?);
                let (key, secret) = (key.try_bytes_utf8_lossy()?, secret.try_bytes_utf8_lossy()?);
                ctx.target_mut().insert_secret(&key, &secret);
            }
            SecretCall::Remove(key) => {
                let key = key.resolve(ctx)?;
                ctx.target_mut().remove_secret(&key.try_bytes_utf8_lossy()?);
            }
        }
        Ok(Value::Null)
    }

    fn type_def(&self, _: &TypeState) -> TypeDef {
        match self {
            SecretCall::Get(_) => TypeDef::bytes().add_null().infallible(),
            SecretCall::Set(..) | SecretCall::Remove(_) => TypeDef::null().infallible().impure(),
        }
    }
}

/// Accepted for compatibility with Vector. Has no effect, since this pipeline has no schemas.
#[derive(Debug, Clone, Copy)]
struct SetSemanticMeaning;

impl Function for SetSemanticMeaning {
    fn identifier(&self) -> &'static str {
        "set_semantic_meaning"
    }

    fn description(&self) -> &'static str {
        "Sets the semantic meaning of a field. Has no effect at run time."
    }

    fn warn_on_unused_result(&self) -> bool {
        false
    }

    fn category(&self) -> &'static str {
        "Event"
    }

    fn return_kind(&self) -> u16 {
        kind::NULL
    }

    fn parameters(&self) -> &'static [Parameter] {
        const P: &[Parameter] = &[
            Parameter::required("target", kind::ANY, "The field."),
            Parameter::required("meaning", kind::BYTES, "The semantic meaning."),
        ];
        P
    }

    fn examples(&self) -> &'static [Example] {
        &[]
    }

    fn compile(&self, state: &TypeState, ctx: &mut FunctionCompileContext, arguments: ArgumentList) -> Compiled {
        let query = arguments.required_query("target")?;
        arguments.required_literal("meaning", state)?;
        if query.external_path().is_none() {
            return Err(Box::new(ExpressionError::Error {
                message: "semantic meaning is not valid for local variables".to_owned(),
                labels: vec![Label::primary(
                    "this path must point to an event or metadata",
                    ctx.span(),
                )],
                notes: Vec::new(),
            }));
        }
        Ok(NoOp.into())
    }
}

#[derive(Debug, Clone)]
struct NoOp;

impl FunctionExpression for NoOp {
    fn resolve(&self, _: &mut Context<'_>) -> Resolved {
        Ok(Value::Null)
    }

    fn type_def(&self, _: &TypeState) -> TypeDef {
        TypeDef::null().infallible().impure()
    }
}

//! The hidden VRL function that applies a [`Check`] to an expression.
//!
//! A guarded expression is `NAME(index) -> || { expression }`. Unlike an argument, a closure may be fallible, so the
//! guard keeps the expression's type, constant value and side effects.

use std::{cell::Cell, sync::Arc};

use parking_lot::Mutex;
use vrl::{
    compiler::{TypeInfo, expression::Expr},
    prelude::*,
};

use crate::check::{Check, MAX_GROK_DELIMITERS};

/// The function's name. No source can spell it.
pub(crate) const NAME: &str = "limit check";
/// Stack for the deepest value that grok filters can build from a checked input. Only used pages are allocated.
const GROK_STACK_BYTES: usize = MAX_GROK_DELIMITERS * 4096;

thread_local! {
    /// The value of a first operand, until the guard of the second operand starts.
    static FIRST_OPERAND: Cell<Value> = const { Cell::new(Value::Null) };
}

/// The checks of one program, by index.
#[derive(Debug)]
pub(crate) struct GuardFunction(pub(crate) Vec<Check>);

impl Function for GuardFunction {
    fn identifier(&self) -> &'static str {
        NAME
    }

    fn description(&self) -> &'static str {
        "Fails if the value of the closure exceeds a limit."
    }

    fn category(&self) -> &'static str {
        "Debug"
    }

    fn return_kind(&self) -> u16 {
        kind::ANY
    }

    fn examples(&self) -> &'static [Example] {
        &[]
    }

    fn parameters(&self) -> &'static [Parameter] {
        const PARAMETERS: &[Parameter] = &[Parameter::required("index", kind::INTEGER, "The check to apply.")];
        PARAMETERS
    }

    fn closure(&self) -> Option<closure::Definition> {
        Some(closure::Definition {
            inputs: vec![closure::Input {
                parameter_keyword: "index",
                kind: Kind::integer(),
                variables: Vec::new(),
                output: closure::Output::Kind(Kind::any()),
                example: vrl::example! { title: NAME, source: "", result: Ok("") },
            }],
            is_iterator: false,
            supports_break: false,
        })
    }

    fn compile(&self, state: &TypeState, _: &mut FunctionCompileContext, arguments: ArgumentList) -> Compiled {
        let index = arguments.required_literal("index", state)?.as_integer();
        let check = index.and_then(|index| self.0.get(index as usize));
        let inner = arguments.required_closure()?.block.into_inner().pop();
        let (&check, inner) = check.zip(inner).ok_or(function::Error::ExpectedFunctionClosure)?;
        Ok(Box::new(Guard {
            check,
            inner: Arc::new(inner),
            type_cache: Arc::default(),
            constant_cache: Arc::default(),
        }))
    }
}

#[derive(Debug, Clone)]
struct Guard {
    check: Check,
    inner: Arc<Expr>,
    /// The last result of `type_info`. VRL computes the types of nested calls twice per level.
    type_cache: StateCache<TypeInfo>,
    constant_cache: StateCache<Option<Value>>,
}

/// A result and the type state for which it was computed.
type StateCache<T> = Arc<Mutex<Option<(TypeState, T)>>>;

impl Guard {
    fn cached<T: Clone>(&self, cache: &StateCache<T>, state: &TypeState, compute: impl FnOnce() -> T) -> T {
        if self.check != Check::None {
            return compute();
        }
        let mut cache = cache.lock();
        cache.take_if(|(cached, _)| cached != state);
        cache.get_or_insert_with(|| (state.clone(), compute())).1.clone()
    }

    fn resolve_checked(&self, ctx: &mut Context<'_>) -> Resolved {
        let first = FIRST_OPERAND.replace(Value::Null);
        let value = self.inner.resolve(ctx)?;
        self.check.apply(&value, &first).map_err(|error| error.to_string())?;
        match self.check {
            Check::FirstOperand | Check::Lz4 => FIRST_OPERAND.set(value.clone()),
            Check::SecondOperand => FIRST_OPERAND.set(vec![first, value.clone()].into()),
            // `buf_size` is evaluated between the data and `prepended_size`.
            Check::BufferSize => FIRST_OPERAND.set(first),
            _ => {}
        }
        Ok(value)
    }
}

impl Expression for Guard {
    fn resolve(&self, ctx: &mut Context<'_>) -> Resolved {
        if self.check == Check::GrokResult {
            // A result that is too deep must also be dropped on this stack.
            return stacker::grow(GROK_STACK_BYTES, || self.resolve_checked(ctx));
        }
        self.resolve_checked(ctx)
    }

    fn resolve_constant(&self, state: &TypeState) -> Option<Value> {
        let value = self.cached(&self.constant_cache, state, || self.inner.resolve_constant(state))?;
        self.check.apply(&value, &Value::Null).is_ok().then_some(value)
    }

    fn type_info(&self, state: &TypeState) -> TypeInfo {
        self.cached(&self.type_cache, state, || self.inner.type_info(state))
    }
}

/// Removes the guard's name from an error message. A limit error keeps its position in the source.
pub(crate) fn clean_message(message: &mut String) {
    let prefix = format!("function call error for \"{NAME}\" ");
    while let Some(start) = message.find(&prefix) {
        let rest = &message[start + prefix.len()..];
        let position = match rest.split_once("): ") {
            Some((_, cause)) if start > 0 || !is_limit_error(cause) => rest.len() - cause.len(),
            _ => 0,
        };
        message.replace_range(start..start + prefix.len() + position, "");
    }
}

fn is_limit_error(cause: &str) -> bool {
    !cause.starts_with("function call error") && cause.contains("the limit of")
}

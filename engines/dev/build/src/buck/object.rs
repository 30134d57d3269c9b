//! The one Starlark value type on which the prelude builds rules, providers, labels, artifacts and selectors.

#![allow(unsafe_code, reason = "starlark's derive macros implement unsafe traits")]

use std::{cell::Cell, fmt, hash::Hash, sync::OnceLock};

use allocative::Allocative;
use starlark::{
    any::ProvidesStaticType,
    collections::StarlarkHasher,
    eval::{Arguments, Evaluator, ParametersSpec},
    typing::Ty,
    values::{
        Freeze, FreezeResult, Freezer, FrozenValue, Heap, NoSerialize, StarlarkValue, Trace, Value, ValueError,
        ValueLike,
        dict::{AllocDict, DictRef},
        starlark_value,
    },
};

/// The kind of a placeholder for something of buck2 that we lack. Its field `_reason` explains that.
const UNSUPPORTED: &str = "unsupported";

thread_local! {
    /// A placeholder that was used as a condition. Starlark's truth test cannot fail, so the error is raised later.
    static TESTED_PLACEHOLDER: Cell<Option<String>> = const { Cell::new(None) };
}

/// Fails if a placeholder was used as a condition since the last call.
pub(crate) fn check_conditions() -> anyhow::Result<()> {
    match TESTED_PLACEHOLDER.take() {
        Some(reason) => anyhow::bail!("a condition depends on the {reason}"),
        None => Ok(()),
    }
}

/// The part of an object that holds no Starlark values.
#[derive(Debug)]
pub(crate) struct Identity {
    /// The result of `type()`.
    pub(crate) kind: String,
    /// Objects of one kind are equal if they have the same key. An object without one is not hashable.
    key: Option<String>,
    /// The first global variable that a rule or provider was assigned to.
    name: OnceLock<String>,
}

/// A value whose attributes are the entries of a dictionary.
///
/// The entry `_call` makes it callable, as `_call(object, args, kwargs)`. The entry `_items` supports `[]` and `in`.
#[derive(Debug, Trace, NoSerialize, ProvidesStaticType, Allocative)]
pub(crate) struct Object<V> {
    #[trace(unsafe_ignore)]
    #[allocative(skip)]
    identity: Identity,
    fields: V,
}

pub(crate) fn allocate<'v>(heap: &'v Heap, kind: &str, fields: Value<'v>, key: Option<&str>) -> Value<'v> {
    let identity = Identity {
        kind: kind.into(),
        key: key.map(Into::into),
        name: OnceLock::new(),
    };
    heap.alloc_complex(Object { identity, fields })
}

pub(crate) fn identity<'v>(value: Value<'v>) -> Option<&'v Identity> {
    let frozen = || {
        value
            .downcast_ref::<Object<FrozenValue>>()
            .map(|object| &object.identity)
    };
    value
        .downcast_ref::<Object<Value<'v>>>()
        .map(|object| &object.identity)
        .or_else(frozen)
}

impl<'v, V: ValueLike<'v>> Object<V> {
    fn field(&self, name: &str) -> Option<Value<'v>> {
        DictRef::from_value(self.fields.to_value())?.get_str(name)
    }

    /// Returns the reason, if this is a placeholder.
    fn unsupported_reason(&self) -> Option<&'v str> {
        self.field("_reason")
            .filter(|_| self.identity.kind == UNSUPPORTED)?
            .unpack_str()
    }

    fn check_supported(&self) -> starlark::Result<()> {
        match self.unsupported_reason() {
            Some(reason) => Err(anyhow::anyhow!("{reason}").into()),
            None => Ok(()),
        }
    }

    /// Returns this placeholder as the result of an operation on it, or `None` for any other object.
    fn propagate(&self, heap: &'v Heap) -> Option<Value<'v>> {
        self.unsupported_reason()
            .map(|_| allocate(heap, UNSUPPORTED, self.fields.to_value(), self.identity.key.as_deref()))
    }

    /// Returns the sum as a selector, whose parts are added once the configuration is known.
    fn concatenate(&self, other: Value<'v>, is_first: bool, heap: &'v Heap) -> Option<starlark::Result<Value<'v>>> {
        let selector = |fields| allocate(heap, "selector", fields, None);
        if let Some(placeholder) = self.propagate(heap) {
            return Some(Ok(placeholder));
        }
        (self.identity.kind == "selector").then(|| {
            let this = selector(self.fields.to_value());
            let parts = if is_first { (this, other) } else { (other, this) };
            Ok(selector(heap.alloc(AllocDict([("_parts", parts)]))))
        })
    }
}

impl Freeze for Object<Value<'_>> {
    type Frozen = Object<FrozenValue>;

    fn freeze(self, freezer: &Freezer) -> FreezeResult<Self::Frozen> {
        Ok(Object {
            identity: self.identity,
            fields: freezer.freeze(self.fields)?,
        })
    }
}

impl<V> fmt::Display for Object<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Identity { kind, key, name } = &self.identity;
        f.write_str(name.get().or(key.as_ref()).unwrap_or(kind))
    }
}

#[starlark_value(type = "object")]
impl<'v, V: ValueLike<'v>> StarlarkValue<'v> for Object<V>
where
    Self: ProvidesStaticType<'v>,
{
    type Canonical = Object<Value<'v>>;

    fn get_attr(&self, name: &str, heap: &'v Heap) -> Option<Value<'v>> {
        self.field(name).or_else(|| self.propagate(heap))
    }

    fn to_bool(&self) -> bool {
        if let Some(reason) = self.unsupported_reason() {
            TESTED_PLACEHOLDER.set(Some(reason.into()));
        }
        true
    }

    fn iterate_collect(&self, _: &'v Heap) -> starlark::Result<Vec<Value<'v>>> {
        self.check_supported()?;
        ValueError::unsupported(self, "(iter)")
    }

    fn dir_attr(&self) -> Vec<String> {
        let fields = DictRef::from_value(self.fields.to_value());
        fields
            .iter()
            .flat_map(|fields| fields.keys().map(Value::to_str))
            .collect()
    }

    fn invoke(
        &self,
        me: Value<'v>,
        arguments: &Arguments<'v, '_>,
        eval: &mut Evaluator<'v, '_, '_>,
    ) -> starlark::Result<Value<'v>> {
        let Some(function) = self.field("_call") else {
            return ValueError::unsupported(self, "call()");
        };
        let signature = ParametersSpec::<Value<'v>>::new_parts("call", [], [], true, [], true);
        let [args, kwargs] = signature
            .collect_into(arguments, eval.heap())?
            .map(|v| v.unwrap_or(Value::new_none()));
        eval.eval_function(function, &[me, args, kwargs], &[])
    }

    fn at(&self, index: Value<'v>, heap: &'v Heap) -> starlark::Result<Value<'v>> {
        if let Some(placeholder) = self.propagate(heap) {
            return Ok(placeholder);
        }
        if !self.is_in(index)? {
            return Err(anyhow::anyhow!("`{self}` has no provider `{index}`").into());
        }
        self.field("_items").unwrap_or(Value::new_none()).at(index, heap)
    }

    fn is_in(&self, other: Value<'v>) -> starlark::Result<bool> {
        self.check_supported()?;
        self.field("_items")
            .map_or_else(|| ValueError::unsupported(self, "[]"), |items| items.is_in(other))
    }

    fn add(&self, other: Value<'v>, heap: &'v Heap) -> Option<starlark::Result<Value<'v>>> {
        self.concatenate(other, true, heap)
    }

    fn radd(&self, other: Value<'v>, heap: &'v Heap) -> Option<starlark::Result<Value<'v>>> {
        self.concatenate(other, false, heap)
    }

    fn equals(&self, other: Value<'v>) -> starlark::Result<bool> {
        if !other.is_none() {
            self.check_supported()?;
        }
        let Identity { kind, key, .. } = &self.identity;
        Ok(key.is_some() && identity(other).is_some_and(|other| other.kind == *kind && other.key == *key))
    }

    fn write_hash(&self, hasher: &mut StarlarkHasher) -> starlark::Result<()> {
        self.check_supported()?;
        self.identity
            .key
            .as_ref()
            .ok_or_else(|| anyhow::anyhow!("`{self}` is not hashable"))?
            .hash(hasher);
        Ok(())
    }

    fn export_as(&self, name: &str, _: &mut Evaluator<'v, '_, '_>) -> starlark::Result<()> {
        if matches!(self.identity.kind.as_str(), "rule" | "provider_callable") {
            self.identity.name.get_or_init(|| name.into());
        }
        Ok(())
    }

    fn eval_type(&self) -> Option<Ty> {
        Some(Ty::any())
    }
}

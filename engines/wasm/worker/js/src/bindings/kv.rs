//! The native functions of a KV namespace.

use std::rc::Rc;

use rquickjs::{Ctx, Exception, Object, Result, convert::List, function::Func};

use super::Store;
use crate::runtime::{Binary, Text};
use crate::storage::{Error, KvEntry, KvNamespace, PutOptions};

/// Returns the object that `kv.js` calls.
pub(super) fn natives<'js>(ctx: &Ctx<'js>, store: Rc<Store<KvNamespace>>) -> Result<Object<'js>> {
    let natives = Object::new(ctx.clone())?;
    let convert = |entry: Option<KvEntry>| entry.map(|entry| List((Binary(entry.value), entry.metadata)));
    let shared = Rc::clone(&store);
    let get = move |ctx: Ctx<'js>, key: Text, cache_ttl: Option<i64>| {
        shared
            .with(|kv| kv.get(&key.0, cache_ttl))
            .map(convert)
            .map_err(|error| throw(&ctx, "GET", &error))
    };
    natives.set("get", Func::from(get))?;
    let shared = Rc::clone(&store);
    let get_many = move |ctx: Ctx<'js>, keys: Vec<Text>, cache_ttl: Option<i64>| {
        let keys = Vec::from_iter(keys.into_iter().map(|key| key.0));
        let entries = shared
            .with(|kv| kv.get_many(&keys, cache_ttl))
            .map_err(|error| throw(&ctx, "GET_BULK", &error))?;
        Result::Ok(Vec::from_iter(entries.into_iter().map(convert)))
    };
    natives.set("getMany", Func::from(get_many))?;
    let shared = Rc::clone(&store);
    let put = move |ctx: Ctx<'js>, key: Text, value: Binary, expiration, expiration_ttl, metadata| {
        let options = PutOptions {
            expiration,
            expiration_ttl,
            metadata,
        };
        shared
            .with(|kv| kv.put(&key.0, &value.0, &options))
            .map_err(|error| throw(&ctx, "PUT", &error))
    };
    natives.set("put", Func::from(put))?;
    let shared = Rc::clone(&store);
    let delete = move |ctx: Ctx<'js>, key: Text| {
        shared
            .with(|kv| kv.delete(&key.0))
            .map_err(|error| throw(&ctx, "DELETE", &error))
    };
    natives.set("delete", Func::from(delete))?;
    let list = move |ctx: Ctx<'js>, prefix: Text, limit: Option<i64>, cursor: Text| {
        let page = store
            .with(|kv| kv.list(&prefix.0, limit, &cursor.0))
            .map_err(|error| throw(&ctx, "GET", &error))?;
        let keys = page
            .keys
            .into_iter()
            .map(|key| List((key.name, key.expiration, key.metadata)));
        Result::Ok(List((Vec::from_iter(keys), page.cursor)))
    };
    natives.set("list", Func::from(list))?;
    Ok(natives)
}

fn throw(ctx: &Ctx<'_>, method: &str, error: &Error) -> rquickjs::Error {
    Exception::throw_message(ctx, &format!("KV {method} failed: {error}"))
}

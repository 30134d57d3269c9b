//! `qd worker kv`. Its JSON is wrangler's.

use std::{fmt::Display, fs::File, io::Read, path::Path};

use base64::{Engine, prelude::BASE64_STANDARD_NO_PAD};
use qd_command::{Failure, output};
use qd_worker::{
    KvBinding,
    storage::{KvNamespace, PutOptions},
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::args::{BulkCommand, KeyCommand, KvCommand, NamespaceArgs, NamespaceCommand, PutArgs};

const MAX_VALUE_BYTES: u64 = 25 << 20;
const MAX_BULK_BYTES: u64 = 1 << 30;

/// An item of the file of `bulk put`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BulkEntry {
    key: String,
    value: String,
    #[serde(default)]
    base64: bool,
    expiration: Option<i64>,
    expiration_ttl: Option<i64>,
    metadata: Option<Value>,
}

pub(super) fn run(command: &KvCommand) -> Result<(), Failure> {
    match command {
        KvCommand::Key(KeyCommand::Put(args)) => put(args),
        KvCommand::Key(KeyCommand::Get { key, text, namespace }) => {
            let entry = open(namespace)?.get(key, None).map_err(Failure::failed)?;
            let entry = entry.ok_or_else(|| Failure::failed(format!("key `{key}` not found")))?;
            if *text {
                output::print_data(&format!("{}\n", String::from_utf8_lossy(&entry.value)));
            } else {
                output::print_data(&entry.value);
            }
            Ok(())
        }
        KvCommand::Key(KeyCommand::List { prefix, namespace, .. }) => {
            list(&open(namespace)?, prefix.as_deref().unwrap_or_default())
        }
        KvCommand::Key(KeyCommand::Delete { key, namespace }) => open(namespace)?.delete(key).map_err(Failure::failed),
        KvCommand::Bulk(BulkCommand::Put { file, namespace }) => bulk_put(file, namespace),
        KvCommand::Bulk(BulkCommand::Delete { file, namespace, .. }) => bulk_delete(file, namespace),
        KvCommand::Namespace(NamespaceCommand::List { data, .. }) => {
            let namespaces = data.read_project()?.namespaces.into_iter();
            output::print_json(&Value::from_iter(
                namespaces.map(|kv| json!({"id": kv.id, "title": kv.binding})),
            ));
            Ok(())
        }
    }
}

fn open(args: &NamespaceArgs) -> Result<KvNamespace, Failure> {
    let project = args.data.read_project()?;
    let wanted = args.binding.as_ref().or(args.namespace_id.as_ref());
    let wanted = wanted.map_or("", String::as_str);
    let name = |kv: &KvBinding| if args.binding.is_some() { &kv.binding } else { &kv.id }.clone();
    let Some(binding) = project.namespaces.iter().find(|kv| name(kv) == wanted) else {
        let known = Vec::from_iter(project.namespaces.iter().map(name));
        return Err(super::not_found("KV namespace", wanted, &known, "kv_namespaces"));
    };
    project.open_namespace(binding).map_err(Failure::failed)
}

fn put(args: &PutArgs) -> Result<(), Failure> {
    let metadata = args.metadata.as_deref().map(serde_json::from_str::<Value>).transpose();
    let metadata = metadata.map_err(|error| Failure::usage(format!("invalid --metadata: {error}")))?;
    let options = PutOptions {
        expiration: args.expiration,
        expiration_ttl: args.ttl,
        metadata: metadata.map(|json| json.to_string()),
    };
    let value = match &args.path {
        Some(path) => read(path, MAX_VALUE_BYTES)?,
        None => args.value.clone().unwrap_or_default().into_bytes(),
    };
    open(&args.namespace)?
        .put(&args.key, &value, &options)
        .map_err(Failure::failed)
}

fn list(namespace: &KvNamespace, prefix: &str) -> Result<(), Failure> {
    let (mut keys, mut next) = (Vec::new(), Some(String::new()));
    while let Some(cursor) = next {
        let page = namespace.list(prefix, None, &cursor).map_err(Failure::failed)?;
        for key in page.keys {
            let mut item = json!({"name": key.name});
            if let Some(expiration) = key.expiration {
                item["expiration"] = expiration.into();
            }
            // JavaScript can store JSON that serde rejects, such as a lone surrogate. It is then shown as a string.
            if let Some(metadata) = key.metadata {
                item["metadata"] = serde_json::from_str(&metadata).unwrap_or_else(|_| metadata.clone().into());
            }
            keys.push(item);
        }
        next = page.cursor;
    }
    output::print_json(&Value::from(keys));
    Ok(())
}

fn bulk_put(file: &Path, namespace: &NamespaceArgs) -> Result<(), Failure> {
    let items = serde_json::from_slice::<Vec<BulkEntry>>(&read(file, MAX_BULK_BYTES)?);
    let mut entries = Vec::new();
    for item in items.map_err(|error| unreadable(file, error))? {
        let value = if item.base64 {
            let digits = item.value.replace(['\r', '\n'], "");
            let decoded = BASE64_STANDARD_NO_PAD.decode(digits.trim_end_matches('='));
            decoded.map_err(|_| unreadable(file, format!("the value of `{}` is invalid base64", item.key)))?
        } else {
            item.value.into_bytes()
        };
        let options = PutOptions {
            expiration: item.expiration,
            expiration_ttl: item.expiration_ttl,
            metadata: item.metadata.map(|json| json.to_string()),
        };
        entries.push((item.key, value, options));
    }
    open(namespace)?.put_many(&entries).map_err(Failure::failed)
}

fn bulk_delete(file: &Path, namespace: &NamespaceArgs) -> Result<(), Failure> {
    let items = serde_json::from_slice::<Vec<Value>>(&read(file, MAX_BULK_BYTES)?);
    let mut keys = Vec::new();
    for (index, item) in items.map_err(|error| unreadable(file, error))?.iter().enumerate() {
        let invalid = || {
            unreadable(
                file,
                format!("item {index} is invalid: expected a key, or an object with a `name`"),
            )
        };
        keys.push(
            item.get("name")
                .unwrap_or(item)
                .as_str()
                .ok_or_else(invalid)?
                .to_owned(),
        );
    }
    open(namespace)?.delete_many(&keys).map_err(Failure::failed)
}

fn read(path: &Path, max_bytes: u64) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(max_bytes + 1).read_to_end(&mut bytes)) {
        Ok(size) if size as u64 > max_bytes => {
            Err(unreadable(path, format!("it is larger than {} MiB", max_bytes >> 20)))
        }
        Ok(_) => Ok(bytes),
        Err(error) => Err(unreadable(path, error)),
    }
}

fn unreadable(path: &Path, cause: impl Display) -> Failure {
    Failure::failed(format!("cannot read {}: {cause}", path.display()))
}

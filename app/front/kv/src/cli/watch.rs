//! `qd kv watch`.

use qd_command::{
    Failure,
    filter::{self, JsonFields},
    output::{print_data, print_json},
    rows::StreamFilter,
};
use qd_core::Timestamp;
use qd_kv_model::Ts;
use qd_kv_view::prefix_end;
use qd_kv_wire::rest;
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::admin::try_endpoints;
use super::args::{WatchArgs, WatchStart};

fn print_change(a: &WatchArgs, filter: &mut StreamFilter, key: &[u8], value: Option<&[u8]>, at: u64) {
    let object = value.and_then(|stored| a.values.object(stored, &a.kind, &a.store));
    let decoded = object.map(|object| object.to_string());
    let value = decoded.map(String::into_bytes).or_else(|| value.map(<[u8]>::to_vec));
    let value = value.map(|value| crate::secrets::redact_value(key, value));
    let value = value.as_deref();
    if !filter.accepts(&JsonFields(&a.kind.fields(key, value))) {
        return;
    }
    match value {
        _ if a.store.at.json => {
            let mut line = a.kind.json(key, value);
            line["at"] = json!(at);
            print_json(&line);
        }
        Some(value) => print_data(&format!("put\t{}\t{}\n", a.kind.cell(key), a.kind.cell(value))),
        None => print_data(&format!("delete\t{}\n", a.kind.cell(key))),
    }
}

fn handle_event(a: &WatchArgs, filter: &mut StreamFilter, line: &[u8]) -> Result<(), Failure> {
    let line: Value = serde_json::from_slice(line).map_err(Failure::failed)?;
    let bytes = |name: &str| hex::decode(line[name].as_str()?).ok();
    match (line["error"].as_str(), bytes("key")) {
        (Some(why), _) => return Err(Failure::failed(why)),
        (_, Some(key)) => {
            let at = line["at"].as_u64().unwrap_or(0);
            print_change(a, filter, &key, bytes("value").as_deref(), at);
        }
        _ if a.store.at.json => print_json(&line),
        _ if line["missed"] == true => print_data("missed\n"),
        _ => {}
    }
    Ok(())
}

pub(super) fn run(a: &WatchArgs) -> Result<(), Failure> {
    let prefix = a.kind.read(&a.prefix)?;
    let mut filter = StreamFilter::new(&a.only, &super::data::filter_schema())?;
    if filter.is_done() {
        return Ok(());
    }
    let since = match &a.since {
        None => None,
        Some(WatchStart::Version(version)) => Some(*version),
        Some(WatchStart::Time(_)) if a.store.etcd.is_some() => {
            return Err(Failure::usage(
                "invalid --since: expected a revision, because etcd does not store the time of a change",
            ));
        }
        Some(WatchStart::Time(time)) => {
            let unix_time = time.resolve(filter::now().at).since(Timestamp(0));
            Some(Ts::compose(unix_time.as_millis() as u64, 0).0)
        }
    };
    super::runtime(1)?.block_on(async {
        if let Some(etcd) = a.store.etcd(a.kind.space())? {
            let done = Notify::new();
            let changed = |key: &[u8], value: Option<&[u8]>, at| {
                print_change(a, &mut filter, key, value, at);
                if filter.is_done() {
                    done.notify_one();
                }
            };
            return tokio::select! {
                biased;
                () = done.notified() => Ok(()),
                error = etcd.watch(&prefix, since, changed, qd_command::output::print_stderr) => Err(super::store::etcd_failure(error)),
            };
        }
        // To the server, zero means from now on.
        let path = format!(
            "/watch?raw={}&start={}&end={}&since={}",
            u8::from(a.kind.raw),
            hex::encode(&prefix),
            hex::encode(prefix_end(&prefix)),
            since.map_or(0, |ts| ts.max(1))
        );
        let mut body = try_endpoints(&a.store.at, async |channel| rest::open(channel, &path, None).await).await?;
        let mut line = Vec::new();
        while let Ok(Some(chunk)) = body.next().await {
            for part in chunk.split_inclusive(|b| *b == b'\n') {
                line.extend_from_slice(part);
                if part.ends_with(b"\n") {
                    handle_event(a, &mut filter, &std::mem::take(&mut line))?;
                    if filter.is_done() {
                        return Ok(());
                    }
                }
            }
        }
        Err(Failure::failed("the cluster closed the connection"))
    })
}

//! The store behind `caches`. `cache.js` decides what is stored and how it is served.
//!
//! The entries belong to the Worker's thread, so they outlive an isolate but not a reload. They do not count towards
//! the isolate's memory limit. Bodies are stored as they would be sent, with their `Content-Encoding`.

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap},
    time::Instant,
};

use bytes::Bytes;
use futures::{StreamExt, stream};
use qd_worker_model::{Body, NetworkError, Response};
use rquickjs::{Ctx, Function, Object, Result, Value, convert::List, function::Func};

use crate::{
    fetch::{Fetched, export_body, join_headers, split_headers},
    runtime::{Extension, Reservation, Text, scope},
};

const MAX_TOTAL_BYTES: usize = 64 << 20;
const MAX_BODY_BYTES: usize = 32 << 20;
/// The approximate size of an entry without its key, header fields and body.
const ENTRY_OVERHEAD: usize = 256;
const CHUNK_BYTES: usize = 64 << 10;

pub(crate) const EXTENSIONS: &[Extension] = &[Extension {
    name: "cache",
    source: include_str!("cache.js"),
    globals: &["Cache", "CacheStorage", "caches"],
    natives: register,
}];

fn register(native: &Object<'_>) -> Result<()> {
    native.set("put", Func::from(put))?;
    native.set("find", Func::from(find))?;
    native.set("read", Func::from(read))?;
    native.set(
        "remove",
        Func::from(|key: Text| STORE.with_borrow_mut(|store| drop(store.remove(&key.0)))),
    )
}

struct Entry {
    status: u16,
    headers: String,
    body: Bytes,
    stored: Instant,
    /// The time for which it is served, in seconds.
    lifetime: f64,
    /// Its key in [`Store::order`].
    last_use: u64,
}

impl Entry {
    fn size(&self, key: &str) -> usize {
        2 * key.len() + self.headers.len() + self.body.len() + ENTRY_OVERHEAD
    }
}

#[derive(Default)]
struct Store {
    entries: HashMap<String, Entry>,
    /// The keys, the least recently used first.
    order: BTreeMap<u64, String>,
    uses: u64,
    bytes: usize,
}

thread_local! {
    static STORE: RefCell<Store> = RefCell::default();
}

impl Store {
    fn remove(&mut self, key: &str) -> Option<Entry> {
        let entry = self.entries.remove(key)?;
        self.order.remove(&entry.last_use);
        self.bytes -= entry.size(key);
        Some(entry)
    }

    /// Stores an entry as the most recently used one, and evicts others to make room.
    fn insert(&mut self, key: String, mut entry: Entry) {
        self.remove(&key);
        self.uses += 1;
        entry.last_use = self.uses;
        self.bytes += entry.size(&key);
        self.order.insert(self.uses, key.clone());
        self.entries.insert(key, entry);
        while self.bytes > MAX_TOTAL_BYTES
            && let Some((_, oldest)) = self.order.pop_first()
        {
            self.remove(&oldest);
        }
    }
}

/// Reads a whole body, unless it exceeds [`MAX_BODY_BYTES`].
async fn collect(body: Body) -> std::result::Result<Option<Bytes>, NetworkError> {
    let mut chunks = match body {
        Body::Empty => stream::empty().boxed(),
        Body::Full(data) => stream::iter([Ok(data)]).boxed(),
        Body::Stream { chunks, .. } => chunks,
    };
    let (mut data, mut _memory) = (Vec::new(), Reservation::new(0));
    while let Some(chunk) = chunks.next().await.transpose()? {
        if data.len() + chunk.len() > MAX_BODY_BYTES {
            return Ok(None);
        }
        data.extend_from_slice(&chunk);
        drop(_memory);
        _memory = Reservation::new(data.len());
    }
    Ok(Some(data.into_boxed_slice().into()))
}

/// Stores a response once its body is complete. The callback receives false if that is too large.
fn put<'js>(
    key: Text,
    List((status, headers, body, is_encoded)): List<(u16, Text, Value<'js>, bool)>,
    lifetime: f64,
    callback: Function<'js>,
) -> Result<u64> {
    let (headers, body) = export_body(headers, body, is_encoded)?;
    scope::spawn(callback, async move {
        let body = collect(body).await?;
        STORE.with_borrow_mut(|store| {
            // An older response must not be served in place of one that was too large.
            store.remove(&key.0);
            let Some(body) = body else { return Ok(false) };
            let entry = Entry {
                status,
                headers: join_headers(&headers),
                body,
                stored: Instant::now(),
                lifetime,
                last_use: 0,
            };
            store.insert(key.0, entry);
            Ok(true)
        })
    })
}

/// The status, the header fields, the size of the body and the seconds since it was stored.
type Summary = List<(u16, String, usize, f64)>;

/// Looks up an entry that has not expired, and marks it as used.
fn find(ctx: Ctx<'_>, key: Text) -> Result<Option<Summary>> {
    // Like all I/O, this is not allowed in global scope.
    scope::outbound(&ctx)?;
    Ok(STORE.with_borrow_mut(|store| {
        let entry = store.remove(&key.0)?;
        let age = Some(entry.stored.elapsed().as_secs_f64()).filter(|age| *age < entry.lifetime)?;
        let summary = List((entry.status, entry.headers.clone(), entry.body.len(), age));
        store.insert(key.0, entry);
        Some(summary)
    }))
}

/// Returns a response whose body consists of `parts`. Each is a text, followed by a range of the stored body.
fn read(key: Text, status: u16, headers: Text, parts: Vec<List<(Text, usize, usize)>>) -> Fetched {
    let stored = STORE.with_borrow(|store| store.entries.get(&key.0).map(|entry| entry.body.clone()));
    let stored = stored.unwrap_or_default();
    let mut chunks = Vec::new();
    for List((text, start, end)) in parts {
        chunks.push(Bytes::from(text.0));
        let range = stored.get(start..end).unwrap_or_default();
        chunks.extend(range.chunks(CHUNK_BYTES).map(|chunk| stored.slice_ref(chunk)));
    }
    chunks.retain(|chunk| !chunk.is_empty());
    let body = match chunks.iter().map(|chunk| chunk.len() as u64).sum() {
        0 => Body::Empty,
        length => Body::Stream {
            length: Some(length),
            chunks: stream::iter(chunks).map(Ok).boxed(),
        },
    };
    Fetched(Response {
        status,
        reason: String::new(),
        headers: split_headers(headers, true),
        body,
    })
}

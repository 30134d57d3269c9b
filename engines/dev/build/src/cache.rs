//! The flags and `TURBO_*` variables that decide which caches a build reads and writes.

use std::{path::Path, sync::Arc, time::Duration};

use qd_build_graph::{CancelToken, Digest, PlanError, RemoteCache, RemoteError, RunOptions};

use crate::turbo::LocalCacheSettings;
use crate::{BuildRequest, variables};

/// The size limit for `TURBO_CACHE_MAX_SIZE=0`, which turns eviction off.
const UNLIMITED_SIZE: u64 = u64::MAX / 2;

/// The permitted operations on one cache.
#[derive(Clone, Copy, Default)]
struct Access {
    reads: bool,
    writes: bool,
}

/// Parses a value such as `local:rw,remote:r` into the local and the remote access. An omitted cache is off.
fn parse(text: &str) -> Result<[Access; 2], String> {
    let mut caches = [None; 2];
    for item in text.split(',').filter(|_| !text.is_empty()) {
        let (index, actions) = match item.split_once(':') {
            Some(("local", actions)) => (0, actions),
            Some(("remote", actions)) => (1, actions),
            _ => return Err(format!("expected `local:` or `remote:` at the start of `{item}`")),
        };
        let (reads, writes) = (actions.contains('r'), actions.contains('w'));
        if !matches!(actions, "" | "r" | "w" | "rw" | "wr") {
            return Err(format!("expected r, w, rw or nothing after the colon in `{item}`"));
        } else if caches[index].replace(Access { reads, writes }).is_some() {
            return Err(format!("`{item}` names a cache for the second time"));
        }
    }
    Ok(caches.map(Option::unwrap_or_default))
}

/// Validates the value of `--cache`.
pub(crate) fn parse_flag(text: &str) -> Result<String, String> {
    parse(text).map(|_| text.to_owned())
}

/// Applies a request's cache settings to `options`, which already has its servers. Returns the warnings.
///
/// A flag replaces its variable, and that replaces the project's setting. Different settings all apply, so
/// none can permit what another forbids.
pub(crate) fn configure(
    request: &BuildRequest,
    reads_variables: bool,
    project: &LocalCacheSettings,
    options: &mut RunOptions,
) -> Result<Vec<String>, PlanError> {
    let flags = &request.options;
    let raw = |name: &str| request.variable(name).filter(|_| reads_variables);
    let variable = |name: &str| raw(name).filter(|value| !value.is_empty());
    let invalid = |name: &str, cause: String| PlanError::new(format!("invalid {name}: {cause}"));
    let warnings = if reads_variables {
        variables::warnings(request)
    } else {
        Vec::new()
    };
    let is_on = |name: &str| match variable(name).as_deref() {
        None | Some("false" | "0") => Ok(false),
        Some("true" | "1") => Ok(true),
        Some(_) => Err(invalid(name, "expected true, 1, false or 0".to_owned())),
    };

    let text = flags.cache.clone().or_else(|| raw("TURBO_CACHE"));
    let caches = parse(text.as_deref().unwrap_or("local:rw,remote:rw"));
    let [mut local, mut remote] = caches.map_err(|cause| invalid("TURBO_CACHE", cause))?;
    if is_on("TURBO_REMOTE_ONLY")? {
        local = Access::default();
    }
    remote.writes &= !(flags.remote_cache_read_only || is_on("TURBO_REMOTE_CACHE_READ_ONLY")?);
    let server = options.remote_cache.take();
    if server.is_none() && options.remote_executor.is_none() {
        remote = Access::default();
    }
    options.remote_cache = server
        .filter(|_| remote.reads || remote.writes)
        .map(|server| Arc::new(RestrictedCache { server, access: remote }) as _);
    options.force = flags.force || is_on("TURBO_FORCE")? || !(local.reads || remote.reads);
    options.no_cache = flags.no_cache || !(local.writes || remote.writes);
    options.writes_action_cache = remote.writes;
    options.remote_only |= flags.remote_only;
    options.lists_outputs &= flags.summarize.map_or_else(|| is_on("TURBO_RUN_SUMMARY"), Ok)?;
    (options.reads_local_cache, options.writes_local_cache) = (local.reads, local.writes);

    let directory = variable("TURBO_CACHE_DIR")
        .or(project.directory.clone())
        .map(Into::into);
    if let Some(directory) = flags.cache_dir.clone().or(directory) {
        options.cache_directory = directory;
    }
    if let Some(size) = flags.cache_max_size {
        options.max_cache_size = size;
    } else if let Some(text) = variable("TURBO_CACHE_MAX_SIZE").or(project.max_size.clone()) {
        let size = text.parse::<qd_core::Bytes>();
        let size = size
            .map_err(|error| invalid("TURBO_CACHE_MAX_SIZE or `cacheMaxSize`", error.to_string()))?
            .0;
        options.max_cache_size = if size == 0 { UNLIMITED_SIZE } else { size };
    }
    if let Some(text) = variable("TURBO_CACHE_MAX_AGE").or(project.max_age.clone()) {
        let age = qd_core::units::parse_duration(&text);
        let age = age.map_err(|error| invalid("TURBO_CACHE_MAX_AGE or `cacheMaxAge`", error.to_string()))?;
        options.max_cache_age = Some(age).filter(|age| !age.is_zero());
    }
    Ok(warnings)
}

/// A remote cache that sends only the permitted requests.
struct RestrictedCache {
    server: Arc<dyn RemoteCache>,
    access: Access,
}

impl RemoteCache for RestrictedCache {
    fn contains(&self, key: &Digest, cancel: &CancelToken) -> Result<bool, RemoteError> {
        Ok(self.access.reads && self.server.contains(key, cancel)?)
    }

    fn get(&self, key: &Digest, destination: &Path, cancel: &CancelToken) -> Result<bool, RemoteError> {
        Ok(self.access.reads && self.server.get(key, destination, cancel)?)
    }

    fn put(&self, key: &Digest, archive: &Path, duration: Duration, cancel: &CancelToken) -> Result<(), RemoteError> {
        if self.access.writes {
            self.server.put(key, archive, duration, cancel)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// A server that records `r` for each lookup and `w` for each upload.
    #[derive(Default)]
    struct Server(Mutex<String>);

    impl RemoteCache for Server {
        fn contains(&self, _: &Digest, _: &CancelToken) -> Result<bool, RemoteError> {
            self.0.lock().push('r');
            Ok(false)
        }

        fn get(&self, key: &Digest, _: &Path, cancel: &CancelToken) -> Result<bool, RemoteError> {
            self.contains(key, cancel)
        }

        fn put(&self, _: &Digest, _: &Path, _: Duration, _: &CancelToken) -> Result<(), RemoteError> {
            self.0.lock().push('w');
            Ok(())
        }
    }

    #[test]
    fn local_access_is_independent_of_the_server() {
        for (value, reads, writes) in [
            ("local:r,remote:rw", true, false),
            ("local:w,remote:rw", false, true),
            ("remote:rw", false, false),
        ] {
            let (mut request, mut options) = (BuildRequest::default(), RunOptions::default());
            request.options.cache = Some(value.into());
            options.remote_cache = Some(Arc::new(Server::default()));
            configure(&request, true, &LocalCacheSettings::default(), &mut options).unwrap();
            assert_eq!((options.reads_local_cache, options.writes_local_cache), (reads, writes));
            assert!(!(options.force || options.no_cache || options.remote_only), "{value}");
        }
    }

    #[test]
    fn the_server_receives_only_permitted_requests() {
        for (name, value, expected) in [
            ("TURBO_CACHE", "remote:wr", "rrw"),
            ("TURBO_CACHE", "local:rw,remote:r", "rr"),
            ("TURBO_CACHE", "local:rw,remote:w", "w"),
            ("TURBO_CACHE", "local:rw", ""),
            ("TURBO_REMOTE_CACHE_READ_ONLY", "1", "rr"),
            ("TURBO_REMOTE_CACHE_READ_ONLY", "0", "rrw"),
        ] {
            let (server, mut options) = (Arc::new(Server::default()), RunOptions::default());
            options.remote_cache = Some(server.clone());
            let request = BuildRequest {
                env: vec![(name.into(), value.into())],
                ..BuildRequest::default()
            };
            assert!(
                configure(&request, true, &LocalCacheSettings::default(), &mut options)
                    .unwrap()
                    .is_empty()
            );
            if let Some(cache) = options.remote_cache {
                let (key, path, cancel) = (Digest::default(), Path::new(""), CancelToken::default());
                cache.contains(&key, &cancel).unwrap();
                cache.get(&key, path, &cancel).unwrap();
                cache.put(&key, path, Duration::ZERO, &cancel).unwrap();
            }
            assert_eq!(*server.0.lock(), expected, "{name}={value}");
        }
    }
}

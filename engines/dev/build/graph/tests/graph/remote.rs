//! Remote caches and executors, with servers in memory.

use super::*;

#[derive(Default)]
struct MemoryCache(Mutex<BTreeMap<Digest, Vec<u8>>>);

impl RemoteCache for MemoryCache {
    fn contains(&self, key: &Digest, _: &CancelToken) -> Result<bool, RemoteError> {
        Ok(self.0.lock().contains_key(key))
    }

    fn get(&self, key: &Digest, destination: &Path, _: &CancelToken) -> Result<bool, RemoteError> {
        Ok(self
            .0
            .lock()
            .get(key)
            .map(|bytes| fs::write(destination, bytes).unwrap())
            .is_some())
    }

    fn put(&self, key: &Digest, archive: &Path, _: Duration, _: &CancelToken) -> Result<(), RemoteError> {
        self.0.lock().insert(*key, fs::read(archive).unwrap());
        Ok(())
    }
}

/// Writes the names of the inputs to each output, or is unavailable.
struct ListingExecutor {
    is_up: bool,
}

impl RemoteExecutor for ListingExecutor {
    fn execute(&self, request: &RemoteRequest<'_>) -> Result<RemoteOutcome, RemoteError> {
        if !self.is_up {
            return Err(RemoteError::Unavailable("cannot connect".to_owned()));
        }
        fs::write(request.staging.join(&request.outputs[0]), &request.inputs[0].path).unwrap();
        Ok(RemoteOutcome::default())
    }
}

#[test]
fn a_second_checkout_restores_from_the_remote_cache() {
    let cache = Arc::new(MemoryCache::default());
    let script = "mkdir -p dist/empty; cd dist; echo 1 > a; chmod 700 a; ln -s ./a/ l; ln -s ./$(seq -s // 90)/. long; touch $(seq -s _ 60); echo done";
    let actions = [task("p", script, &[], &["p/dist/**"])];
    let checkout = || {
        let mut project = Project::new(&[("p/a", "")]);
        project.options.remote_cache = Some(cache.clone());
        project
    };
    let (first, second, third) = (checkout(), checkout(), checkout());
    first.build(&actions);
    assert_eq!(
        second.executor().dry_run(&second.graph(&actions), false)[0].cache,
        CacheStatus::Remote
    );
    assert_eq!(second.build(&actions), ["cached"]);
    assert_eq!((second.tree("p"), second.log()), (first.tree("p"), "done\n".to_owned()));
    assert_eq!(
        second.path("p/dist/a").metadata().unwrap().permissions().mode() & 0o777,
        0o700
    );
    cache
        .0
        .lock()
        .values_mut()
        .for_each(|bytes| bytes.truncate(bytes.len() / 2));
    assert!(third.build(&actions)[0].starts_with("succeeded corrupt cache entry"));
    assert!(third.warnings().starts_with("corrupt remote cache entry"));
}

#[test]
fn a_dead_executor_fails_only_a_remote_only_build() {
    for (is_up, remote_only, state, output, warnings) in [
        (true, true, "succeeded first run", "a", ""),
        (
            false,
            false,
            "succeeded first run",
            "local",
            "cannot connect; building locally",
        ),
        (false, true, "failed cannot connect, first run", "missing", ""),
    ] {
        let (mut project, mut action) = (Project::new(&[("a", "")]), task("#a", "printf local > out", &[], &[]));
        (action.placement, action.outputs) = (Placement::Any, Outputs::Paths(strings(&["out"])));
        project.options.remote_executor = Some(Arc::new(ListingExecutor { is_up }));
        project.options.remote_only = remote_only;
        assert_eq!(project.build(&[action]), [state]);
        assert_eq!([project.read("out"), project.warnings()], [output, warnings]);
    }
}

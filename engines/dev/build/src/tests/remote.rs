//! Both clients against scripted servers, for faults that real ones do not produce on demand.
//! `tests/real/build/build_remote.py` uses the real servers.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::{collections::HashMap, convert::Infallible, fs, sync::Arc, time::Duration};

use bazel_remote_apis::{
    build::bazel::remote::execution::v2 as re,
    google::{bytestream, longrunning, protobuf::Any, rpc},
};
use http::{HeaderMap, Response, request::Parts};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use prost::Message;
use qd_build_graph::{
    Action, CancelToken, Command, Digest, FileKind, InputFile, RemoteCache, RemoteError, RemoteExecutor, RemoteRequest,
};
use tokio::runtime::Runtime;
use tonic::Code;

use crate::remote::{HttpCache, HttpCacheConfig, ReapiConfig, ReapiExecutor};

const TOKEN: &str = "secret-token";
const BATCH_LIMIT: usize = 4096;

/// A handler of whole requests. `None` never responds.
type Handler = Arc<dyn Fn(Parts, Bytes) -> Option<Response<Vec<u8>>> + Send + Sync>;

/// Serves HTTP/1.1 and HTTP/2 until the runtime is dropped, and returns the URL.
fn serve(runtime: &Runtime, handler: Handler) -> String {
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
        let handler = handler.clone();
        async move {
            let (head, body) = request.into_parts();
            let Some(response) = handler(head, body.collect().await.unwrap().to_bytes()) else {
                return std::future::pending().await;
            };
            let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]);
            let trailers = std::future::ready(Some(Ok::<_, Infallible>(trailers)));
            Ok::<_, Infallible>(response.map(|body| Full::new(Bytes::from(body)).with_trailers(trailers)))
        }
    });
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (server, service) = (
                hyper_util::server::conn::auto::Builder::new(TokioExecutor::new()),
                service.clone(),
            );
            tokio::spawn(async move { _ = server.serve_connection(TokioIo::new(stream), service).await });
        }
    });
    url
}

fn cache(api: &str, timeout: Option<Duration>) -> HttpCache {
    let mut config = HttpCacheConfig::default();
    (config.api, config.token, config.timeout) = (api.into(), Some(TOKEN.into()), timeout);
    (config.team_slug, config.signature_key) = (Some("a team".into()), Some(b"key".to_vec()));
    HttpCache::new(config).unwrap()
}

#[test]
fn cache_follows_redirects_without_the_token() {
    let (runtime, directory) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let stored = Mutex::new((Vec::new(), None));
    let redirect = |url: String| {
        Response::builder()
            .status(307)
            .header("location", url)
            .body(Vec::new())
            .ok()
    };
    let storage = serve(
        &runtime,
        Arc::new(move |head, body| {
            assert!(!head.headers.contains_key("authorization"));
            let mut stored = stored.lock();
            if head.uri == "/first" {
                return redirect("/second".into());
            } else if head.method == "PUT" {
                *stored = (body.to_vec(), head.headers.get("x-artifact-tag").cloned());
            }
            Response::builder()
                .header("x-artifact-tag", stored.1.clone()?)
                .body(stored.0.clone())
                .ok()
        }),
    );
    let api = serve(
        &runtime,
        Arc::new(move |head, _| {
            assert_eq!(head.headers["authorization"], format!("Bearer {TOKEN}"));
            assert!(head.uri.path().starts_with("/base/v8/artifacts/"));
            assert_eq!(head.uri.query(), Some("slug=a+team"));
            redirect(format!("{storage}/first"))
        }),
    );
    let (cache, cancel) = (cache(&format!("{api}/base/"), None), CancelToken::default());
    let (archive, copy) = (directory.path().join("archive"), directory.path().join("copy"));
    fs::write(&archive, vec![7; 600_000]).unwrap();
    cache
        .put(&Digest::default(), &archive, Duration::ZERO, &cancel)
        .unwrap();
    assert!(cache.get(&Digest::default(), &copy, &cancel).unwrap());
    assert!(fs::read(&copy).unwrap() == fs::read(&archive).unwrap());
    let error = cache.get(&Digest([1; 32]), &copy, &cancel).unwrap_err();
    assert_eq!(error.to_string(), "remote cache: the artifact has an invalid signature");
}

#[test]
fn cache_classifies_failures() {
    let (runtime, file) = (Runtime::new().unwrap(), tempfile::NamedTempFile::new().unwrap());
    let (key, cancel) = (Digest::default(), CancelToken::default());
    for (statuses, is_upload, expected) in [
        (vec![404], false, "Ok(false)"),
        (vec![503, 429, 502, 404], false, "Ok(false)"),
        (vec![302, 500, 302, 302, 302, 302, 404], false, "Ok(false)"),
        (vec![503, 200], true, "Ok(())"),
        (vec![503; 5], false, "Unavailable(\"remote cache: GET returned 503"),
        (vec![401], false, "Unavailable(\"remote cache: GET returned 401"),
        (vec![200], false, "Failed(\"remote cache: the artifact has no signature"),
        (vec![302; 6], false, "Unavailable(\"remote cache: too many redirects"),
        (vec![], false, "Unavailable(\"remote cache: timed out"),
        (vec![403], true, "Failed(\"remote cache: PUT returned 403"),
        (vec![413], true, "Failed(\"remote cache: PUT returned 413"),
        (vec![404], true, "Failed(\"remote cache: PUT returned 404"),
    ] {
        let timeout = statuses.is_empty().then_some(Duration::from_millis(100));
        let statuses = Mutex::new(statuses.into_iter());
        let api = serve(
            &runtime,
            Arc::new(move |_, _| {
                let status: u16 = statuses.lock().next()?;
                Response::builder()
                    .status(status)
                    .header("location", "/")
                    .body(Vec::new())
                    .ok()
            }),
        );
        let result = if is_upload {
            format!(
                "{:?}",
                cache(&api, timeout).put(&key, file.path(), Duration::ZERO, &cancel)
            )
        } else {
            format!("{:?}", cache(&api, timeout).get(&key, file.path(), &cancel))
        };
        assert!(result.contains(expected), "{expected}: {result}");
    }
}

#[test]
fn failed_uploads_stop_uploads_but_not_downloads() {
    let (runtime, file) = (Runtime::new().unwrap(), tempfile::NamedTempFile::new().unwrap());
    let api = serve(
        &runtime,
        Arc::new(|head, _| {
            // A delay beyond the policy's limit ends the attempts at once.
            let status = if head.method == "PUT" { 503 } else { 200 };
            Response::builder()
                .status(status)
                .header("retry-after", "3600")
                .body(Vec::new())
                .ok()
        }),
    );
    let (cache, key, cancel) = (cache(&api, None), Digest::default(), CancelToken::default());
    let put = || cache.put(&key, file.path(), Duration::ZERO, &cancel);
    for is_last in [false, false, true] {
        let Err(RemoteError::Failed(message)) = put() else {
            panic!("the upload did not fail on its own")
        };
        assert_eq!(message.ends_with("uploads are now off"), is_last, "{message}");
    }
    put().unwrap();
    assert!(cache.contains(&key, &cancel).unwrap());
}

#[test]
fn invalid_settings_are_named_without_their_values() {
    for (key, value, expected) in [
        ("address", "unix:///run/secret", "invalid executor address"),
        ("address", "grpc://user:secret@host", "invalid executor address"),
        ("cas_address", "host:secret", "invalid executor address"),
        ("tls", "secret", "invalid tls"),
        ("http_headers", "a:b, secret", "invalid http_headers"),
    ] {
        let mut config = ReapiConfig::default();
        config.set_address("grpc://127.0.0.1:1");
        let error = config
            .set(key, value)
            .and_then(|()| ReapiExecutor::new(config))
            .err()
            .unwrap()
            .to_string();
        assert!(error.starts_with(expected) && !error.contains("secret"), "{error}");
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    None,
    CachedFailure,
    BrokenStream,
    InputsExpireOnce,
    InputsAlwaysExpire,
    CachedOutputExpired,
    CorruptOutput,
    UndeclaredOutput,
    InvalidName,
    Denied,
    Cancelled,
}

/// An execution service whose only command writes `out/file`.
struct Server {
    fault: Fault,
    blobs: HashMap<re::Digest, Vec<u8>>,
    calls: Vec<String>,
    cancel: CancelToken,
}

fn sha256(data: &[u8]) -> Digest {
    Digest(
        ring::digest::digest(&ring::digest::SHA256, data)
            .as_ref()
            .try_into()
            .unwrap(),
    )
}

impl Server {
    fn store(&mut self, data: Vec<u8>) -> Option<re::Digest> {
        let digest = re::Digest {
            hash: sha256(&data).to_string(),
            size_bytes: data.len() as i64,
        };
        self.blobs.insert(digest.clone(), data);
        Some(digest)
    }

    fn load(&self, digest: &Option<re::Digest>) -> &[u8] {
        &self.blobs[digest.as_ref().unwrap()]
    }

    fn result(&mut self) -> re::ActionResult {
        let name = if self.fault == Fault::InvalidName {
            "../file"
        } else {
            "file"
        }
        .into();
        let file = re::FileNode {
            name,
            digest: self.store(b"content".into()),
            ..Default::default()
        };
        if self.fault == Fault::CorruptOutput {
            self.blobs.insert(file.digest.clone().unwrap(), b"damaged".into());
        }
        let root = Some(re::Directory {
            files: vec![file],
            ..Default::default()
        });
        let tree_digest = self.store(
            re::Tree {
                root,
                children: Vec::new(),
            }
            .encode_to_vec(),
        );
        let path = if self.fault == Fault::UndeclaredOutput {
            "other"
        } else {
            "out"
        }
        .into();
        re::ActionResult {
            output_directories: vec![re::OutputDirectory {
                path,
                tree_digest,
                ..Default::default()
            }],
            stdout_raw: b"out\n".into(),
            stderr_digest: self.store(b"err\n".into()),
            ..Default::default()
        }
    }

    fn finish(&mut self, code: Code) -> Vec<u8> {
        let status = Some(rpc::Status {
            code: code as i32,
            ..Default::default()
        });
        let value = re::ExecuteResponse {
            result: Some(self.result()),
            status,
            ..Default::default()
        }
        .encode_to_vec();
        let result = Some(longrunning::operation::Result::Response(Any {
            value,
            ..Default::default()
        }));
        longrunning::Operation {
            done: true,
            result,
            ..Default::default()
        }
        .encode_to_vec()
    }

    fn check_inputs(&self, request: &re::ExecuteRequest) {
        assert!(request.skip_cache_lookup && request.instance_name == "main");
        let action = re::Action::decode(self.load(&request.action_digest)).unwrap();
        assert_eq!(action.platform.unwrap().properties[0].name, "OSFamily");
        let root = re::Directory::decode(self.load(&action.input_root_digest)).unwrap();
        assert_eq!(
            root.directories.iter().map(|node| &node.name).collect::<Vec<_>>(),
            ["a", "a-b"]
        );
        assert_eq!((root.files.len(), root.symlinks[0].target.as_str()), (40, "a"));
        assert!(
            root.files
                .iter()
                .all(|file| self.load(&file.digest).starts_with(file.name.as_bytes()))
        );
    }

    fn call(&mut self, method: &str, message: &[u8]) -> Result<Vec<u8>, Code> {
        assert!(
            message.len() <= BATCH_LIMIT + 16,
            "{method} has {} bytes",
            message.len()
        );
        let is_first = !self.calls.iter().any(|call| call == method);
        self.calls.push(method.into());
        Ok(match (method, self.fault) {
            (_, Fault::Denied) => return Err(Code::Unauthenticated),
            ("GetCapabilities", _) => {
                let mut response = re::ServerCapabilities::default();
                response
                    .cache_capabilities
                    .get_or_insert_default()
                    .max_batch_total_size_bytes = BATCH_LIMIT as i64;
                response.execution_capabilities.get_or_insert_default().exec_enabled = true;
                response.encode_to_vec()
            }
            ("GetActionResult", Fault::CachedFailure) => re::ActionResult {
                exit_code: 1,
                ..Default::default()
            }
            .encode_to_vec(),
            ("GetActionResult", Fault::CachedOutputExpired) => {
                let result = self.result();
                self.blobs.retain(|_, data| data != b"content");
                result.encode_to_vec()
            }
            ("FindMissingBlobs", _) => {
                let mut missing_blob_digests = re::FindMissingBlobsRequest::decode(message).unwrap().blob_digests;
                missing_blob_digests.retain(|digest| !self.blobs.contains_key(digest));
                re::FindMissingBlobsResponse { missing_blob_digests }.encode_to_vec()
            }
            ("BatchUpdateBlobs", _) => {
                for request in re::BatchUpdateBlobsRequest::decode(message).unwrap().requests {
                    assert_eq!(self.store(request.data), request.digest);
                }
                Vec::new()
            }
            ("BatchReadBlobs", _) => {
                let mut responses = Vec::new();
                for digest in re::BatchReadBlobsRequest::decode(message).unwrap().digests {
                    let data = self.blobs.get(&digest).ok_or(Code::NotFound)?.clone();
                    responses.push(re::batch_read_blobs_response::Response {
                        digest: Some(digest),
                        data,
                        ..Default::default()
                    });
                }
                re::BatchReadBlobsResponse { responses }.encode_to_vec()
            }
            ("Read", _) => {
                let name = bytestream::ReadRequest::decode(message).unwrap().resource_name;
                let blob = self
                    .blobs
                    .iter()
                    .find(|(digest, _)| name.starts_with(&format!("main/blobs/{}/", digest.hash)));
                bytestream::ReadResponse {
                    data: blob.unwrap().1.clone(),
                }
                .encode_to_vec()
            }
            ("Execute", Fault::BrokenStream | Fault::Cancelled) | ("WaitExecution", Fault::Cancelled) => {
                if method == "WaitExecution" {
                    self.cancel.cancel();
                }
                longrunning::Operation {
                    name: "1".into(),
                    ..Default::default()
                }
                .encode_to_vec()
            }
            ("Execute", fault)
                if fault == Fault::InputsAlwaysExpire || fault == Fault::InputsExpireOnce && is_first =>
            {
                self.blobs.clear();
                self.finish(Code::FailedPrecondition)
            }
            ("Execute", _) => {
                self.check_inputs(&re::ExecuteRequest::decode(message).unwrap());
                self.finish(Code::Ok)
            }
            ("WaitExecution", _) => self.finish(Code::Ok),
            _ => return Err(Code::NotFound),
        })
    }
}

#[test]
fn executor_recovers_from_faults_or_reports_them() {
    let (runtime, root) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let input = |path: &str, kind, data: &[u8]| InputFile {
        path: path.into(),
        kind,
        digest: sha256(data),
        size: data.len() as u64,
    };
    let mut inputs = vec![
        input("a-b", FileKind::Directory, b""),
        input("a/deep/empty", FileKind::Directory, b""),
    ];
    for name in (10..50).map(|number| format!("f{number}")) {
        fs::write(root.path().join(&name), name.repeat(100)).unwrap();
        inputs.push(input(&name, FileKind::Regular, name.repeat(100).as_bytes()));
    }
    std::os::unix::fs::symlink("a", root.path().join("link")).unwrap();
    inputs.push(input("link", FileKind::Symlink, b"a"));
    let action = Action {
        is_cacheable: true,
        ..Action::default()
    };
    for (fault, executions, expected_error) in [
        (Fault::None, 1, None),
        (Fault::CachedFailure, 1, None),
        (Fault::BrokenStream, 1, None),
        (Fault::InputsExpireOnce, 2, None),
        (Fault::CachedOutputExpired, 1, None),
        (
            Fault::InputsAlwaysExpire,
            2,
            Some("Failed(\"remote executor: FailedPrecondition"),
        ),
        (Fault::CorruptOutput, 2, Some("does not match its digest")),
        (Fault::UndeclaredOutput, 1, Some("undeclared output `other`")),
        (Fault::InvalidName, 1, Some("file name `../file`")),
        (
            Fault::Denied,
            0,
            Some("Unavailable(\"remote executor: Unauthenticated: bad [redacted]\")"),
        ),
        (Fault::Cancelled, 1, Some("cancelled")),
    ] {
        let (cancel, staging) = (CancelToken::default(), tempfile::tempdir().unwrap());
        let server = Arc::new(Mutex::new(Server {
            fault,
            blobs: HashMap::new(),
            calls: Vec::new(),
            cancel: cancel.clone(),
        }));
        let shared = server.clone();
        let address = serve(
            &runtime,
            Arc::new(move |head, body| {
                assert_eq!(head.headers["x-api-key"], TOKEN);
                let response = Response::builder().header("content-type", "application/grpc");
                match shared.lock().call(head.uri.path().rsplit('/').next()?, &body[5..]) {
                    Ok(message) => response
                        .body([&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat())
                        .ok(),
                    Err(code) => response
                        .header("grpc-status", code as i32)
                        .header("grpc-message", format!("bad {TOKEN}"))
                        .body(Vec::new())
                        .ok(),
                }
            }),
        );
        let mut config = ReapiConfig::default();
        config.set_address(&address);
        config.set("instance_name", "main").unwrap();
        config.set("http_headers", &format!("x-api-key: {TOKEN}")).unwrap();
        config.properties.insert("OSFamily".into(), "linux".into());
        let result: Result<_, RemoteError> = ReapiExecutor::new(config).unwrap().execute(&RemoteRequest {
            action: &action,
            command: &Command::default(),
            root: root.path(),
            inputs: &inputs,
            outputs: &["out".into()],
            staging: staging.path(),
            skip_cache: false,
            cancel: &cancel,
        });
        if let Some(expected) = expected_error {
            assert!(format!("{result:?}").contains(expected), "{fault:?}: {result:?}");
        } else {
            let outcome = result.unwrap();
            assert_eq!(
                (outcome.exit_code, &*outcome.log, outcome.is_cached),
                (0, &b"out\nerr\n"[..], false),
                "{fault:?}"
            );
            assert_eq!(fs::read(staging.path().join("out/file")).unwrap(), b"content");
        }
        let count = |method: &str| server.lock().calls.iter().filter(|call| *call == method).count();
        assert_eq!(count("Execute"), executions, "{fault:?}");
        // The client waits only briefly for this call to be sent.
        assert!(
            count("CancelOperation") <= usize::from(fault == Fault::Cancelled),
            "{fault:?}"
        );
    }
}

#[test]
fn denied_uploads_to_a_cache_only_server_stop_uploads_but_not_lookups() {
    let (runtime, root) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let calls = Arc::new(Mutex::new(Vec::new()));
    let shared = calls.clone();
    let address = serve(
        &runtime,
        Arc::new(move |head, _| {
            let method = head.uri.path().rsplit('/').next()?;
            shared.lock().push(method.to_owned());
            let response = Response::builder().header("content-type", "application/grpc");
            let code = match method {
                "FindMissingBlobs" => return response.body(vec![0; 5]).ok(),
                "GetActionResult" => Code::NotFound,
                "UpdateActionResult" => Code::PermissionDenied,
                _ => Code::Unimplemented,
            };
            response.header("grpc-status", code as i32).body(Vec::new()).ok()
        }),
    );
    let mut config = ReapiConfig::default();
    config.set_address(&address);
    // Without capabilities, only the first Execute shows that the service is missing.
    config.set("capabilities", "false").unwrap();
    let (executor, mut action) = (ReapiExecutor::new(config).unwrap(), Action::default());
    action.is_cacheable = true;
    let request = RemoteRequest {
        action: &action,
        command: &Command::default(),
        root: root.path(),
        inputs: &[],
        outputs: &[],
        staging: root.path(),
        skip_cache: false,
        cancel: &CancelToken::default(),
    };
    assert!(executor.look_up_or_execute(&request, &|| {}).unwrap().is_none());
    let Err(RemoteError::Failed(message)) = executor.store(&request, &[], b"") else {
        panic!("the upload did not fail on its own")
    };
    assert!(message.ends_with("uploads are now off"), "{message}");
    calls.lock().clear();
    assert!(executor.look_up_or_execute(&request, &|| {}).unwrap().is_none());
    executor.store(&request, &[], b"").unwrap();
    assert_eq!(*calls.lock(), ["GetActionResult"]);
}

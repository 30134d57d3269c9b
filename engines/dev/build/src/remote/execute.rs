//! The client of the Remote Execution API, version 2.1 or later.

use std::{
    cell::RefCell,
    collections::HashMap,
    fs,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use bazel_remote_apis::{
    build::bazel::remote::execution::v2::{
        self as re, Digest, action_cache_client::ActionCacheClient, capabilities_client::CapabilitiesClient,
        content_addressable_storage_client::ContentAddressableStorageClient, execution_client::ExecutionClient,
    },
    google::{
        bytestream::byte_stream_client::ByteStreamClient,
        longrunning::{CancelOperationRequest, operation, operations_client::OperationsClient},
    },
};
use http::Uri;
use prost::Message;
use qd_build_graph::{CancelToken, InputFile, RemoteError, RemoteExecutor, RemoteOutcome, RemoteRequest};
use qd_core::retry::{Retry, RetryPolicy};
use tokio::{sync::OnceCell, time::sleep};
use tonic::{Code, Status};

use crate::remote::{
    cas::{Blob, Cas, check, digest, file_error},
    config::{ConfigError, ReapiConfig},
    transport::{Channel, IDLE_TIMEOUT, Transport},
    tree::{add_blob, add_inputs, add_outputs, invalid, write_outputs},
};

/// Half of gRPC's default limit on a message.
const MAX_BATCH_SIZE: usize = 2 << 20;
const MAX_MESSAGE_SIZE: usize = 64 << 20;
const MAX_LOG_SIZE: i64 = 8 << 20;
const CANCEL_TIMEOUT: Duration = Duration::from_secs(1);
const REATTACH_DELAY: Duration = Duration::from_millis(500);
/// The longest time without an update of a queued or running operation.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(3600);
/// Workers start commands with an empty environment, in which gcc cannot find its assembler.
const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// An executor that runs commands on a Remote Execution API server. A server that cannot run them serves as a cache.
pub struct ReapiExecutor {
    config: ReapiConfig,
    engine: Uri,
    storage: Uri,
    action_cache: Uri,
    instance: String,
    transport: Transport,
    batch_limit: OnceCell<usize>,
    /// Set by the configuration, or once the server turns out to have no Execution service.
    is_cache_only: AtomicBool,
    /// Set by the configuration, or once the server refuses or fails uploads. Lookups continue.
    is_read_only: AtomicBool,
}

/// An action in the protocol's form.
#[derive(Default)]
struct EncodedAction {
    digest: Option<Digest>,
    blobs: HashMap<Digest, Blob>,
    /// Sorted, and relative to the working directory.
    outputs: Vec<String>,
    /// The name of its unfinished operation, or empty.
    operation: RefCell<String>,
}

impl ReapiExecutor {
    /// Validates the settings without connecting.
    pub fn new(config: ReapiConfig) -> Result<Self, ConfigError> {
        let mut transport = Transport::default();
        transport.is_grpc = true;
        transport.ca_file = config.get("tls_ca_certs");
        transport.identity_file = config.get("tls_client_cert");
        transport.headers = config.headers()?;
        let has_engine = config.requires_execution || config.get("engine_address").or(config.get("address")).is_some();
        Ok(Self {
            engine: config.origin(if has_engine { "engine_address" } else { "cas_address" })?,
            is_cache_only: (config.is_cache_only || !has_engine).into(),
            is_read_only: config.is_read_only.into(),
            storage: config.origin("cas_address")?,
            action_cache: config.origin("action_cache_address")?,
            instance: config.get("instance_name").unwrap_or_default(),
            batch_limit: OnceCell::new_with((!config.is_enabled("capabilities")).then_some(MAX_BATCH_SIZE)),
            transport,
            config,
        })
    }

    #[allow(deprecated, reason = "API 2.1 reads the platform from the command")]
    fn encode(&self, request: &RemoteRequest<'_>) -> Result<EncodedAction, Status> {
        let mut command = re::Command::default();
        command.arguments.clone_from(&request.command.arguments);
        command.working_directory.clone_from(&request.command.directory);
        let mut env = request.command.env.clone();
        env.entry("PATH".into()).or_insert(DEFAULT_PATH.into());
        for (name, value) in env {
            let error = Status::unknown(format!("variable {name} is not UTF-8"));
            let variable = command.environment_variables.push_mut(Default::default());
            (variable.name, variable.value) = (name, value.into_string().map_err(|_| error)?);
        }
        for output in request.outputs {
            let path = std::path::Path::new(output).strip_prefix(&command.working_directory);
            let path = path.map_err(|_| Status::unknown(format!("{output} is outside the working directory")))?;
            command.output_paths.push(path.display().to_string());
        }
        command.output_paths.sort();
        command.output_paths.dedup();
        for (name, value) in self.config.properties.clone() {
            let platform = command.platform.get_or_insert_default();
            platform.properties.push(re::platform::Property { name, value });
        }
        let (mut encoded, settings) = (EncodedAction::default(), request.action.settings.iter());
        let settings = settings.map(|(name, value)| format!("{name}\0{value}\0"));
        let action = re::Action {
            command_digest: Some(add_blob(&mut encoded.blobs, command.encode_to_vec())),
            input_root_digest: Some(add_inputs(&mut encoded.blobs, request)?),
            timeout: None,
            do_not_cache: !request.action.is_cacheable,
            // A changed setting, such as the compiler's identity, must also miss the server's cache.
            salt: digest(settings.collect::<String>().as_bytes()).hash.into_bytes(),
            platform: command.platform,
        };
        encoded.digest = Some(add_blob(&mut encoded.blobs, action.encode_to_vec()));
        encoded.outputs = command.output_paths;
        Ok(encoded)
    }

    /// Checks that the server is usable, and returns its limit on a batch.
    async fn check_capabilities(&self, channel: &Channel) -> Result<usize, Status> {
        let get = async |origin: &Uri| {
            let instance_name = self.instance.clone();
            let request = re::GetCapabilitiesRequest { instance_name };
            let mut client = CapabilitiesClient::with_origin(channel.clone(), origin.clone());
            match client.get_capabilities(request).await {
                // An unknown instance fails every action alike.
                Err(status) if status.code() == Code::InvalidArgument => Err(Status::unavailable(status.message())),
                result => result.map(tonic::Response::into_inner),
            }
        };
        let cache = get(&self.storage).await?.cache_capabilities.unwrap_or_default();
        let (functions, sha256) = (&cache.digest_functions, re::digest_function::Value::Sha256 as i32);
        let mut version = None;
        if !self.is_cache_only.load(Ordering::Relaxed) {
            let engine = get(&self.engine).await?;
            if engine.execution_capabilities.unwrap_or_default().exec_enabled {
                version = engine.high_api_version.map(|version| (version.major, version.minor));
            } else {
                self.stop_executing()?;
            }
        }
        let missing = if version == Some((2, 0)) {
            "API 2.1"
        } else if !functions.is_empty() && !functions.contains(&sha256) {
            "SHA-256"
        } else {
            let limit = Some(cache.max_batch_total_size_bytes as usize).filter(|&limit| limit > 0);
            return Ok(limit.unwrap_or(usize::MAX).min(MAX_BATCH_SIZE));
        };
        Err(Status::unimplemented(format!("{missing} is unsupported by the server")))
    }

    /// Makes the server a cache, unless commands must not run on this machine.
    fn stop_executing(&self) -> Result<(), Status> {
        if self.config.requires_execution {
            return Err(no_execution());
        }
        self.is_cache_only.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn storage(&self, channel: &Channel) -> Result<Cas<'_>, Status> {
        let batch_limit = self.batch_limit.get_or_try_init(|| self.check_capabilities(channel));
        let streams = ByteStreamClient::with_origin(channel.clone(), self.storage.clone());
        Ok(Cas {
            batches: ContentAddressableStorageClient::with_origin(channel.clone(), self.storage.clone()),
            streams: streams.max_decoding_message_size(MAX_MESSAGE_SIZE),
            instance: &self.instance,
            batch_limit: *batch_limit.await?,
        })
    }

    /// Returns the successful result in the action cache, if there is one.
    async fn look_up(&self, channel: &Channel, action: &EncodedAction) -> Result<Option<re::ActionResult>, Status> {
        let client = ActionCacheClient::with_origin(channel.clone(), self.action_cache.clone());
        let mut request = re::GetActionResultRequest::default();
        (request.instance_name, request.action_digest) = (self.instance.clone(), action.digest.clone());
        let mut client = client.max_decoding_message_size(MAX_MESSAGE_SIZE);
        match client.get_action_result(request).await {
            Err(status) if matches!(status.code(), Code::NotFound | Code::Unimplemented) => Ok(None),
            result => Ok(Some(result?.into_inner()).filter(|result| result.exit_code == 0)),
        }
    }

    /// Starts the action, or reattaches to its operation. Returns `None` if the stream ends before the operation does.
    async fn follow(&self, channel: &Channel, action: &EncodedAction) -> Result<Option<re::ActionResult>, Status> {
        let client = ExecutionClient::with_origin(channel.clone(), self.engine.clone());
        let mut client = client.max_decoding_message_size(MAX_MESSAGE_SIZE);
        let name = action.operation.borrow().clone();
        channel.watchdog.set_limit(OPERATION_TIMEOUT);
        let mut stream = if name.is_empty() {
            let mut request = re::ExecuteRequest::default();
            (request.instance_name, request.action_digest) = (self.instance.clone(), action.digest.clone());
            // The lookup was already made, and the server's own could return a cached failure.
            request.skip_cache_lookup = true;
            client.execute(request).await?
        } else {
            client.wait_execution(re::WaitExecutionRequest { name }).await?
        };
        loop {
            let update = match stream.get_mut().message().await {
                Ok(Some(update)) => update,
                Err(status) if status.code() != Code::Unavailable => return Err(status),
                _ => return Ok(None),
            };
            action
                .operation
                .replace(if update.done { String::new() } else { update.name });
            let response = match update.result {
                _ if !update.done => continue,
                Some(operation::Result::Response(any)) => re::ExecuteResponse::decode(&*any.value).map_err(invalid)?,
                Some(operation::Result::Error(status)) => return check(Some(status)).map(|()| None),
                None => re::ExecuteResponse::default(),
            };
            check(response.status)?;
            return response
                .result
                .map(Some)
                .ok_or_else(|| invalid("the operation has no result"));
        }
    }

    /// Returns `None` after a miss in a server that only caches.
    async fn attempt(
        &self,
        channel: &Channel,
        request: &RemoteRequest<'_>,
        action: &EncodedAction,
        skip_cache: bool,
        on_miss: &dyn Fn(),
    ) -> Result<Option<RemoteOutcome>, Status> {
        channel.watchdog.set_limit(IDLE_TIMEOUT);
        let mut cas = self.storage(channel).await?;
        let mut found = if skip_cache {
            None
        } else {
            self.look_up(channel, action).await?
        };
        let is_cached = found.is_some();
        if !is_cached {
            on_miss();
            if self.is_cache_only.load(Ordering::Relaxed) {
                return Ok(None);
            }
            cas.upload(&action.blobs).await?;
        }
        let mut result = loop {
            if let Some(result) = found {
                break result;
            }
            found = match self.follow(channel, action).await {
                Err(status) if status.code() == Code::Unimplemented && action.operation.borrow().is_empty() => {
                    return self.stop_executing().map(|()| None);
                }
                result => result?,
            };
            // A proxy may cut the stream of a long operation any number of times, so reattaching is not counted.
            if found.is_none() && action.operation.borrow().is_empty() {
                return Err(Status::unavailable("the stream ended without an operation"));
            } else if found.is_none() {
                sleep(REATTACH_DELAY).await;
            }
        };
        channel.watchdog.set_limit(IDLE_TIMEOUT);
        let (exit_code, mut log) = (result.exit_code, Vec::new());
        let stdout = (&mut result.stdout_raw, &result.stdout_digest);
        for (inline, digest) in [stdout, (&mut result.stderr_raw, &result.stderr_digest)] {
            match digest.as_ref().filter(|_| inline.is_empty()) {
                Some(digest) => cas.read(digest, MAX_LOG_SIZE, &mut log).await?,
                None => log.extend(&inline[..inline.len().min(MAX_LOG_SIZE as usize)]),
            }
            let size = digest.as_ref().map_or(inline.len() as i64, |digest| digest.size_bytes);
            let omitted = size.saturating_sub(MAX_LOG_SIZE);
            if omitted > 0 {
                log.extend(format!("\n[{omitted} bytes of output omitted]\n").bytes());
            }
        }
        if exit_code == 0 {
            // An earlier attempt may have left files.
            fs::remove_dir_all(request.staging).map_err(file_error(request.staging))?;
            let base = request.staging.join(&request.command.directory);
            fs::create_dir_all(&base).map_err(file_error(&base))?;
            write_outputs(&mut cas, result, &action.outputs, &base).await?;
        }
        Ok(Some(RemoteOutcome {
            exit_code,
            log,
            is_cached,
        }))
    }

    /// Uploads the blobs of a local run, and then its entry in the action cache.
    async fn upload(&self, channel: &Channel, action: &EncodedAction, result: &re::ActionResult) -> Result<(), Status> {
        self.storage(channel).await?.upload(&action.blobs).await?;
        let mut request = re::UpdateActionResultRequest::default();
        (request.instance_name, request.action_digest) = (self.instance.clone(), action.digest.clone());
        request.action_result = Some(result.clone());
        let mut client = ActionCacheClient::with_origin(channel.clone(), self.action_cache.clone());
        client.update_action_result(request).await.map(drop)
    }

    /// Repeats the attempt after transient errors, and once after an input, output or operation has expired.
    async fn retry(
        &self,
        channel: &Channel,
        request: &RemoteRequest<'_>,
        action: &EncodedAction,
        on_miss: &dyn Fn(),
    ) -> Result<Option<RemoteOutcome>, Status> {
        let (mut backoff, mut has_expired) = (RetryPolicy::REQUEST.backoff(), false);
        loop {
            let is_uncached = self.config.skips_cache || !request.action.is_cacheable;
            let skip_cache = has_expired || request.skip_cache || is_uncached;
            let result = self.attempt(channel, request, action, skip_cache, on_miss).await;
            match result.as_ref().map_err(Status::code) {
                Err(Code::FailedPrecondition | Code::NotFound | Code::DataLoss) if !has_expired => {
                    has_expired = true;
                    action.operation.take();
                }
                Err(Code::Unavailable | Code::ResourceExhausted | Code::Aborted) => {
                    if !channel.wait(&mut backoff, Retry::Backoff).await {
                        return result;
                    }
                }
                _ => return result,
            }
        }
    }
}

impl RemoteExecutor for ReapiExecutor {
    fn execute(&self, request: &RemoteRequest<'_>) -> Result<RemoteOutcome, RemoteError> {
        self.look_up_or_execute(request, &|| {})?
            .ok_or_else(|| convert(no_execution()))
    }

    fn look_up_or_execute(
        &self,
        request: &RemoteRequest<'_>,
        on_miss: &dyn Fn(),
    ) -> Result<Option<RemoteOutcome>, RemoteError> {
        let action = self.encode(request).map_err(convert)?;
        let call = async |channel| self.retry(&channel, request, &action, on_miss).await.map_err(convert);
        let result = self.transport.run(request.cancel, IDLE_TIMEOUT, call);
        let request = CancelOperationRequest {
            name: action.operation.take(),
        };
        if !request.name.is_empty() {
            // Not every server can cancel, so the response is ignored.
            _ = self
                .transport
                .run(&CancelToken::default(), CANCEL_TIMEOUT, async |channel| {
                    let mut client = OperationsClient::with_origin(channel, self.engine.clone());
                    client.cancel_operation(request).await.map_err(convert)
                });
        }
        result
    }

    fn store(&self, request: &RemoteRequest<'_>, files: &[InputFile], log: &[u8]) -> Result<(), RemoteError> {
        // A server that runs commands fills its own cache.
        if !self.is_cache_only.load(Ordering::Relaxed) || self.is_read_only.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut action = self.encode(request).map_err(convert)?;
        // The protocol requires the action and its command, but not the input files.
        action.blobs.retain(|_, blob| matches!(blob, Blob::Bytes(_)));
        let mut result = add_outputs(&mut action.blobs, request, files).map_err(convert)?;
        result.stdout_digest = (!log.is_empty()).then(|| add_blob(&mut action.blobs, log.to_vec()));
        let uploaded = self.transport.run(request.cancel, IDLE_TIMEOUT, async |channel| {
            let mut backoff = RetryPolicy::REQUEST.backoff();
            loop {
                let uploaded = self.upload(&channel, &action, &result).await;
                let is_transient = uploaded
                    .as_ref()
                    .is_err_and(|status| status.code() == Code::Unavailable);
                if !channel.wait(&mut backoff, Retry::when(is_transient)).await {
                    return uploaded.map_err(convert);
                }
            }
        });
        match uploaded {
            Err(RemoteError::Unavailable(_)) if self.is_read_only.swap(true, Ordering::Relaxed) => Ok(()),
            Err(RemoteError::Unavailable(cause)) => Err(RemoteError::Failed(format!("{cause}; uploads are now off"))),
            other => other,
        }
    }
}

fn no_execution() -> Status {
    Status::unimplemented("remote execution is unsupported by the server")
}

fn convert(status: Status) -> RemoteError {
    let message = match status.code() {
        Code::Unknown | Code::Unavailable if !status.message().is_empty() => status.message().to_owned(),
        code => format!("{code:?}: {}", status.message()),
    };
    match status.code() {
        Code::Unavailable | Code::Unauthenticated | Code::PermissionDenied | Code::Unimplemented => {
            RemoteError::Unavailable(message)
        }
        _ => RemoteError::Failed(message),
    }
}

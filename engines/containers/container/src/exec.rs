//! Runs programs in a daemon's containers, and toolbox containers beside them.

use std::{pin::Pin, time::Duration};

use bollard::{
    container::LogOutput,
    exec::{ResizeExecOptions, StartExecOptions, StartExecResults},
    models::{ContainerCreateBody, ExecConfig, HostConfig},
    query_parameters::{AttachContainerOptions, CreateImageOptions, RemoveContainerOptions},
};
use futures::{FutureExt, StreamExt, TryStreamExt, future::pending, stream::BoxStream};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    Client, Container, Error,
    client::Backend,
    daemon::{Daemon, REQUEST_TIMEOUT},
};

/// The label whose value is the ID of a toolbox's target.
const TOOLBOX_LABEL: &str = "quarterdeck.toolbox";

/// A program to run in a container.
#[derive(Debug, Clone, Default)]
pub struct ExecOptions {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Additional `NAME=VALUE` pairs.
    pub env: Vec<String>,
    /// `USER[:GROUP]` (default: the container's).
    pub user: Option<String>,
    /// The working directory (default: the container's).
    pub workdir: Option<String>,
}

/// The streams of a program in a container.
pub struct ExecIo {
    /// The input. With `None`, the program's is closed.
    pub stdin: Option<Box<dyn AsyncRead + Unpin + Send>>,
    /// The output, which with a terminal includes errors.
    pub stdout: Box<dyn AsyncWrite + Unpin + Send>,
    /// The error output.
    pub stderr: Box<dyn AsyncWrite + Unpin + Send>,
    /// The columns and rows of the terminal to allocate, if any.
    pub terminal: Option<watch::Receiver<(u16, u16)>>,
}

/// A temporary container in the PID and network namespaces of another.
///
/// Its first process waits on an attached input. If this process dies, Docker ends that input and removes it.
pub struct Toolbox {
    id: String,
    daemon: Daemon,
    _input: Pin<Box<dyn AsyncWrite + Send>>,
    _output: BoxStream<'static, Result<LogOutput, bollard::errors::Error>>,
}

impl Toolbox {
    /// Returns the container's ID.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Removes the container without waiting for the daemon to notice that its input has ended.
    pub async fn remove(self) {
        remove(&self.daemon, &self.id).await;
    }
}

async fn remove(daemon: &Daemon, id: &str) {
    let options = RemoveContainerOptions {
        force: true,
        v: true,
        ..Default::default()
    };
    let _daemon_may_be_removing_it = daemon.docker.remove_container(id, Some(options)).await;
}

/// Copies the input and then closes the program's. Never returns, so that the output is read to its end.
async fn forward_input(from: Option<Box<dyn AsyncRead + Unpin + Send>>, mut to: Pin<Box<dyn AsyncWrite + Send>>) {
    if let Some(mut from) = from {
        let _program_may_have_exited = tokio::io::copy(&mut from, &mut to).await;
        let _program_may_have_exited = to.shutdown().await;
    }
    pending().await
}

/// Applies the terminal's size and its changes. Never returns.
async fn forward_size(daemon: &Daemon, exec: &str, mut size: watch::Receiver<(u16, u16)>) {
    loop {
        let (width, height) = *size.borrow_and_update();
        // A daemon rejects it until the program has started.
        for _ in 0..20 {
            match daemon
                .docker
                .resize_exec(exec, ResizeExecOptions { height, width })
                .await
            {
                Ok(()) => break,
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
        if size.changed().await.is_err() {
            return pending().await;
        }
    }
}

async fn exit_code(daemon: &Daemon, exec: &str) -> Result<u8, Error> {
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    loop {
        let state = daemon.get(&format!("/exec/{exec}/json")).await?;
        match state["ExitCode"].as_i64().filter(|_| state["Running"] != true) {
            Some(code) => return Ok(code.try_into().unwrap_or(u8::MAX)),
            None if Instant::now() > deadline => return Err(Error::protocol("the program's exit code is unknown")),
            None => sleep(Duration::from_millis(50)).await,
        }
    }
}

impl Client {
    fn daemon(&self) -> Result<&Daemon, Error> {
        match &self.backend {
            Backend::Daemon(daemon) => Ok(daemon),
            Backend::Cri(_) => Err(crate::cri::unsupported()),
            Backend::Local(_) => Err(Error::Invalid("unsupported for local containers".to_owned())),
        }
    }

    /// Runs a program in a daemon's container, and returns its exit code.
    pub async fn exec(&self, id: &str, options: ExecOptions, mut io: ExecIo) -> Result<u8, Error> {
        if let Backend::Cri(runtime) = &self.backend {
            return runtime.exec(id, options, io).boxed().await;
        }
        let daemon = self.daemon()?;
        let config = ExecConfig {
            attach_stdin: Some(io.stdin.is_some()),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            tty: Some(io.terminal.is_some()),
            // The default, Ctrl-p Ctrl-q, would hold back the shell's Ctrl-p.
            detach_keys: io
                .terminal
                .is_some()
                .then_some("ctrl-^,ctrl-^,ctrl-^,ctrl-q".to_owned()),
            cmd: Some(options.command),
            env: Some(options.env),
            user: options.user,
            working_dir: options.workdir,
            ..ExecConfig::default()
        };
        let exec = daemon.docker.create_exec(id, config).await?.id;
        if let Some(size) = io.terminal {
            let (mut output, input) = tokio::io::split(daemon.start_terminal(&exec).await?);
            tokio::select! {
                copied = tokio::io::copy(&mut output, &mut io.stdout) => copied.map(drop).or_else(ignore_reset)?,
                () = forward_input(io.stdin, Box::pin(input)) => {}
                () = forward_size(daemon, &exec, size) => {}
            }
        } else if let StartExecResults::Attached { mut output, input } = daemon
            .docker
            .start_exec(&exec, Some(StartExecOptions::default()))
            .await?
        {
            let copy_output = async {
                while let Some(frame) = output.next().await {
                    let frame = match frame {
                        Err(bollard::errors::Error::IOError { err }) => return Ok(ignore_reset(err)?),
                        frame => frame?,
                    };
                    let is_stderr = matches!(frame, LogOutput::StdErr { .. });
                    let out = if is_stderr { &mut io.stderr } else { &mut io.stdout };
                    out.write_all(&frame.into_bytes()).await?;
                    out.flush().await?;
                }
                Ok::<_, Error>(())
            };
            tokio::select! {
                copied = copy_output => copied?,
                () = forward_input(io.stdin, input) => {}
            }
        }
        exit_code(daemon, &exec).await
    }

    /// Returns whether a daemon has an image.
    pub async fn has_image(&self, image: &str) -> Result<bool, Error> {
        if !image.chars().all(|c| c.is_ascii_alphanumeric() || "_.-/:@".contains(c)) || image.contains("..") {
            return Err(Error::Invalid(format!("invalid image name `{image}`")));
        }
        match self.daemon()?.get(&format!("/images/{image}/json")).await {
            Err(error) if error.is_not_found() => Ok(false),
            result => result.map(|_| true),
        }
    }

    /// Makes a daemon pull an image, without credentials.
    pub async fn pull(&self, image: &str) -> Result<(), Error> {
        // Without a tag, the daemon would pull all of them.
        let has_tag = image.rsplit('/').next().is_some_and(|name| name.contains(':'));
        let options = CreateImageOptions {
            from_image: Some(image.to_owned()),
            tag: (!has_tag).then(|| "latest".to_owned()),
            ..Default::default()
        };
        let mut progress = self.daemon()?.docker.create_image(Some(options), None, None).boxed();
        while progress.try_next().await?.is_some() {}
        Ok(())
    }

    /// Starts a toolbox from an image that the daemon has, and that has `sh`.
    pub async fn start_toolbox(&self, target: &Container, image: &str) -> Result<Toolbox, Error> {
        let daemon = self.daemon()?;
        let namespace = Some(format!("container:{}", target.id));
        let body = ContainerCreateBody {
            image: Some(image.to_owned()),
            entrypoint: Some(vec!["sh".to_owned()]),
            cmd: Some(vec!["-c".to_owned(), "read line".to_owned()]),
            user: Some("0".to_owned()),
            labels: Some([(TOOLBOX_LABEL.to_owned(), target.id.clone())].into()),
            attach_stdin: Some(true),
            open_stdin: Some(true),
            stdin_once: Some(true),
            host_config: Some(HostConfig {
                pid_mode: namespace.clone(),
                network_mode: namespace,
                // Without it, even root cannot open /proc/1/root of another user's process.
                cap_add: Some(vec!["SYS_PTRACE".to_owned()]),
                auto_remove: Some(true),
                ..HostConfig::default()
            }),
            ..ContainerCreateBody::default()
        };
        let id = daemon.docker.create_container(None, body).boxed().await?.id;
        let start = async {
            let options = AttachContainerOptions {
                stream: true,
                stdin: true,
                stdout: true,
                ..Default::default()
            };
            let attached = daemon.docker.attach_container(&id, Some(options)).await?;
            daemon.docker.start_container(&id, None).await?;
            Ok::<_, Error>(attached)
        };
        match start.await {
            Ok(attached) => Ok(Toolbox {
                id,
                daemon: daemon.clone(),
                _input: attached.input,
                _output: attached.output,
            }),
            Err(error) => {
                remove(daemon, &id).await;
                Err(error)
            }
        }
    }
}

/// Accepts the reset that ends the output of a program that left input unread.
fn ignore_reset(error: std::io::Error) -> std::io::Result<()> {
    match error.kind() {
        std::io::ErrorKind::ConnectionReset | std::io::ErrorKind::UnexpectedEof => Ok(()),
        _ => Err(error),
    }
}

//! Access to the assets directory, on threads that may block.

use std::{
    fs::File,
    hash::{DefaultHasher, Hash, Hasher},
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use bytes::Bytes;
use futures::{StreamExt, stream};
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use qd_worker_model::{Body, Console, LogEntry, LogKind, LogLevel, NetworkError};
use tokio::runtime::{Builder, Runtime};

use crate::{LoadError, Project, project::read_text, watch::Inputs};

/// The size of one read. A larger file is streamed.
const CHUNK_BYTES: u64 = 256 << 10;
const MAX_THREADS: usize = 16;
const IGNORE_FILE: &str = ".assetsignore";
/// The files that configure the assets, and are not served unless `.assetsignore` negates them.
const DEFAULT_IGNORED: [&str; 3] = ["/.assetsignore", "/_headers", "/_redirects"];

/// The threads for file access. A Worker's own thread has no runtime, so the caller's pool cannot be used.
static POOL: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    let mut builder = Builder::new_current_thread();
    builder
        .max_blocking_threads(MAX_THREADS)
        .thread_name("qd-assets")
        .build()
});

/// Runs a blocking function on another thread.
pub(super) async fn unblock<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let pool = POOL.as_ref().map_err(io::Error::kind)?;
    Ok(pool.spawn_blocking(work).await?)
}

/// The files that may be served.
pub(super) struct Directory {
    /// The path as configured. It is resolved for each request, because a build may replace the directory.
    path: PathBuf,
    ignored: Gitignore,
    project_root: PathBuf,
    state_dir: PathBuf,
    console: Console,
}

/// An open asset.
pub(super) struct AssetFile {
    file: File,
    pub(super) length: u64,
    /// The entity tag, with its quotes.
    pub(super) etag: String,
}

impl Directory {
    pub(super) fn open(
        path: &Path,
        project: &Project,
        console: &Console,
        inputs: &mut Inputs,
    ) -> Result<Directory, LoadError> {
        let file = path.join(IGNORE_FILE);
        let text = inputs.add(&file).then(|| read_text(&file)).transpose()?;
        let invalid = |error: ignore::Error| LoadError::unreadable(&file, error);
        let mut builder = GitignoreBuilder::new(".");
        // wrangler's matcher ignores case.
        builder.case_insensitive(true).map_err(invalid)?;
        for line in DEFAULT_IGNORED
            .into_iter()
            .chain(text.iter().flat_map(|text| text.lines()))
        {
            builder.add_line(None, line).map_err(invalid)?;
        }
        Ok(Directory {
            path: path.to_owned(),
            ignored: builder.build().map_err(invalid)?,
            project_root: project.root.clone(),
            state_dir: project.state_dir.clone(),
            console: console.clone(),
        })
    }

    /// Returns whether a decoded URL path names a file that may be served.
    pub(super) fn contains(&self, path: &str) -> bool {
        self.locate(path).is_some()
    }

    /// Returns the real path of an asset.
    fn locate(&self, path: &str) -> Option<PathBuf> {
        let relative = path.strip_prefix('/')?;
        if relative.split('/').any(|name| matches!(name, "" | "." | "..")) {
            return None;
        }
        let file = self.path.join(relative);
        if !file.is_file() || self.is_ignored(Path::new(relative)) {
            return None;
        }
        let (root, file) = (self.path.canonicalize().ok()?, file.canonicalize().ok()?);
        let Ok(target) = file.strip_prefix(root) else {
            self.log(format!(
                "{path} is not served: it is a link out of the assets directory"
            ));
            return None;
        };
        (!self.is_ignored(target) && !self.is_private(&file)).then_some(file)
    }

    /// As in git, nothing below an ignored directory can be included again.
    fn is_ignored(&self, relative: &Path) -> bool {
        let mut paths = relative.ancestors().filter(|path| !path.as_os_str().is_empty());
        paths.any(|path| self.ignored.matched(path, path != relative).is_ignore())
    }

    /// Returns whether a real path holds the project's secrets or data, which `directory = "."` would expose.
    /// Closing a database's file would also release SQLite's locks on it.
    fn is_private(&self, file: &Path) -> bool {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let is_secret = name.starts_with(".dev.vars") || name == ".env" || name.starts_with(".env.");
        (is_secret && file.parent() == Some(&self.project_root))
            || self.state_dir.canonicalize().is_ok_and(|dir| file.starts_with(dir))
    }

    pub(super) fn open_file(&self, path: &str) -> io::Result<AssetFile> {
        let file = File::open(self.locate(path).ok_or(io::ErrorKind::NotFound)?)?;
        let metadata = file.metadata()?;
        let mut hasher = DefaultHasher::new();
        (
            path,
            metadata.ino(),
            metadata.len(),
            metadata.ctime(),
            metadata.ctime_nsec(),
        )
            .hash(&mut hasher);
        Ok(AssetFile {
            file,
            length: metadata.len(),
            etag: format!("\"{:016x}\"", hasher.finish()),
        })
    }

    /// Logs that a file cannot be read, and returns the status for the client.
    pub(super) fn report(&self, path: &str, error: &io::Error) -> u16 {
        if error.kind() == io::ErrorKind::NotFound {
            return 404;
        }
        self.log(format!("cannot read the asset {path}: {error}"));
        500
    }

    fn log(&self, message: String) {
        (self.console)(LogEntry {
            level: LogLevel::Warn,
            kind: LogKind::Load,
            message,
        });
    }
}

impl AssetFile {
    /// Reads a small file, or returns a stream for a large one. The stream fails if the file shrinks.
    pub(super) fn into_body(mut self) -> io::Result<Body> {
        if self.length <= CHUNK_BYTES {
            return self.read_chunk().map(Body::Full);
        }
        let length = Some(self.length);
        let chunks = stream::try_unfold(self, |mut rest| async move {
            if rest.length == 0 {
                return Ok(None);
            }
            let read = unblock(move || rest.read_chunk().map(|chunk| Some((chunk, rest)))).await;
            read.flatten()
                .map_err(|error| NetworkError(format!("cannot read the asset: {error}")))
        });
        Ok(Body::Stream {
            length,
            chunks: chunks.boxed(),
        })
    }

    /// Reads the next chunk, and subtracts it from the length.
    fn read_chunk(&mut self) -> io::Result<Bytes> {
        let mut chunk = vec![0; self.length.min(CHUNK_BYTES) as usize];
        self.file.read_exact(&mut chunk)?;
        self.length -= chunk.len() as u64;
        Ok(chunk.into())
    }
}

//! Transfers to and from the content-addressable storage. Each holds one batch or chunk in memory at a time.

use std::{
    collections::{HashMap, HashSet},
    fs::File,
    io::{self, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use bazel_remote_apis::{
    build::bazel::remote::execution::v2::{self as re, Digest, content_addressable_storage_client as storage},
    google::{bytestream, bytestream::byte_stream_client::ByteStreamClient, rpc},
};
use ring::digest::{Context, SHA256};
use tonic::Status;

use crate::remote::transport::{Channel, chunks};

/// An upper bound on the encoded size of a batch entry without its data: a digest, a status and their framing.
const ENTRY_OVERHEAD: usize = 128;

/// The content of a blob to upload.
pub(crate) enum Blob {
    Bytes(Vec<u8>),
    File(PathBuf),
}

/// The storage service, for one call.
pub(crate) struct Cas<'a> {
    pub(crate) batches: storage::ContentAddressableStorageClient<Channel>,
    pub(crate) streams: ByteStreamClient<Channel>,
    pub(crate) instance: &'a str,
    /// The largest encoded size of a batch.
    pub(crate) batch_limit: usize,
}

impl Cas<'_> {
    /// Splits digests into batches whose encoded size, with or without the data, stays within the limit.
    fn split<'a>(&self, digests: impl Iterator<Item = &'a Digest>, has_data: bool) -> Vec<Vec<Digest>> {
        let (mut batches, mut free) = (Vec::<Vec<Digest>>::new(), 0);
        for digest in digests {
            let size = ENTRY_OVERHEAD + if has_data { digest.size_bytes as usize } else { 0 };
            match batches.last_mut() {
                Some(batch) if size <= free => batch.push(digest.clone()),
                _ => {
                    batches.push(vec![digest.clone()]);
                    free = self.batch_limit;
                }
            }
            free = free.saturating_sub(size);
        }
        batches
    }

    fn is_large(&self, digest: &Digest) -> bool {
        digest.size_bytes as usize > self.batch_limit.saturating_sub(ENTRY_OVERHEAD)
    }

    fn resource(&self, prefix: &str, digest: &Digest) -> String {
        let name = format!("{}/{prefix}blobs/{}/{}", self.instance, digest.hash, digest.size_bytes);
        name.trim_start_matches('/').to_owned()
    }

    /// Uploads the blobs that the server lacks.
    pub(crate) async fn upload(&mut self, blobs: &HashMap<Digest, Blob>) -> Result<(), Status> {
        let mut missing = HashSet::new();
        for blob_digests in self.split(blobs.keys(), false) {
            let mut request = re::FindMissingBlobsRequest::default();
            (request.instance_name, request.blob_digests) = (self.instance.to_owned(), blob_digests);
            let response = self.batches.find_missing_blobs(request).await?;
            missing.extend(response.into_inner().missing_blob_digests);
        }
        missing.retain(|digest| blobs.contains_key(digest));
        for batch in self.split(missing.iter().filter(|digest| !self.is_large(digest)), true) {
            let mut request = re::BatchUpdateBlobsRequest::default();
            self.instance.clone_into(&mut request.instance_name);
            for digest in batch {
                let data = match &blobs[&digest] {
                    Blob::Bytes(data) => data.clone(),
                    Blob::File(path) => read_input(path, &digest).map_err(file_error(path))?,
                };
                let entry = request.requests.push_mut(Default::default());
                (entry.digest, entry.data) = (Some(digest), data);
            }
            let responses = self.batches.batch_update_blobs(request).await?.into_inner().responses;
            responses.into_iter().try_for_each(|response| check(response.status))?;
        }
        missing.retain(|digest| self.is_large(digest));
        for digest in &missing {
            let content: Box<dyn Read + Send> = match &blobs[digest] {
                Blob::Bytes(data) => Box::new(io::Cursor::new(data.clone())),
                Blob::File(path) => Box::new(File::open(path).map_err(file_error(path))?),
            };
            let name = self.resource(&format!("uploads/{}/", uuid::Uuid::new_v4()), digest);
            let (size, mut offset) = (digest.size_bytes, 0);
            // After a read error the stream ends unfinished, and the server rejects it.
            let chunks = chunks(content.take(size as u64)).map_while(Result::ok);
            let requests = futures::stream::iter(chunks.map(move |data| {
                let write_offset = offset;
                offset += data.len() as i64;
                bytestream::WriteRequest {
                    resource_name: name.clone(),
                    write_offset,
                    finish_write: offset == size,
                    data,
                }
            }));
            if self.streams.write(requests).await?.get_ref().committed_size != size {
                return Err(Status::data_loss(format!("incomplete upload of blob {}", digest.hash)));
            }
        }
        Ok(())
    }

    /// Streams a blob to `sink`, and verifies it unless it is cut off after `limit` bytes.
    pub(crate) async fn read(&mut self, expected: &Digest, limit: i64, sink: &mut dyn Write) -> Result<(), Status> {
        let (mut context, mut size) = (Context::new(&SHA256), 0);
        if expected.size_bytes != 0 {
            let mut request = bytestream::ReadRequest::default();
            (request.resource_name, request.read_offset) = (self.resource("", expected), 0);
            let mut stream = self.streams.read(request).await?.into_inner();
            while let Some(bytestream::ReadResponse { data }) = stream.message().await? {
                context.update(&data);
                let kept = &data[..data.len().min((limit - size) as usize)];
                sink.write_all(kept).map_err(file_error(Path::new("output")))?;
                size += data.len() as i64;
                if size >= limit && expected.size_bytes > limit {
                    return Ok(());
                } else if size > expected.size_bytes {
                    break;
                }
            }
        }
        verify(expected, &finish(context, size))
    }

    /// Writes each blob to its new files, which have the given modes.
    pub(crate) async fn download(&mut self, files: &HashMap<Digest, Vec<(PathBuf, u32)>>) -> Result<(), Status> {
        let (single, batched): (Vec<_>, Vec<_>) = files.keys().partition(|d| d.size_bytes == 0 || self.is_large(d));
        for digest in single {
            for (path, mode) in &files[digest] {
                self.read(digest, i64::MAX, &mut create(path, *mode)?).await?;
            }
        }
        for digests in self.split(batched.into_iter(), true) {
            let mut request = re::BatchReadBlobsRequest::default();
            (request.instance_name, request.digests) = (self.instance.to_owned(), digests.clone());
            let mut received = HashMap::new();
            for response in self.batches.batch_read_blobs(request).await?.into_inner().responses {
                check(response.status)?;
                received.insert(response.digest.unwrap_or_default(), response.data);
            }
            for expected in &digests {
                let data = received.remove(expected).unwrap_or_default();
                verify(expected, &digest(&data))?;
                for (path, mode) in &files[expected] {
                    create(path, *mode)?.write_all(&data).map_err(file_error(path))?;
                }
            }
        }
        Ok(())
    }
}

fn create(path: &Path, mode: u32) -> Result<File, Status> {
    let file = File::options().mode(mode).write(true).create_new(true).open(path);
    file.map_err(file_error(path))
}

fn read_input(path: &Path, expected: &Digest) -> io::Result<Vec<u8>> {
    let (mut data, size) = (Vec::new(), expected.size_bytes as u64);
    File::open(path)?.take(size).read_to_end(&mut data)?;
    verify(expected, &digest(&data)).map_err(|_| io::Error::other("changed during the build"))?;
    Ok(data)
}

fn verify(expected: &Digest, actual: &Digest) -> Result<(), Status> {
    let corrupt = || Status::data_loss(format!("blob {} does not match its digest", expected.hash));
    (expected == actual).then_some(()).ok_or_else(corrupt)
}

fn finish(context: Context, size_bytes: i64) -> Digest {
    let hash = qd_build_graph::Digest(context.finish().as_ref().try_into().unwrap_or_default()).to_string();
    Digest { hash, size_bytes }
}

pub(crate) fn digest(data: &[u8]) -> Digest {
    let mut context = Context::new(&SHA256);
    context.update(data);
    finish(context, data.len() as i64)
}

/// Converts a status that is embedded in a response.
pub(crate) fn check(status: Option<rpc::Status>) -> Result<(), Status> {
    let failure = status.filter(|status| status.code != 0);
    failure.map_or(Ok(()), |status| Err(Status::new(status.code.into(), status.message)))
}

/// Converts a local error, with a code that is neither retried nor blamed on the server.
pub(crate) fn file_error(path: &Path) -> impl Fn(io::Error) -> Status {
    move |error| Status::unknown(format!("{}: {error}", path.display()))
}

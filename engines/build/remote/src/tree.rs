//! Conversion between files and Merkle trees.

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use bazel_remote_apis::build::bazel::remote::execution::v2::{self as re, Digest};
use prost::Message;
use qd_build_graph::{FileKind, RemoteRequest};
use tonic::Status;

use crate::cas::{Blob, Cas, digest, file_error};

const MAX_TREE_SIZE: i64 = 128 << 20;
const MAX_OUTPUT_ENTRIES: usize = 1_000_000;

/// A `Tree` whose directories stay encoded, because their digests cover fields that decoding would drop.
#[derive(Message)]
struct EncodedTree {
    #[prost(bytes, tag = "1")]
    root: Vec<u8>,
    #[prost(bytes, repeated, tag = "2")]
    children: Vec<Vec<u8>>,
}

pub(crate) fn add_blob(blobs: &mut HashMap<Digest, Blob>, data: Vec<u8>) -> Digest {
    let digest = digest(&data);
    blobs.insert(digest.clone(), Blob::Bytes(data));
    digest
}

/// Adds the inputs and their directories to `blobs`, and returns the root's digest.
pub(crate) fn add_inputs(blobs: &mut HashMap<Digest, Blob>, request: &RemoteRequest<'_>) -> Result<Digest, Status> {
    let split = |path| str::rsplit_once(path, '/').unwrap_or(("", path));
    let mut directories = BTreeMap::from([(request.command.directory.as_str(), re::Directory::default())]);
    // The inputs are sorted by path, so the files and links of each directory are sorted by name.
    for input in request.inputs {
        let ((parent, name), path) = (split(input.path.as_str()), request.root.join(&input.path));
        let (directory, name) = (directories.entry(parent).or_default(), name.to_owned());
        match input.kind {
            FileKind::Directory => _ = directories.entry(&input.path).or_default(),
            FileKind::Symlink => {
                let target = fs::read_link(&path).map_err(file_error(&path))?.into_os_string();
                let error = |_| Status::unknown(format!("the target of {} is not UTF-8", input.path));
                let node = directory.symlinks.push_mut(re::SymlinkNode::default());
                (node.name, node.target) = (name, target.into_string().map_err(error)?);
            }
            kind => {
                let (hash, size_bytes) = (input.digest.to_string(), input.size as i64);
                let digest = Digest { hash, size_bytes };
                blobs.insert(digest.clone(), Blob::File(path));
                let node = directory.files.push_mut(re::FileNode::default());
                (node.name, node.digest, node.is_executable) = (name, Some(digest), kind == FileKind::Executable);
            }
        }
    }
    // A directory sorts after its parent, so the last one has all its children, and the root comes last.
    let mut digest = Digest::default();
    while let Some((path, mut directory)) = directories.pop_last() {
        directory.directories.sort_by(|a, b| a.name.cmp(&b.name));
        digest = add_blob(blobs, directory.encode_to_vec());
        if !path.is_empty() {
            let (parent, name) = split(path);
            let (name, digest) = (name.to_owned(), Some(digest.clone()));
            let parent = directories.entry(parent).or_default();
            parent.directories.push(re::DirectoryNode { name, digest });
        }
    }
    Ok(digest)
}

/// Writes the outputs below `base`. Links are created last, so that nothing is written through one.
#[allow(deprecated, reason = "older servers report links in the fields of API 2.0")]
pub(crate) async fn write_outputs(
    cas: &mut Cas<'_>,
    result: re::ActionResult,
    declared: &[String],
    base: &Path,
) -> Result<(), Status> {
    let locate = |path: &String| {
        let index = declared.binary_search(path);
        index.map_err(|_| invalid(format!("undeclared output `{path}`")))?;
        let path = base.join(path);
        fs::create_dir_all(path.parent().unwrap_or(base)).map_err(file_error(&path))?;
        Ok::<_, Status>(path)
    };
    let (mut files, mut links, mut count) = (HashMap::<_, Vec<_>>::new(), BTreeMap::new(), 0);
    let mut add_file = |path: PathBuf, digest: Option<Digest>, is_executable: bool| {
        let mode = if is_executable { 0o777 } else { 0o666 };
        files.entry(digest.unwrap_or_default()).or_default().push((path, mode));
    };
    for file in result.output_files {
        add_file(locate(&file.path)?, file.digest, file.is_executable);
    }
    let old_links = [result.output_file_symlinks, result.output_directory_symlinks].concat();
    for link in result.output_symlinks.into_iter().chain(old_links) {
        links.insert(locate(&link.path)?, link.target);
    }
    for output in result.output_directories {
        let tree = output.tree_digest.filter(|digest| digest.size_bytes <= MAX_TREE_SIZE);
        let tree = tree.ok_or_else(|| invalid(format!("the tree of `{}` is missing or too large", output.path)))?;
        let mut data = Vec::new();
        cas.read(&tree, MAX_TREE_SIZE, &mut data).await?;
        let tree = EncodedTree::decode(data.as_slice()).map_err(invalid)?;
        let children = tree.children.iter().map(|child| (digest(child), child.as_slice()));
        let children: HashMap<_, _> = children.chain([(digest(&[]), &[][..])]).collect();
        let mut pending = vec![(locate(&output.path)?, tree.root.as_slice())];
        while let Some((path, encoded)) = pending.pop() {
            let directory = re::Directory::decode(encoded).map_err(invalid)?;
            fs::create_dir_all(&path).map_err(file_error(&path))?;
            let mut child = |name: &str| {
                count += 1;
                match name {
                    _ if count > MAX_OUTPUT_ENTRIES => Err(invalid(format!("over {MAX_OUTPUT_ENTRIES} outputs"))),
                    _ if name.is_empty() || name.contains('/') => Err(invalid(format!("file name `{name}`"))),
                    "." | ".." => Err(invalid(format!("file name `{name}`"))),
                    _ => Ok(path.join(name)),
                }
            };
            for file in directory.files {
                add_file(child(&file.name)?, file.digest, file.is_executable);
            }
            for link in directory.symlinks {
                links.insert(child(&link.name)?, link.target);
            }
            for node in directory.directories {
                let encoded = children.get(&node.digest.unwrap_or_default());
                pending.push((child(&node.name)?, encoded.ok_or_else(|| invalid("incomplete tree"))?));
            }
        }
    }
    cas.download(&files).await?;
    let create = |(path, target): (&PathBuf, &String)| symlink(target, path).map_err(file_error(path));
    links.iter().try_for_each(create)
}

pub(crate) fn invalid(cause: impl std::fmt::Display) -> Status {
    Status::unknown(format!("invalid response: {cause}"))
}

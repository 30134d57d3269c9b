//! Conversion between files and Merkle trees.

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use bazel_remote_apis::build::bazel::remote::execution::v2::{self as re, Digest};
use prost::Message;
use qd_build_graph::{FileKind, InputFile, RemoteRequest};
use tonic::Status;

use crate::remote::cas::{Blob, Cas, digest, file_error};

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
    let files = request.inputs.iter().map(|file| (file.path.as_str(), file));
    let tree = encode_tree(blobs, request.root, &request.command.directory, files.collect())?;
    for directory in tree.children {
        add_blob(blobs, directory);
    }
    Ok(add_blob(blobs, tree.root))
}

/// Adds the outputs of a local run to `blobs`, and returns the result that lists them.
pub(crate) fn add_outputs(
    blobs: &mut HashMap<Digest, Blob>,
    request: &RemoteRequest<'_>,
    files: &[InputFile],
) -> Result<re::ActionResult, Status> {
    let mut result = re::ActionResult::default();
    for output in request.outputs {
        let path = output.strip_prefix(&format!("{}/", request.command.directory));
        let path = path.unwrap_or(output).to_owned();
        match files
            .iter()
            .find(|file| file.path == *output && file.kind != FileKind::Directory)
        {
            Some(link) if link.kind == FileKind::Symlink => {
                let node = result.output_symlinks.push_mut(Default::default());
                (node.path, node.target) = (path, link_target(request.root, link)?);
            }
            Some(file) => {
                let node = result.output_files.push_mut(Default::default());
                (node.path, node.digest) = (path, Some(add_file(blobs, request.root, file)));
                node.is_executable = file.kind == FileKind::Executable;
            }
            None => {
                let prefix = format!("{output}/");
                let inside = files
                    .iter()
                    .filter_map(|file| Some((file.path.strip_prefix(&prefix)?, file)));
                let tree = encode_tree(blobs, request.root, "", inside.collect())?;
                // BuildBox treats a result as expired unless it also has each directory as a blob.
                for directory in tree.children.iter().chain([&tree.root]) {
                    add_blob(blobs, directory.clone());
                }
                let node = result.output_directories.push_mut(Default::default());
                (node.path, node.tree_digest) = (path, Some(add_blob(blobs, tree.encode_to_vec())));
            }
        }
    }
    Ok(result)
}

fn add_file(blobs: &mut HashMap<Digest, Blob>, root: &Path, file: &InputFile) -> Digest {
    let (hash, size_bytes) = (file.digest.to_string(), file.size as i64);
    let digest = Digest { hash, size_bytes };
    blobs.insert(digest.clone(), Blob::File(root.join(&file.path)));
    digest
}

fn link_target(root: &Path, link: &InputFile) -> Result<String, Status> {
    let path = root.join(&link.path);
    let target = fs::read_link(&path).map_err(file_error(&path))?.into_os_string();
    let error = |_| Status::unknown(format!("the target of {} is not UTF-8", link.path));
    target.into_string().map_err(error)
}

/// Adds files to `blobs`, and returns their directories, which include `directory`. Each has its path in the tree.
fn encode_tree(
    blobs: &mut HashMap<Digest, Blob>,
    root: &Path,
    directory: &str,
    files: Vec<(&str, &InputFile)>,
) -> Result<EncodedTree, Status> {
    let split = |path| str::rsplit_once(path, '/').unwrap_or(("", path));
    let mut directories = BTreeMap::from([(directory, re::Directory::default())]);
    // The files are sorted by path, so the files and links of each directory are sorted by name.
    for (path, file) in files {
        let (parent, name) = split(path);
        let (directory, name) = (directories.entry(parent).or_default(), name.to_owned());
        match file.kind {
            FileKind::Directory => _ = directories.entry(path).or_default(),
            FileKind::Symlink => {
                let node = directory.symlinks.push_mut(re::SymlinkNode::default());
                (node.name, node.target) = (name, link_target(root, file)?);
            }
            kind => {
                let node = directory.files.push_mut(re::FileNode::default());
                (node.name, node.digest) = (name, Some(add_file(blobs, root, file)));
                node.is_executable = kind == FileKind::Executable;
            }
        }
    }
    // A directory sorts after its parent, so the last one has all its children, and the root comes last.
    let mut tree = EncodedTree::default();
    while let Some((path, mut directory)) = directories.pop_last() {
        directory.directories.sort_by(|a, b| a.name.cmp(&b.name));
        let encoded = directory.encode_to_vec();
        if path.is_empty() {
            tree.root = encoded;
        } else {
            let (parent, name) = split(path);
            let (name, digest) = (name.to_owned(), Some(digest(&encoded)));
            let parent = directories.entry(parent).or_default();
            parent.directories.push(re::DirectoryNode { name, digest });
            tree.children.push(encoded);
        }
    }
    Ok(tree)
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

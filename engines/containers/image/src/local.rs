//! Images on this machine: OCI layouts, and the tar files of `docker save` and `podman save`.

use std::{
    collections::HashMap,
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::atomic::AtomicBool,
};

use serde::Deserialize;
use serde_json::json;

use crate::{
    Context, Error, MergedTree, Result, Store,
    manifest::{Descriptor, Manifest, nullable, parse_json},
    merge::HashingReader,
    pull::MAX_DOCUMENT_SIZE,
    reference::{Digest, LocalReference, Reference},
};

/// An element of `manifest.json` in an archive of `docker save`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SavedImage {
    config: PathBuf,
    #[serde(default, deserialize_with = "nullable")]
    repo_tags: Vec<String>,
    layers: Vec<PathBuf>,
}

pub(crate) struct LocalSource {
    reference: LocalReference,
    archive: Option<MergedTree>,
    /// The files of a Docker archive, which are not named by digest.
    blob_paths: HashMap<Digest, PathBuf>,
}

/// Returns a value that changes with the source, or `None` if that cannot be read.
pub(crate) fn stamp(reference: &LocalReference) -> Option<String> {
    if reference.scheme == "oci" {
        let index = fs::read(reference.path.join("index.json")).ok()?;
        return Some(Digest::from_data(&index).hex().into());
    }
    let file = fs::metadata(&reference.path).ok()?;
    Some(format!(
        "{}-{}-{}.{}",
        file.ino(),
        file.len(),
        file.ctime(),
        file.ctime_nsec()
    ))
}

impl LocalSource {
    /// Opens a source, and returns it with the manifest or index that the reference selects.
    pub(crate) fn open(reference: LocalReference, store: &Store, cancelled: &AtomicBool) -> Result<(Self, Vec<u8>)> {
        let (path, mut archive) = (&reference.path, None);
        if reference.scheme != "oci" {
            let tree = archive.insert(MergedTree::new(Some(store.temp_dir()?)));
            File::open(path)
                .and_then(|file| tree.apply(file, cancelled))
                .context("read", path)?;
        }
        let blob_paths = HashMap::new();
        let mut source = Self {
            reference,
            archive,
            blob_paths,
        };
        let manifest = match source.reference.scheme {
            "docker-archive" => source.docker_manifest(cancelled),
            _ => source.layout_manifest(),
        };
        Ok((source, manifest?))
    }

    fn open_file(&self, name: &Path) -> Result<File> {
        let path = self.reference.path.join(name);
        let file = self
            .archive
            .as_ref()
            .map_or_else(|| File::open(&path), |tree| tree.open_path(name));
        file.context("open", &path)
    }

    pub(crate) fn open_blob(&self, digest: &Digest) -> Result<File> {
        let in_layout = Path::new("blobs/sha256").join(digest.hex());
        self.open_file(self.blob_paths.get(digest).unwrap_or(&in_layout))
    }

    pub(crate) fn read_document(&self, file: File) -> Result<Vec<u8>> {
        let mut data = Vec::new();
        file.take(MAX_DOCUMENT_SIZE)
            .read_to_end(&mut data)
            .context("read", &self.reference.path)?;
        Ok(data)
    }

    fn missing_tag(&self, tags: &[&str]) -> Error {
        let tags = if tags.is_empty() {
            "none".into()
        } else {
            tags.join(", ")
        };
        Error::Invalid(match &self.reference.tag {
            Some(tag) => format!("tag `{tag}` not found; available: {tags}"),
            None => format!("expected exactly one image; append :TAG to choose one (available: {tags})"),
        })
    }

    fn layout_manifest(&self) -> Result<Vec<u8>> {
        fn tag(entry: &Descriptor) -> Option<&str> {
            entry
                .annotations
                .get("org.opencontainers.image.ref.name")
                .map(String::as_str)
        }
        let data = self.read_document(self.open_file(Path::new("index.json"))?)?;
        let entries = parse_json::<Manifest>("index.json", &data)?.manifests;
        let wanted = self.reference.tag.as_deref();
        match entries
            .iter()
            .filter(|entry| wanted.is_none() || tag(entry) == wanted)
            .collect::<Vec<_>>()[..]
        {
            [first, ref rest @ ..] if rest.iter().all(|entry| entry.digest == first.digest) => {
                let manifest = self.read_document(self.open_blob(&first.digest)?)?;
                first
                    .digest
                    .verify("manifest digest", &Digest::from_data(&manifest))
                    .map(|()| manifest)
            }
            // The entries are the platforms of one image.
            ref all @ [first, ..]
                if all
                    .iter()
                    .all(|entry| entry.platform.is_some() && tag(entry) == tag(first)) =>
            {
                let entry = |e: &&Descriptor| json!({"digest": e.digest, "size": e.size, "platform": e.platform});
                Ok(json!({"manifests": Vec::from_iter(all.iter().map(entry))})
                    .to_string()
                    .into())
            }
            _ => Err(self.missing_tag(&Vec::from_iter(entries.iter().filter_map(tag)))),
        }
    }

    /// Builds the manifest that a Docker archive lacks.
    fn docker_manifest(&mut self, cancelled: &AtomicBool) -> Result<Vec<u8>> {
        let data = self.read_document(self.open_file(Path::new("manifest.json"))?)?;
        let images: Vec<SavedImage> = parse_json("manifest.json", &data)?;
        let canonical = |name: &String| Reference::parse(name).ok().map(|reference| reference.to_string());
        let image = images.iter().find(|image| match &self.reference.tag {
            Some(tag) => {
                canonical(tag).is_some() && image.repo_tags.iter().any(|name| canonical(name) == canonical(tag))
            }
            None => images.len() == 1,
        });
        let tags = Vec::from_iter(images.iter().flat_map(|image| &image.repo_tags).map(String::as_str));
        let image = image.ok_or_else(|| self.missing_tag(&tags))?;
        let mut describe = |path: &PathBuf| {
            let mut input = HashingReader::buffered(Box::new(self.open_file(path)?), cancelled);
            let size = io::copy(&mut input, &mut io::sink()).context("read", path)?;
            let digest = input.into_inner().digest();
            self.blob_paths.insert(digest.clone(), path.clone());
            Ok(json!({"mediaType": "application/vnd.oci.image.layer.v1.tar", "digest": digest, "size": size}))
        };
        let layers = image.layers.iter().map(&mut describe).collect::<Result<Vec<_>>>()?;
        Ok(json!({"config": describe(&image.config)?, "layers": layers})
            .to_string()
            .into())
    }
}

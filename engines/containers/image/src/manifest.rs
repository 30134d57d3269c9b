//! Manifests, indexes, configurations and platforms, in their OCI and Docker forms.

use std::{collections::BTreeMap, fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};

use crate::{Error, Result, reference::Digest};

/// An operating system and CPU, written `linux/arm/v7`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Platform {
    /// The system, as Go names it.
    pub os: String,
    /// The CPU, as Go names it.
    pub architecture: String,
    /// The CPU's version.
    pub variant: Option<String>,
}

impl Platform {
    fn new(os: &str, architecture: &str, variant: Option<&str>) -> Self {
        let architecture = match architecture {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            "wasm32" => "wasm",
            other => other,
        };
        Self {
            os: os.to_owned(),
            architecture: architecture.to_owned(),
            variant: variant.map(str::to_owned),
        }
    }

    /// Returns this machine's platform.
    #[must_use]
    pub fn host() -> Self {
        Self::new("linux", std::env::consts::ARCH, None)
    }

    /// Returns the platforms under which WASI modules are published.
    #[must_use]
    pub fn wasm() -> Vec<Self> {
        ["wasip1", "wasi", "wasip2"]
            .map(|os| Self::new(os, "wasm", None))
            .into()
    }

    /// Returns true if both name the same platform. A missing variant is the CPU's usual one.
    #[must_use]
    pub fn matches(&self, other: &Self) -> bool {
        let normalize = |platform: &Self| {
            let variant = match (platform.architecture.as_str(), platform.variant.as_deref()) {
                ("amd64", Some("v1")) | ("arm64", Some("v8")) | ("arm", Some("v7")) | (_, Some("")) => None,
                (_, variant) => variant,
            };
            Self::new(&platform.os, &platform.architecture, variant)
        };
        normalize(self) == normalize(other)
    }
}

impl FromStr for Platform {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text.split('/').collect::<Vec<_>>()[..] {
            [os, cpu, ref variant @ ..] if !os.is_empty() && !cpu.is_empty() && variant.len() < 2 => {
                Ok(Self::new(os, cpu, variant.first().copied()))
            }
            _ => Err(Error::Invalid(format!(
                "invalid platform `{text}`: expected OS/ARCH[/VARIANT]"
            ))),
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        self.variant.iter().try_for_each(|variant| write!(f, "/{variant}"))
    }
}

/// Ranks an image for a request, lowest first. Returns `None` if it is unsuitable.
///
/// A name that has only one image is accepted unless a native platform was requested: Docker does so by default, and
/// many WebAssembly images carry the platform of the machine that built them.
pub(crate) fn rank(offered: Option<&Platform>, is_only: bool, wanted: &[Platform]) -> Option<usize> {
    let host = [Platform::host()];
    let preferred = if wanted.is_empty() { &host } else { wanted };
    let position = offered.and_then(|offered| preferred.iter().position(|platform| platform.matches(offered)));
    let is_lenient = is_only && wanted.iter().all(|platform| platform.architecture == "wasm");
    position.or((offered.is_none() || is_lenient).then_some(usize::MAX))
}

pub(crate) fn missing_platform(wanted: &[Platform], offered: &[&Platform]) -> Error {
    let wanted = wanted.first().cloned().unwrap_or_else(Platform::host);
    // Attestations are listed as `unknown/unknown`.
    let offered = offered.iter().filter(|platform| platform.os != "unknown");
    let offered: Vec<String> = offered.map(ToString::to_string).collect();
    Error::Invalid(format!(
        "platform {wanted} not found; available: {}",
        offered.join(", ")
    ))
}

/// The defaults that an image sets for its process. An unset value is empty.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RunConfig {
    /// The program and its fixed arguments.
    #[serde(deserialize_with = "nullable")]
    pub entrypoint: Vec<String>,
    /// The default arguments after the entrypoint.
    #[serde(deserialize_with = "nullable")]
    pub cmd: Vec<String>,
    /// Variables as `KEY=VALUE`.
    #[serde(deserialize_with = "nullable")]
    pub env: Vec<String>,
    /// The `user[:group]`, by name or number.
    #[serde(deserialize_with = "nullable")]
    pub user: String,
    /// The working directory.
    #[serde(deserialize_with = "nullable")]
    pub working_dir: String,
    /// The signal that stops the process, by name or number.
    #[serde(deserialize_with = "nullable")]
    pub stop_signal: String,
    /// Directories that hold data.
    #[serde(deserialize_with = "map_keys", serialize_with = "as_map_keys")]
    pub volumes: Vec<String>,
    /// Arbitrary metadata.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
}

/// Reads `null`, which Go writes for an empty list or map, as the default.
pub(crate) fn nullable<'a, D: Deserializer<'a>, T: Deserialize<'a> + Default>(input: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

fn map_keys<'a, D: Deserializer<'a>>(input: D) -> Result<Vec<String>, D::Error> {
    nullable(input).map(|map: BTreeMap<String, serde::de::IgnoredAny>| map.into_keys().collect())
}

fn as_map_keys<S: serde::Serializer>(keys: &[String], output: S) -> Result<S::Ok, S::Error> {
    output.collect_map(keys.iter().map(|key| (key, ())))
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    #[serde(default)]
    pub(crate) media_type: String,
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    #[serde(skip_serializing)]
    pub(crate) platform: Option<Platform>,
    #[serde(default, skip_serializing, deserialize_with = "nullable")]
    pub(crate) annotations: BTreeMap<String, String>,
    /// The digest of the uncompressed layer, copied from the configuration. Only tar layers have one.
    #[serde(rename = "diffID")]
    pub(crate) diff_id: Option<Digest>,
}

impl Descriptor {
    pub(crate) fn is_wasm(&self) -> bool {
        self.media_type == "application/wasm" || self.media_type.ends_with("+wasm")
    }

    fn is_tar(&self) -> bool {
        let prefixes = [
            "application/vnd.oci.image.layer.",
            "application/vnd.docker.image.rootfs.",
        ];
        prefixes.iter().any(|prefix| self.media_type.starts_with(prefix)) && !self.media_type.ends_with("+encrypted")
    }
}

/// An image manifest, which has `config`, or an index, which has `manifests`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Manifest {
    pub(crate) config: Option<Descriptor>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) layers: Vec<Descriptor>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) manifests: Vec<Descriptor>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ConfigFile {
    #[serde(flatten)]
    platform: Option<Platform>,
    config: Option<RunConfig>,
    rootfs: Option<LayerList>,
}

#[derive(Deserialize)]
struct LayerList {
    diff_ids: Option<Vec<Digest>>,
}

/// The contents of `image.json`: all that is needed from the manifest and the configuration.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ImageMetadata {
    pub(crate) digest: Digest,
    pub(crate) platform: Option<Platform>,
    pub(crate) config: RunConfig,
    pub(crate) layers: Vec<Descriptor>,
    /// False also for an image that an older release stored.
    #[serde(default)]
    pub(crate) has_health_check: bool,
}

impl ImageMetadata {
    pub(crate) fn new(digest: Digest, mut layers: Vec<Descriptor>, config: &[u8]) -> Result<Self> {
        let is_wasm = layers.iter().any(Descriptor::is_wasm);
        if let Some(layer) = layers.iter().find(|layer| !is_wasm && !layer.is_tar()) {
            return Err(Error::Invalid(format!("unsupported layer type `{}`", layer.media_type)));
        }
        // The configuration of an artifact may be empty.
        let file: ConfigFile = parse_json("image configuration", if config.is_empty() { b"{}" } else { config })?;
        let diff_ids = file.rootfs.and_then(|rootfs| rootfs.diff_ids).unwrap_or_default();
        let (listed, archives) = (diff_ids.len(), layers.iter().filter(|layer| layer.is_tar()).count());
        let lists_all = listed == layers.len();
        if !lists_all && listed != archives && !(is_wasm && archives == 0) {
            return Err(Error::Invalid(format!(
                "invalid image: {archives} layers but {listed} diff_ids"
            )));
        }
        let mut diff_ids = diff_ids.into_iter();
        for layer in &mut layers {
            let diff_id = if lists_all || layer.is_tar() {
                diff_ids.next()
            } else {
                None
            };
            layer.diff_id = diff_id.filter(|_| layer.is_tar());
        }
        Ok(Self {
            digest,
            platform: file.platform.filter(|platform| !platform.os.is_empty()),
            config: file.config.unwrap_or_default(),
            layers,
            has_health_check: has_health_check(config),
        })
    }
}

/// Returns whether an image's configuration has a `HEALTHCHECK` other than `NONE`.
fn has_health_check(config: &[u8]) -> bool {
    let file: serde_json::Value = serde_json::from_slice(config).unwrap_or_default();
    let kind = file["config"]["Healthcheck"]["Test"][0].as_str();
    kind.is_some_and(|kind| kind != "NONE")
}

pub(crate) fn parse_json<T: DeserializeOwned>(name: &str, data: &[u8]) -> Result<T> {
    serde_json::from_slice(data).map_err(|e| Error::Invalid(format!("invalid {name}: {e}")))
}

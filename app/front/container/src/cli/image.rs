//! `qd image`: pulls, lists, unpacks and removes OCI images.

use std::{path::PathBuf, time::UNIX_EPOCH};

use qd_command::{
    Failure,
    filter::FilterArgs,
    output::{print_data, print_json, print_stderr, table},
    time::{TimeArgs, from_unix_seconds},
};
use qd_core::units::Bytes;
use qd_image::{Error, Image, Platform, PullOptions, PullPolicy, Store};
use qd_os::text::escape_line;
use serde_json::json;

const REFERENCE_HELP: &str =
    "[HOST/]NAME[:TAG][@DIGEST], oci:DIR[:TAG], oci-archive:FILE[:TAG] or docker-archive:FILE[:NAME]";

#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "Images are stored in $QD_IMAGE_DIR (default: $XDG_DATA_HOME/quarterdeck/images).")]
pub(crate) struct ImageArgs {
    #[command(subcommand)]
    command: Option<ImageCommand>,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    list: ListArgs,
}

#[derive(Debug, Clone, clap::Args)]
struct ListArgs {
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    time: TimeArgs,
}

#[derive(Debug, Clone, clap::Subcommand)]
enum ImageCommand {
    /// Download and verify an image, or update a stored one
    Pull(SourceArgs),
    /// List the stored images (the default); --since and --until select by when they were pulled
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Remove images, and the layers that no other image needs
    #[command(alias = "remove")]
    Rm {
        /// Image name, or at least 12 digits of its digest
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
    },
    /// Write an image's files to a directory
    Unpack {
        #[command(flatten)]
        source: SourceArgs,
        /// Destination, which must be new or empty
        dir: PathBuf,
        /// When to pull the image: missing, always or never
        #[arg(long, value_name = "WHEN", default_value = "missing")]
        pull: PullPolicy,
    },
}

#[derive(Debug, Clone, clap::Args)]
struct SourceArgs {
    #[arg(help = REFERENCE_HELP)]
    image: String,
    /// Platform, such as linux/arm64 or wasip1/wasm (default: this machine's)
    #[arg(long, value_name = "OS/ARCH[/VARIANT]")]
    platform: Option<Platform>,
    /// Connect to the registry over unencrypted HTTP
    #[arg(long)]
    plain_http: bool,
    /// Also trust the CA certificates in this PEM file
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    #[command(flatten)]
    mirrors: MirrorArgs,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct MirrorArgs {
    /// Try this mirror before the registry; repeatable (default: those in daemon.json and registries.conf)
    #[arg(long, value_name = "URL")]
    registry_mirror: Vec<String>,
}

pub(crate) fn run(args: &ImageArgs) -> Result<(), Failure> {
    let Some(command) = &args.command else {
        return list(&open_store()?, &args.list, args.json);
    };
    if args.list.time.is_set() || !args.list.filter.texts()?.is_empty() {
        return Err(Failure::usage(
            "--filter, --view, --since and --until apply only to the list: write them after `qd image ls`",
        ));
    }
    match command {
        ImageCommand::Pull(source) => {
            print_image(&source.get(PullPolicy::Always)?, args.json);
            Ok(())
        }
        ImageCommand::Ls(own) => list(&open_store()?, own, args.json),
        ImageCommand::Rm { images } => remove(&open_store()?, images, args.json),
        ImageCommand::Unpack { source, dir, pull } => {
            let image = source.get(*pull)?;
            // Unlike the store's, the temporary files beside the destination would never be collected.
            let cancelled = qd_command::stop_flag()?;
            for notice in image.unpack(dir, &cancelled).map_err(failure)? {
                print_stderr(&notice);
            }
            print_image(&image, args.json);
            Ok(())
        }
    }
}

fn failure(error: Error) -> Failure {
    match error {
        Error::InvalidReference { .. } => Failure::usage(error),
        _ => Failure::failed(error),
    }
}

impl SourceArgs {
    fn get(&self, policy: PullPolicy) -> Result<Image, Failure> {
        let options = PullOptions {
            policy,
            platforms: self.platform.iter().cloned().collect(),
            plain_http: self.plain_http,
            ca_file: self.ca_file.clone(),
            ..PullOptions::default()
        };
        get(&self.image, options, &self.mirrors)
    }
}

fn open_store() -> Result<Store, Failure> {
    Store::open(&Store::default_dir()).map_err(failure)
}

/// Returns an image from the user's store. Shows a pull's progress, and warns of a platform that was not requested.
pub(crate) fn get(reference: &str, mut options: PullOptions, mirrors: &MirrorArgs) -> Result<Image, Failure> {
    let mirrors = mirrors.registry_mirror.iter().map(|url| url.parse());
    let mirrors = mirrors.collect::<Result<_, Error>>().map_err(Failure::usage)?;
    let store = open_store()?.with_mirrors(mirrors);
    options.progress = qd_image::terminal_progress(reference);
    let image = qd_command::runtime("qd-image", 1)?.block_on(store.get(reference, &options));
    let image = image.map_err(failure)?;
    let warning = image.platform_warning().filter(|_| options.platforms.is_empty());
    image
        .notices()
        .iter()
        .chain(&warning)
        .for_each(|notice| print_stderr(notice));
    Ok(image)
}

fn print_image(image: &Image, as_json: bool) {
    let (name, digest, platform) = (image.name(), image.digest(), image.platform().map(ToString::to_string));
    if as_json {
        print_json(&json!({"name": name, "digest": digest, "platform": platform, "config": image.config()}));
    } else {
        print_data(&format!("{name} {digest}\n"));
    }
}

fn list(store: &Store, args: &ListArgs, as_json: bool) -> Result<(), Failure> {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let mut all = Vec::new();
    for image in store.list().map_err(failure)? {
        let platform = image.platform.as_ref().map(ToString::to_string);
        let row = vec![
            escape_line(&image.name),
            image.digest.trim_start_matches("sha256:").chars().take(12).collect(),
            escape_line(platform.as_deref().unwrap_or("-")),
            Bytes(image.size).to_string(),
            format!("{} ago", qd_kit::format::age(now.saturating_sub(image.pulled))),
        ];
        let (name, digest) = (image.name, image.digest);
        let object =
            json!({"name": name, "digest": digest, "platform": platform, "size": image.size, "pulled": image.pulled});
        all.push((object, row));
    }
    let is_empty = all.is_empty();
    let selected = args.filter.within(&args.time)?.select_timed(
        all,
        |(object, _)| object.clone(),
        |(object, _)| object["pulled"].as_u64().map(from_unix_seconds),
    )?;
    let (objects, rows): (Vec<_>, Vec<_>) = selected.into_iter().unzip();
    for path in store.damaged_names().map_err(failure)? {
        print_stderr(&format!(
            "cannot read the image name in {}; pull the image again or delete the file",
            path.display()
        ));
    }
    if as_json {
        print_json(&json!(objects));
    } else if is_empty {
        print_stderr("no images; get one with `qd image pull IMAGE`");
    } else {
        print_data(&table(&["NAME", "DIGEST", "PLATFORM", "SIZE", "PULLED"], &rows, 3..4));
    }
    Ok(())
}

/// Removes as many of the images as possible, and fails if one remains.
fn remove(store: &Store, images: &[String], as_json: bool) -> Result<(), Failure> {
    let (mut names, mut result) = (Vec::new(), Ok(()));
    for image in images {
        match store.remove(image) {
            Ok(removed) => names.extend(removed.into_iter().map(|image| image.name)),
            Err(error) => {
                print_stderr(&error.to_string());
                result = Err(Failure::failed(""));
            }
        }
    }
    names.dedup();
    if as_json {
        print_json(&json!(names));
    } else {
        names.iter().for_each(|name| print_data(&format!("removed {name}\n")));
    }
    if !store.collect_garbage().map_err(failure)? && !names.is_empty() {
        print_stderr("a pull or unpack is running; the next pull or rm frees the space");
    }
    result
}

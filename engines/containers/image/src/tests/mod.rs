//! The store's API on OCI layouts. tests/real/container/images.py covers registries and compares trees with umoci's.

mod registry;

use std::{fs, io::Read, os::unix::fs::MetadataExt, sync::atomic::AtomicBool, time::Duration};

use serde_json::{Value, json};
use tar::EntryType;

use crate::{EntryKind, Error, Image, Platform, PullOptions, PullPolicy, Rootfs, Store};

const TAR: &str = "application/vnd.oci.image.layer.v1.tar";
const MODULE: &str = "\0asm\x01\0\0\0";

/// Builds a layer from `DIR/`, `FILE=CONTENTS`, `LINK->TARGET`, `HARD_LINK=>TARGET` and `FIFO|`.
fn layer(entries: &[&str]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for entry in entries {
        let split = |separator, kind| entry.split_once(separator).map(|(name, rest)| (kind, name, rest));
        let parsed = split("->", EntryType::Symlink).or(split("=>", EntryType::Link));
        let parsed = parsed
            .or(split("=", EntryType::Regular))
            .or(split("|", EntryType::Fifo));
        let (kind, name, rest) = parsed.unwrap_or((EntryType::Directory, entry, ""));
        let (data, link) = if kind.is_file() { (rest, "") } else { ("", rest) };
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_link_name_literal(link).unwrap();
        header.set_entry_type(kind);
        header.set_size(data.len() as u64);
        header.set_mode(0o755);
        header.set_uid(7);
        header.set_cksum();
        builder.append(&header, data.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn digest(data: &[u8]) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, data);
    format!("sha256:{}", hex::encode(hash))
}

/// Returns the path and type of each entry, in the notation of [`layer`].
fn listing(image: &Image) -> String {
    let tree = image.merge().unwrap();
    let describe = |entry: &crate::Entry| match &entry.kind {
        EntryKind::File { .. } => {
            let mut text = String::new();
            tree.open(entry).unwrap().read_to_string(&mut text).unwrap();
            format!("{}={text}", entry.path.display())
        }
        EntryKind::Symlink { target } => format!("{}->{}", entry.path.display(), target.display()),
        _ => format!("{}/", entry.path.display()),
    };
    Vec::from_iter(tree.entries()[1..].iter().map(describe)).join(" ")
}

/// A store and a layout with one image.
struct Fixture {
    dir: tempfile::TempDir,
    store: Store,
    reference: String,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("blobs/sha256")).unwrap();
        let store = Store::open(&dir.path().join("store")).unwrap();
        let reference = format!("oci:{}", dir.path().display());
        Self { dir, store, reference }
    }

    fn blob(&self, media_type: &str, data: &[u8]) -> Value {
        fs::write(self.dir.path().join("blobs").join(digest(data).replace(':', "/")), data).unwrap();
        json!({"mediaType": media_type, "digest": digest(data), "size": data.len()})
    }

    fn manifest(&self, config: &Value, layers: &[Value]) -> Value {
        let config = self.blob("", config.to_string().as_bytes());
        self.blob("", json!({"config": config, "layers": layers}).to_string().as_bytes())
    }

    fn publish(&self, manifests: &[Value]) {
        fs::write(
            self.dir.path().join("index.json"),
            json!({"manifests": manifests}).to_string(),
        )
        .unwrap();
    }

    fn get(&self, platforms: &[Platform]) -> Result<Image, Error> {
        let platforms = platforms.to_vec();
        let options = PullOptions {
            platforms,
            ..PullOptions::default()
        };
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(self.store.get(&self.reference, &options))
    }

    fn image(&self, config: &Value, layers: &[Vec<u8>]) -> Result<Image, Error> {
        let diff_ids = Vec::from_iter(layers.iter().map(|data| digest(data)));
        let config =
            json!({"os": "linux", "architecture": "amd64", "config": config, "rootfs": {"diff_ids": diff_ids}});
        let layers = Vec::from_iter(layers.iter().map(|data| self.blob(TAR, data)));
        self.publish(&[self.manifest(&config, &layers)]);
        self.get(&[])
    }

    /// Counts the files in a directory of the store.
    fn count(&self, name: &str) -> usize {
        fs::read_dir(self.store.dir().join("v1").join(name)).unwrap().count()
    }
}

#[test]
fn layers_merge_in_any_entry_order() {
    let usr = "usr/lib/a=1 lib->usr/lib";
    for (lower, upper, expected) in [
        ("a=1 b=1", ".wh.a= a=2 .wh.b=", "a=2"),
        ("d/a=1 d/e/b=1", "d/.wh..wh..opq= d/e/c=2", "d/ d/e/ d/e/c=2"),
        ("d/a=1", ".wh.d= d/ d/b=2", "d/ d/b=2"),
        ("a=1", "b=>a .wh.a=", "b=1"),
        ("a=1 b=>a", "a=2", "a=2 b=1"),
        ("d/a=1 f=1", "d=2 f/", "d=2 f/"),
        ("d/a=1 e/a=1", "d->e d/.wh.a=", "d->e e/ e/a=1"),
        (usr, "lib/b=2 lib/.wh.a=", "lib->usr/lib usr/ usr/lib/ usr/lib/b=2"),
        (usr, "lib/ lib/.wh..wh..opq=", "lib/ usr/ usr/lib/ usr/lib/a=1"),
        ("up->../../x", "up/a=2 /b=2", "b=2 up->../../x x/ x/a=2"),
        ("d/a=1", "d/.wh..= d/.wh...= none/.wh.a=", "d/ d/a=1"),
    ] {
        let (lower, mut upper) = (Vec::from_iter(lower.split(' ')), Vec::from_iter(upper.split(' ')));
        for _ in 0..2 {
            let fixture = Fixture::new();
            let image = fixture.image(&json!(null), &[layer(&lower), layer(&upper)]).unwrap();
            assert_eq!(listing(&image), expected, "{lower:?} {upper:?}");
            upper.reverse();
        }
    }
}

#[test]
fn a_bad_layer_is_named_and_leaves_nothing() {
    for (data, reason) in [
        (layer(&["a/../../b=1"]), "path `a/../../b` escapes the root"),
        (layer(&["a=>../b"]), "path `../b` escapes the root"),
        (layer(&["a=>b"]), "/a: hard link target /b not found"),
        (layer(&["d/", "a=>d"]), "hard link target"),
        (layer(&["a->a", "a/b=1"]), "too many levels"),
        (layer(&["a=1", "a/b=1"]), "/a/b: not a directory"),
        (layer(&[".=1"]), "the root must be a directory"),
        (layer(&["a=123"])[..514].to_vec(), "/a: truncated"),
        (layer(&["a=123"])[..100].to_vec(), "truncated"),
        (vec![b'x'; 1024], "checksum mismatch"),
    ] {
        let fixture = Fixture::new();
        let error = fixture
            .image(&json!({}), &[layer(&["good=1"]), data.clone()])
            .unwrap_err()
            .to_string();
        assert!(error.contains(reason) && error.contains(&digest(&data)), "{error}");
        assert_eq!(
            ["blobs", "images", "names", "tmp"].map(|name| fixture.count(name)),
            [0; 4]
        );
    }
}

#[test]
fn a_stopped_container_keeps_its_image() {
    let (fixture, state) = (Fixture::new(), tempfile::tempdir().unwrap());
    let (store, record) = (&fixture.store, state.path().join("1.json"));
    let rootfs = fixture.image(&json!({}), &[layer(&["a=1"])]).unwrap().rootfs().unwrap();
    let root = rootfs.path().to_owned();
    rootfs.pin(&record).unwrap();
    fs::write(&record, r#"{"name": "db"}"#).unwrap();
    drop(rootfs);
    let error = store.remove(&fixture.reference).unwrap_err().to_string();
    assert!(error.contains("in use by the stopped container db"), "{error}");

    fixture.image(&json!({}), &[layer(&["a=2"])]).unwrap();
    store.remove(&fixture.reference).unwrap();
    fs::write(&record, "damaged").unwrap();
    assert!(store.collect_garbage().unwrap());
    assert_eq!(
        (fs::read(root.join("a")).unwrap(), fixture.count("blobs")),
        (b"1".into(), 1)
    );

    fs::remove_file(&record).unwrap();
    assert!(store.collect_garbage().unwrap());
    assert_eq!(["blobs", "images"].map(|name| fixture.count(name)), [0; 2]);
}

#[test]
fn stray_and_damaged_files_hide_no_image() {
    let fixture = Fixture::new();
    fixture.image(&json!({}), &[layer(&["a=1"])]).unwrap();
    let (store, dir) = (&fixture.store, fixture.store.dir().join("v1"));
    fs::create_dir_all(dir.join("names/odd/directory")).unwrap();
    for name in ["names/stray", "names/odd/cut", "images/stray"] {
        fs::write(dir.join(name), "{").unwrap();
    }
    assert!(store.collect_garbage().unwrap());
    assert_eq!(
        (store.list().unwrap().len(), store.damaged_names().unwrap().len()),
        (1, 2)
    );
    assert_eq!(store.remove(&fixture.reference).unwrap().len(), 1);
}

#[test]
fn an_image_in_use_outlives_rm_and_a_moved_tag() {
    let fixture = Fixture::new();
    let (store, base) = (&fixture.store, layer(&["base=1"]));
    let first = fixture.image(&json!({}), &[base.clone(), layer(&["a=1"])]).unwrap();
    let root = first.rootfs().unwrap().path().to_owned();
    let inode = fs::metadata(&root).unwrap().ino();
    assert_eq!(fs::metadata(first.rootfs().unwrap().path()).unwrap().ino(), inode);
    let monitor = Rootfs::lock(&root).unwrap();
    drop(first);
    assert!(matches!(store.remove(&fixture.reference), Err(Error::InUse(_))));

    let second = fixture.image(&json!({}), &[base, layer(&["a=2"])]).unwrap();
    assert_eq!(
        (listing(&second).as_str(), store.list().unwrap().len()),
        ("a=2 base=1", 1)
    );
    assert_eq!(
        (fs::read(root.join("a")).unwrap(), fixture.count("blobs")),
        (b"1".into(), 3)
    );
    drop(monitor);
    assert!(store.collect_garbage().unwrap());
    assert!(Rootfs::lock(&root).is_err());
    assert_eq!(fixture.count("blobs"), 2);

    let (id, tree) = (second.digest()[7..19].to_owned(), second.merge().unwrap());
    drop(second);
    assert_eq!(store.remove(&id).unwrap()[0].name, fixture.reference);
    assert!(!store.collect_garbage().unwrap());
    drop(tree);
    assert!(store.collect_garbage().unwrap());
    assert_eq!(
        ["blobs", "images", "names", "tmp"].map(|name| fixture.count(name)),
        [0; 4]
    );
}

#[test]
fn the_configuration_survives_the_store_and_its_source() {
    let fixture = Fixture::new();
    let config = json!({"Entrypoint": null, "Cmd": ["a", "b"], "Env": ["A=1"], "User": "app", "WorkingDir": "/w",
        "StopSignal": "SIGINT", "Volumes": {"/data": {}}, "Labels": {"k": "v"}, "OnBuild": null});
    fixture.image(&config, &[]).unwrap();
    fs::remove_file(fixture.dir.path().join("index.json")).unwrap();
    let image = fixture.get(&[]).unwrap();
    let config = image.config();
    assert_eq!(
        [
            &config.user,
            &config.working_dir,
            &config.stop_signal,
            &config.labels["k"]
        ],
        ["app", "/w", "SIGINT", "v"]
    );
    let lists = [&config.entrypoint, &config.cmd, &config.env, &config.volumes].map(|list| list.join(" "));
    assert_eq!(lists, ["", "a b", "A=1", "/data"]);
}

#[test]
fn users_resolve_inside_the_image() {
    let fixture = Fixture::new();
    let passwd = "real/passwd=root:x:0:0::/root:/bin/sh\n#x:x:5:5\nbroken\napp:x:1000:100::/home/app:\n0:x:9:9:::\n";
    let group = "etc/group=wheel:x:10:root,app\nusers:x:100:\naudio:x:63:app,apple\nother:x:64:apple\n";
    let files = layer(&[passwd, group, "etc/passwd->../../../real/passwd"]);
    let image = fixture.image(&json!({}), &[files]).unwrap();
    let (root, tree) = (image.rootfs().unwrap(), image.merge().unwrap());
    for (spec, expected) in [
        ("", "0 0 [10] /root"),
        ("0", "0 0 [10] /root"),
        ("app", "1000 100 [10, 63] /home/app"),
        ("1000:audio", "1000 63 [] /home/app"),
        ("5", "5 0 [] /"),
        (":7", "0 7 [] /root"),
        ("nobody", "user `nobody` not found in the image's /etc/passwd"),
        ("4294967295", "user `4294967295` not found in the image's /etc/passwd"),
        ("app:none", "group `none` not found in the image's /etc/group"),
    ] {
        for result in [root.resolve_user(spec), tree.resolve_user(spec)] {
            let text = result.map(|user| format!("{} {} {:?} {}", user.uid, user.gid, user.additional_gids, user.home));
            assert_eq!(text.unwrap_or_else(|error| error.to_string()), expected);
        }
    }
    let fifo = fixture.image(&json!({}), &[layer(&["etc/passwd|"])]).unwrap();
    let error = fifo.rootfs().unwrap().resolve_user("").unwrap_err();
    assert!(error.to_string().contains("not a regular file"), "{error}");
}

#[test]
fn hard_links_share_an_inode_and_the_true_owner() {
    let fixture = Fixture::new();
    let image = fixture
        .image(&json!({}), &[layer(&["a=12", "c=12"]), layer(&["b=>a"])])
        .unwrap();
    let tree = image.merge().unwrap();
    let [a, b, c] = [1, 2, 3].map(|index| &tree.entries()[index]);
    assert_eq!((a.inode, 7, &EntryKind::File { size: 2 }), (b.inode, b.uid, &b.kind));
    assert_ne!(a.inode, c.inode);
}

#[test]
fn a_cancelled_unpack_leaves_nothing() {
    let (fixture, parent) = (Fixture::new(), tempfile::tempdir().unwrap());
    let image = fixture.image(&json!({}), &[layer(&["a=1"])]).unwrap();
    assert!(
        image
            .unpack(&parent.path().join("out"), &AtomicBool::new(true))
            .is_err()
    );
    assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
}

#[test]
fn modules_come_from_artifacts_and_tar_layers() {
    let fixture = Fixture::new();
    let check = |image: &Image, command| {
        let module = image.wasm(command).unwrap();
        assert_eq!(
            (fs::read(module.path).unwrap(), module.digest),
            (MODULE.into(), digest(MODULE.as_bytes()))
        );
    };
    for media_type in ["application/wasm", "application/vnd.wasm.content.layer.v1+wasm"] {
        fixture.publish(&[fixture.manifest(&json!({}), &[fixture.blob(media_type, MODULE.as_bytes())])]);
        let image = fixture.get(&Platform::wasm()).unwrap();
        check(&image, None);
        assert!(image.platform().is_none() && image.rootfs().is_err());
    }
    let files = layer(&[&format!("app/main.wasm={MODULE}"), "link->app/main.wasm", "sh=#!"]);
    fixture
        .image(&json!({"Entrypoint": ["main.wasm"], "WorkingDir": "/app"}), &[files])
        .unwrap();
    let image = fixture.get(&Platform::wasm()).unwrap();
    for command in [None, None, Some("/link")] {
        check(&image, command);
    }
    for (command, reason) in [("/sh", "is not a WebAssembly file"), ("/none", "not found")] {
        assert!(image.wasm(Some(command)).unwrap_err().to_string().contains(reason));
    }
}

#[test]
fn each_platform_is_stored_under_the_same_name() {
    let fixture = Fixture::new();
    let names = ["linux/arm/v6", "linux/arm/v7", "wasi/wasm32", "unknown/unknown"];
    fixture.publish(&names.map(|name| {
        let mut manifest = fixture.manifest(&json!({"config": {"User": name}}), &[]);
        let parts = Vec::from_iter(name.split('/'));
        manifest["platform"] = json!({"os": parts[0], "architecture": parts[1], "variant": parts.get(2)});
        manifest
    }));
    let one = |name: &str| vec![name.parse::<Platform>().unwrap()];
    let cases = [
        (one("linux/arm"), names[1]),
        (one(names[0]), names[0]),
        (Platform::wasm(), names[2]),
    ];
    for (wanted, expected) in &cases {
        assert_eq!(fixture.get(wanted).unwrap().config().user, *expected);
    }
    for (wanted, expected) in &cases {
        assert_eq!(
            fixture
                .store
                .find(&fixture.reference, wanted)
                .unwrap()
                .unwrap()
                .config()
                .user,
            *expected
        );
    }
    let error = fixture.get(&one("linux/s390x")).unwrap_err().to_string();
    assert!(
        error.ends_with("linux/s390x not found; available: linux/arm/v6, linux/arm/v7, wasi/wasm32"),
        "{error}"
    );
}

#[tokio::test]
async fn a_pull_can_be_spawned_and_cancelled() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (fixture, reference) = (Fixture::new(), format!("{}/a", listener.local_addr().unwrap()));
    let (policy, store) = (PullPolicy::Never, fixture.store.clone());
    let never = PullOptions {
        policy,
        ..PullOptions::default()
    };
    assert!(matches!(store.get(&reference, &never).await, Err(Error::NotFound(_))));
    let options = PullOptions {
        plain_http: true,
        ..PullOptions::default()
    };
    let pull = tokio::spawn(async move { store.get(&reference, &options).await });
    let _silent = tokio::time::timeout(Duration::from_secs(120), listener.accept())
        .await
        .unwrap();
    pull.abort();
    assert!(pull.await.unwrap_err().is_cancelled());
    assert!(fixture.store.collect_garbage().unwrap());
    assert!(fixture.store.list().unwrap().is_empty());
}

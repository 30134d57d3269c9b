//! `qd image` on an archive. tests/real/container/images.py covers registries.

use std::process::Command;

use sha2::{Digest, Sha256};

use crate::harness::House;

#[test]
fn an_archive_is_pulled_listed_unpacked_and_removed() {
    let house = House::new();
    let tar = |args: &[&str]| {
        let status = Command::new("tar")
            .current_dir(house.path())
            .arg("-cf")
            .args(args)
            .status();
        assert!(status.unwrap().success());
    };
    house.file("hello", "world");
    tar(&["layer.tar", "hello"]);
    let hash = Sha256::digest(std::fs::read(house.path().join("layer.tar")).unwrap());
    let hex = hex::encode(hash);
    house.file(
        "config.json",
        &format!(r#"{{"rootfs": {{"diff_ids": ["sha256:{hex}"]}}}}"#),
    );
    house.file(
        "manifest.json",
        r#"[{"Config": "config.json", "RepoTags": ["app:1"], "Layers": ["layer.tar"]}]"#,
    );
    tar(&["app.tar", "manifest.json", "config.json", "layer.tar"]);
    let (image, out) = (
        format!("docker-archive:{}/app.tar", house.path().display()),
        house.path().join("out"),
    );
    let unpack = ["image", "unpack", "--pull", "never", &image, out.to_str().unwrap()];

    assert!(house.fails(&unpack, 1).contains("not found in the local store"));
    assert!(
        house
            .fails(&["image", "pull", &format!("{image}:app:2")], 1)
            .contains("available: app:1")
    );
    assert!(
        house
            .ok(&["image", "pull", &image])
            .starts_with(&format!("{image} sha256:"))
    );
    assert!(house.ok(&["image"]).contains(&image));
    house.ok(&unpack);
    assert_eq!(std::fs::read(out.join("hello")).unwrap(), b"world");
    assert!(house.fails(&unpack, 1).contains("directory not empty"));
    assert_eq!(house.ok(&["image", "rm", &image]), format!("removed {image}\n"));
    assert_eq!(house.ok(&["image", "ls", "--json"]), "[]\n");
    assert!(house.fails(&["image", "rm", &image], 1).contains("not found"));
    assert!(
        house
            .fails(&["image", "pull", "Upper"], 2)
            .contains("must be lowercase")
    );
}

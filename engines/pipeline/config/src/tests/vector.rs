//! Vector's own configurations are read: with `QD_VECTOR_REPO` naming a checkout of Vector 0.58, all of them.

use std::path::{Path, PathBuf};

use crate::{Config, ConfigPath, Format, Interpolation, LoadOptions, load, resolve};

fn repository() -> Option<PathBuf> {
    let root = qd_test_support::external_files("QD_VECTOR_REPO", "a checkout of Vector 0.58")?;
    let manifest = std::fs::read_to_string(root.join("Cargo.toml")).unwrap_or_default();
    if !manifest.contains("\nversion = \"0.58.") {
        qd_test_support::skip("QD_VECTOR_REPO is not a checkout of Vector 0.58");
        return None;
    }
    Some(root)
}

fn read(paths: &[ConfigPath]) -> Config {
    // Variables stay as they are, which is Vector's default. qd refuses that, but still reads the rest.
    let options = LoadOptions {
        interpolation: Interpolation::Off,
        allow_empty: true,
    };
    match load(paths, &options) {
        Ok(loaded) => loaded.config,
        Err(failed)
            if failed
                .errors
                .iter()
                .all(|error| error.message.contains("is not expanded")) =>
        {
            *failed.config
        }
        Err(failed) => panic!("{paths:?}: {failed}"),
    }
}

fn below(path: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(path).unwrap_or_else(|e| panic!("{}: {e}", path.display())) {
        let path = entry.unwrap().path();
        if path.is_dir() {
            below(&path, found);
        } else if Format::from_path(&path).is_some() {
            found.push(path);
        }
    }
    found.sort();
}

#[test]
fn generated_examples() {
    let Some(repository) = repository() else { return };
    let mut files = Vec::new();
    below(&repository.join("website/generated/example-configs"), &mut files);
    assert!(files.len() >= 252, "{}", files.len());
    for file in files {
        if std::fs::read_to_string(&file).unwrap().contains("SECRET[") {
            // These use a secret without configuring a backend, so Vector rejects them too.
            let failed = load(&[ConfigPath::File(file, None)], &LoadOptions::default()).unwrap_err();
            assert_eq!(failed.errors.len(), 1);
            assert!(
                failed.to_string().contains("is not configured under `secret`"),
                "{failed}"
            );
            continue;
        }
        let config = read(&[ConfigPath::File(file.clone(), None)]);
        assert_eq!(
            config.components().count() + config.enrichment_tables.len(),
            1,
            "{}",
            file.display()
        );
        let spec = config.components().next().unwrap();
        let kind = file.parent().unwrap().file_name().unwrap().to_str().unwrap();
        assert_eq!(spec.kind, kind, "{}", file.display());
    }
}

#[test]
fn example_configurations() {
    let Some(repository) = repository() else { return };
    let examples = repository.join("config/examples");
    let mut count = 0;
    for entry in std::fs::read_dir(&examples).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() {
            let config = read(&[ConfigPath::File(path.clone(), None)]);
            resolve(&config, &|_| Ok(vec![None])).unwrap_or_else(|e| panic!("{}: {e:?}", path.display()));
            count += 1;
        }
    }
    assert!(count >= 10, "{count}");
    let config = read(&[ConfigPath::Dir(examples.join("namespacing"))]);
    assert_eq!(config.components().count(), 5);
    resolve(&config, &|_| Ok(vec![None])).unwrap();
}

#[test]
fn directories() {
    let Some(repository) = repository() else { return };
    for name in [
        "config-dir/globals",
        "config-dir/globals-duplicate",
        "config-dir/ignore-unknown",
    ] {
        let config = read(&[ConfigPath::Dir(repository.join("tests").join(name))]);
        assert_eq!((config.sources.len(), config.sinks.len()), (1, 1), "{name}");
    }
    let config = read(&[ConfigPath::Dir(repository.join("tests/namespacing/success"))]);
    assert!(config.transforms.contains_key("apache_parser"));
    assert!(config.sources.contains_key("apache_logs") && config.sources.contains_key("generator"));
    assert!(config.sinks.contains_key("es_cluster"));
    assert_eq!(config.tests.len(), 2);
    read(&[ConfigPath::Dir(repository.join("tests/namespacing/ignore-invalid"))]);
}

#[test]
fn behaviour_tests() {
    let Some(repository) = repository() else { return };
    let mut files = Vec::new();
    below(&repository.join("tests/behavior/transforms"), &mut files);
    below(&repository.join("tests/behavior/formats"), &mut files);
    below(&repository.join("tests/data/cmd/config"), &mut files);
    assert!(files.len() >= 14, "{}", files.len());
    for file in files {
        // These files use `$` literally.
        let loaded = load(&[ConfigPath::File(file.clone(), None)], &LoadOptions::default());
        let config = loaded.unwrap_or_else(|e| panic!("{}: {e}", file.display())).config;
        for test in &config.tests {
            assert!(test.check().is_empty(), "{}: {:?}", file.display(), test.check());
        }
    }
}

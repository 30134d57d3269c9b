//! A user's own object, and the committed objects.

use std::{
    fs,
    io::{Seek, SeekFrom},
    path::{Path, PathBuf},
};

use qd_probe::object::{self, ObjectFile, ObjectOptions};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::support::{can_trace, collect, matching, one};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

fn fixture(name: &str) -> PathBuf {
    Path::new(ROOT).join(format!("tests/objects/{name}.bpf.o"))
}

fn sources(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let all = paths.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] });
    all.filter(|path| path.to_string_lossy().ends_with(".bpf.c")).collect()
}

#[test]
fn every_object_was_built_from_the_current_sources() {
    let all = sources(Path::new(ROOT));
    assert!(all.len() >= 6);
    for source in all {
        let advice = format!("run engines/machine/probe/bpf/build {}", source.display());
        let hashes = fs::read_to_string(source.with_extension("sha256")).expect(&advice);
        let files: Vec<_> = hashes.lines().map(|line| line.split_once("  ").unwrap()).collect();
        for needed in [&source, &source.with_extension("o")] {
            assert!(files.iter().any(|(_, file)| needed.ends_with(file)), "{advice}");
        }
        for (recorded, file) in files {
            let hash = Sha256::digest(fs::read(Path::new(ROOT).join(file)).unwrap());
            assert_eq!(hex::encode(hash), recorded, "{file} has changed: {advice}");
        }
    }
}

#[test]
fn programs_and_maps_are_listed() {
    let file = ObjectFile::read(&fixture("counter")).unwrap();
    let programs: Vec<_> = file
        .programs
        .iter()
        .map(|program| [&program.name, &program.section])
        .collect();
    assert_eq!(
        programs,
        [["allow_devices", "cgroup/dev"], ["count_marks", "raw_tp/sys_exit"]]
    );
    let maps: Vec<_> = file
        .maps
        .iter()
        .map(|map| (map.kind.as_str(), map.value_size))
        .collect();
    assert_eq!(maps, [("hash", 8), ("ringbuf", 0), ("perf_event_array", 4)]);
}

#[test]
fn other_files_are_refused() {
    let error = |path: &Path| ObjectFile::read(path).unwrap_err().to_string();
    assert!(error(&std::env::current_exe().unwrap()).starts_with("invalid eBPF object"));
    assert!(error(Path::new("/dev/zero")).contains("expected a regular file"));
    let cut = tempfile::NamedTempFile::new().unwrap();
    fs::write(&cut, &fs::read(fixture("counter")).unwrap()[..200]).unwrap();
    assert!(error(cut.path()).starts_with("cannot parse"));
}

#[test]
fn an_interface_is_refused_without_an_xdp_program() {
    let file = ObjectFile::read(&fixture("counter")).unwrap();
    let options = ObjectOptions {
        interface: Some("lo".to_owned()),
        ..ObjectOptions::default()
    };
    let error = object::start(&file, &options).err().unwrap().to_string();
    assert!(error.contains("--interface applies only to an XDP program"), "{error}");
}

#[test]
fn events_and_map_elements_appear_as_hex() {
    if !can_trace() {
        return;
    }
    let mut source = object::start(
        &ObjectFile::read(&fixture("counter")).unwrap(),
        &ObjectOptions::default(),
    )
    .unwrap();
    assert_eq!(
        source.take_notices(),
        ["program `allow_devices` is not attached: section `cgroup/dev` is unsupported"]
    );
    let mut file = fs::File::from(rustix::fs::memfd_create("marks", rustix::fs::MemfdFlags::CLOEXEC).unwrap());
    for _ in 0..3 {
        file.seek(SeekFrom::Start(0x71_6474_6573_7421)).unwrap();
    }
    let events = collect(source.as_mut(), |_, _| true);
    for (map, event) in [("ring", "ring"), ("samples", "perf")] {
        assert_eq!(
            matching(&events, &json!({"map": map, "event": event, "data": "01020304"})).len(),
            3,
            "{events:?}"
        );
    }
    one(
        &events,
        json!({"map": "counts", "event": "entry", "key": "01020304", "data": "0300000000000000"}),
    );
}

#[test]
fn an_unknown_hook_is_named() {
    if !can_trace() {
        return;
    }
    let mut options = ObjectOptions::default();
    options.hooks.push("idle=qd_missing".parse().unwrap());
    let error = object::start(&ObjectFile::read(&fixture("classifier")).unwrap(), &options);
    assert_eq!(
        error.err().unwrap().to_string(),
        "cannot attach program `idle` to `qd_missing`: hook not found"
    );
}

#[test]
fn a_rejected_program_gives_the_end_of_the_verifier_log() {
    if !can_trace() {
        return;
    }
    let error = object::start(
        &ObjectFile::read(&fixture("rejected")).unwrap(),
        &ObjectOptions::default(),
    )
    .err()
    .unwrap()
    .to_string();
    assert!(error.starts_with("the kernel rejected program `unchecked`"), "{error}");
    assert!(error.contains("map_value_or_null"), "{error}");
}

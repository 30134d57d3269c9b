//! A view's optional trait is only called if the view lists it, and the compiler cannot check that.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Each trait, and the call that lists it in `View::HOOKS` or `SessionHooks::LINKS`.
const TRAITS: [(&str, &str); 12] = [
    ("RowHooks", ".rows()"),
    ("FilterHooks", ".filter()"),
    ("TimeHooks", ".time()"),
    ("OverviewHooks", ".overview()"),
    ("DialogHooks", ".dialog()"),
    ("BodyHooks", ".body()"),
    ("SearchHooks", ".search()"),
    ("RecordingHooks", ".recording()"),
    ("MonitorHooks", ".monitor()"),
    ("RootViewHooks", ".root_view()"),
    ("ScreenHooks", ".screen()"),
    ("Lifecycle", ".lifecycle()"),
];

fn rust_files(path: PathBuf) -> Vec<PathBuf> {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap();
        return entries.flat_map(|entry| rust_files(entry.unwrap().path())).collect();
    }
    let is_rust = path.extension().is_some_and(|extension| extension == "rs");
    Vec::from_iter(is_rust.then_some(path))
}

#[test]
fn a_view_lists_each_optional_trait_in_the_file_that_implements_it() {
    let mut unlisted = Vec::new();
    for path in rust_files(Path::new(env!("CARGO_MANIFEST_DIR")).join("../front")) {
        let source = fs::read_to_string(&path).unwrap();
        // A pane that is no view returns its capabilities from accessors.
        if source.contains("\nimpl Pane for ") {
            continue;
        }
        let lists = source.split("::NONE").skip(1);
        let listed = String::from_iter(lists.filter_map(|rest| rest.split(';').next()));
        for (name, call) in TRAITS {
            if source.contains(&format!("\nimpl {name} for ")) && !listed.contains(call) {
                unlisted.push(format!("{}: {name}", path.display()));
            }
        }
    }
    assert!(unlisted.is_empty(), "never called: {unlisted:#?}");
}

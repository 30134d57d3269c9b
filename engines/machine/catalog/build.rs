//! Lists the files of assets/programs, so that a new program needs no line of Rust.

use std::{env, error::Error, fs, path::Path};

const DIRECTORY: &str = "../../../assets/programs";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={DIRECTORY}");
    let mut names = Vec::new();
    for entry in fs::read_dir(DIRECTORY)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| name.ends_with(".kdl"));
    names.sort();
    let rows = String::from_iter(names.iter().map(|name| {
        let path = format!("/{DIRECTORY}/{name}");
        format!("({name:?}, include_str!(concat!(env!(\"CARGO_MANIFEST_DIR\"), {path:?}))),\n")
    }));
    fs::write(
        Path::new(&env::var("OUT_DIR")?).join("files.rs"),
        format!("&[\n{rows}]"),
    )?;
    Ok(())
}

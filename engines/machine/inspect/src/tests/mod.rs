//! Tests the readers on fake trees, and on processes that the tests start.

mod access;
mod nginx;
mod process;
mod root;

/// Creates a directory with these files, given as relative path and content.
fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (path, text) in files {
        let path = directory.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    directory
}

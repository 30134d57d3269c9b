//! `.wrangler/deploy/config.json`, with which a framework's build points to the wrangler file that it generated.

use std::path::{Component, Path, PathBuf};

use serde::Deserialize;

use crate::{
    LoadError,
    project::{is_trusted, read_text},
    watch::Inputs,
};

const DEPLOY_DIR: &str = ".wrangler/deploy";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeployConfig {
    config_path: PathBuf,
}

/// Returns the generated wrangler file of the project in `root`, if it has one.
pub(crate) fn generated_config(root: &Path, inputs: &mut Inputs) -> Result<Option<PathBuf>, LoadError> {
    let dir = root.join(DEPLOY_DIR);
    let file = dir.join("config.json");
    if !inputs.add(&file) || !is_trusted(&root.join(".wrangler")) {
        return Ok(None);
    }
    let config: DeployConfig =
        serde_json::from_str(&read_text(&file)?).map_err(|cause| LoadError::unreadable(&file, cause))?;
    let generated = join(&dir, &config.config_path);
    if !inputs.add(&generated) {
        let (file, generated) = (file.display(), generated.display());
        let message = format!("{generated} not found: build the project again, or remove {file}, which names it");
        return Err(LoadError::new(message, None));
    }
    Ok(Some(generated))
}

/// Joins two paths as Node.js does, where `..` removes a component without looking at the file system.
pub(crate) fn join(dir: &Path, relative: &Path) -> PathBuf {
    let mut path = dir.to_owned();
    for component in relative.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => _ = path.pop(),
            other => path.push(other),
        }
    }
    path
}

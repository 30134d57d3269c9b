//! The source of a pipeline pane's configuration.

use std::{
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use qd_kit::scratch::{ScratchDir, scratch_dir};
use qd_mux::PaneSpec;
use qd_pane::{Refused, base_dir, view::refused};
use qd_pipeline::engine::{ConfigPath, Format, LoadOptions, Origin};

const BUILT_IN_CONFIG: &str = include_str!("../../../../../assets/pipelines/system.yaml");

/// Returns the paths in the `config` option, one per line, or else the built-in pipeline and its data directory.
pub(super) fn origin(spec: &PaneSpec, pane_name: &str) -> (Origin, Option<ScratchDir>) {
    let lines = spec.args.get("config").into_iter().flat_map(|text| text.lines());
    let lines = lines.map(str::trim).filter(|line| !line.is_empty());
    let paths = lines.map(|line| base_dir(spec).join(line));
    let paths = Vec::from_iter(paths.map(|path| {
        if path.is_dir() {
            ConfigPath::Dir(path)
        } else {
            ConfigPath::File(path, None)
        }
    }));
    if !paths.is_empty() {
        return (Origin::Files(paths), None);
    }
    let dir = scratch_dir("quarterdeck-pipeline-");
    let channel = serde_json::Value::from(format!("{pane_name}.in"));
    let mut text = BUILT_IN_CONFIG.replace("\"pipeline.in\"", &channel.to_string());
    let name = match &dir {
        Ok(dir) => {
            let path = serde_json::Value::from(dir.path().to_string_lossy());
            text.insert_str(0, &format!("data_dir: {path}\n"));
            "the machine's own logs".to_owned()
        }
        Err(error) => {
            text = without_file_source(&text);
            format!("piped records only (cannot store file checkpoints: {})", error.kind())
        }
    };
    let format = Format::Yaml;
    (Origin::Text { name, text, format }, dir.ok())
}

/// Loads the pane's configuration without starting the pipeline, and refuses a checkpoint that an earlier pane has too.
///
/// The check before an upgrade calls this once for each running pane, in a process of its own.
pub(super) fn check(spec: &PaneSpec) -> Result<(), Refused> {
    static CHECKPOINTS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

    let (origin, _data_dir) = origin(spec, "pipeline");
    let directory = spec.cwd.as_deref().map(Path::new);
    let checkpoints = origin.check(&LoadOptions::default(), directory).map_err(refused)?;
    let mut taken = CHECKPOINTS.lock().unwrap_or_else(PoisonError::into_inner);
    for file in checkpoints {
        let file = file.canonicalize().unwrap_or(file);
        if taken.contains(&file) {
            return Err(Refused(format!(
                "{} is already in use by another pane; give this one its own `data_dir`, or the source another ID",
                file.display()
            )));
        }
        taken.push(file);
    }
    Ok(())
}

/// Rejects a missing file. The engine expands glob patterns and reports all other errors.
pub(super) fn check_exists(origin: &Origin) -> Result<(), Refused> {
    let Origin::Files(paths) = origin else { return Ok(()) };
    for path in paths {
        if let ConfigPath::File(path, _) = path
            && !path.to_string_lossy().contains(['*', '?', '['])
        {
            path.metadata()
                .map_err(|error| Refused(format!("cannot read {}: {error}", path.display())))?;
        }
    }
    Ok(())
}

/// Removes the only component of the built-in pipeline that needs a data directory.
fn without_file_source(config: &str) -> String {
    let mut config = config.replace("[files, ", "[");
    if let (Some(start), Some(end)) = (config.find("\n  files:"), config.find("\n  pipeline:")) {
        config.replace_range(start..end, "");
    }
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_built_in_pipeline_is_valid() {
        let (origin, data) = origin(&PaneSpec::default(), "pipeline");
        let Origin::Text { text, format, .. } = origin else {
            panic!()
        };
        let loaded = qd_pipeline_config::load_text("system", &text, format, &LoadOptions::default()).unwrap();
        let plan = qd_pipeline::Plan::new(&loaded.config, &qd_pipeline::facade::full_catalog());
        let plan = plan.unwrap_or_else(|e| panic!("{e:?}"));
        assert!(plan.warnings.is_empty() && loaded.warnings.is_empty());
        assert_eq!((plan.sources.len(), plan.transforms.len(), plan.sinks.len()), (3, 2, 2));
        assert!(data.unwrap().path().is_dir());
    }

    #[test]
    fn the_check_refuses_a_second_pane_with_the_same_checkpoint() {
        let directory = scratch_dir("quarterdeck-pipeline-").unwrap();
        let check_source = |id: &str| {
            let config = serde_json::json!({"data_dir": directory.path(), "sources": {id: {"type": "journald"}},
                "sinks": {"out": {"type": "blackhole", "inputs": [id]}}});
            let path = directory.path().join("vector.json");
            std::fs::write(&path, config.to_string()).unwrap();
            let mut spec = PaneSpec::default();
            spec.args.insert("config".to_owned(), path.display().to_string());
            check(&spec).map_err(|refused| refused.0)
        };
        assert_eq!((check_source("a"), check_source("b")), (Ok(()), Ok(())));
        assert!(check_source("a").unwrap_err().contains("already in use"));
    }

    #[test]
    fn config_lists_one_path_per_line() {
        let mut spec = PaneSpec {
            cwd: Some("/etc".to_owned()),
            ..PaneSpec::default()
        };
        spec.args
            .insert("config".to_owned(), "a.yaml\n/srv/b.toml\n".to_owned());
        let (origin, _) = origin(&spec, "pipeline");
        assert_eq!(
            origin,
            Origin::Files(vec![
                ConfigPath::File("/etc/a.yaml".into(), None),
                ConfigPath::File("/srv/b.toml".into(), None)
            ])
        );
        assert_eq!(origin.name(), "/etc/a.yaml /srv/b.toml");
        assert!(
            check_exists(&origin)
                .unwrap_err()
                .0
                .starts_with("cannot read /etc/a.yaml")
        );
    }
}

//! The channels that a pipeline pane offers to pipes.

use qd_mux::PaneSpec;
use qd_pipeline::engine::{LoadOptions, Origin};
use qd_pipeline_config::{load, load_text};

use super::{KIND, config};

/// Returns the channels of a pipeline's `pane` sinks, and the one that pipes feed it through. Other panes have none.
pub(crate) fn channels(spec: &PaneSpec, pane_name: &str) -> Vec<String> {
    if spec.kind != KIND.name {
        return Vec::new();
    }
    let (origin, _data_dir) = config::origin(spec, pane_name);
    let loaded = match &origin {
        Origin::Files(paths) => load(paths, &LoadOptions::default()),
        Origin::Text { name, text, format } => load_text(name, text, *format, &LoadOptions::default()),
    };
    // A pipeline keeps running while its file is invalid, so the readable part counts.
    let config = loaded.map_or_else(|error| *error.config, |loaded| loaded.config);
    let mut channels = vec![format!("{pane_name}.in")];
    for sink in config.sinks.values().filter(|sink| sink.kind == "pane") {
        let channel = sink.node.get("channel").and_then(|channel| channel.as_str());
        channels.push(channel.unwrap_or(sink.id.as_str()).to_owned());
    }
    channels
}

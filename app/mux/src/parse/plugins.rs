//! Parses the arguments of plugin actions.

use std::collections::BTreeMap;

use super::{Action, ActionError, PaneId, PaneSpec, ParsedArgs};
use crate::plugin::{LaunchMode, PluginMessage, PluginOp};

impl ParsedArgs<'_> {
    /// Collects the `KEY=VALUE` pairs of a flag. As in zellij, one value may hold several, separated by commas.
    fn pair_lists(&self, name: &str) -> Result<BTreeMap<String, String>, ActionError> {
        let lists = self.flags.iter().filter(|(flag, _)| *flag == name);
        let pairs = lists.flat_map(|(_, list)| list.split(',')).map(|pair| {
            let (key, value) = pair
                .split_once('=')
                .ok_or_else(|| self.bad(name, pair, "expected KEY=VALUE"))?;
            Ok((key.to_owned(), value.to_owned()))
        });
        pairs.collect()
    }

    fn plugin_spec(&self, location: &str) -> Result<PaneSpec, ActionError> {
        let mut configuration = self.pair_lists("configuration")?;
        configuration.extend(self.spec()?.args);
        Ok(PaneSpec {
            name: self.flag("title").map(str::to_owned),
            cwd: self.flag("cwd").map(str::to_owned),
            ..PaneSpec::plugin(location, configuration)
        })
    }
}

pub(crate) fn launch(args: &mut ParsedArgs<'_>) -> Result<Action, ActionError> {
    let mode = match args.command.name {
        "load-plugin" => LaunchMode::Load,
        "launch-plugin" => LaunchMode::Launch,
        "start-or-reload-plugin" => LaunchMode::Reload,
        _ if args.flag("move-to-focused-tab").is_some() => LaunchMode::FocusHere,
        _ => LaunchMode::Focus,
    };
    Ok(PluginOp::Launch(mode, args.opening(args.plugin_spec(&args.text())?)?).into())
}

pub(crate) fn message(args: &mut ParsedArgs<'_>) -> Result<Action, ActionError> {
    let message = PluginMessage {
        pane: args.flag_value("id")?.map(PaneId),
        plugin: args
            .flag("plugin")
            .map(|location| args.plugin_spec(location))
            .transpose()?,
        launch_new: args.flag("launch-new").is_some(),
        floating: args.flag("floating").is_some(),
        name: args.flag("name").map(str::to_owned),
        payload: (!args.positional.is_empty()).then(|| args.text()),
        args: args.pair_lists("args")?,
    };
    Ok(PluginOp::Message(Box::new(message)).into())
}

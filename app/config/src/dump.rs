//! Prints a complete configuration file, with every option and key binding. It parses back to the same configuration
//! and keymap, even if a later version changes the presets.

use qd_mux::{Action, Binding, CopyKeys, Keymap, Mode};

use crate::{
    Config,
    options::OPTION_DEFS,
    write::{name, quote},
};

/// Formats the effective configuration as KDL that parses back to the same values.
#[must_use]
pub fn dump(config: &Config, keymap: &Keymap) -> String {
    let mut out = String::new();
    for def in OPTION_DEFS {
        out.push_str(&format!("// {}\n{} {}\n", def.doc, def.name, (def.show)(config)));
    }
    out.push_str(&crate::themes::show(&config.themes));
    let sticky = if keymap.is_sticky() { " sticky=#true" } else { "" };
    let leader = keymap.leader().map_or_else(|| "none".to_owned(), |c| c.to_string());
    out.push_str(&format!(
        "\n// All effective key bindings; \"clear-defaults\" removes the preset's.\nkeybinds preset={} copy={} leader={} clear-defaults=#true{sticky} {{\n",
        quote(&config.preset),
        quote(if config.copy_keys == CopyKeys::Emacs { "emacs" } else { "vi" }),
        quote(&leader),
    ));
    for mode in Mode::ALL {
        let block = mode_block(mode, keymap);
        if !block.is_empty() {
            out.push_str(&format!("    {} {{\n{block}    }}\n", mode.name()));
        }
    }
    out.push_str("}\n");
    out
}

fn mode_block(mode: Mode, keymap: &Keymap) -> String {
    let mut lines: Vec<(String, &Binding)> = Vec::new();
    for (chord, binding) in keymap.bindings(mode) {
        let key = quote(&chord.to_string());
        match lines.last_mut() {
            // Neighbours that do the same share a line, as in the preset files.
            Some((keys, last)) if *last == binding => *keys = format!("{keys} {key}"),
            _ => lines.push((key, binding)),
        }
    }
    lines.iter().map(|(keys, binding)| bind_line(keys, binding)).collect()
}

fn bind_line(keys: &str, binding: &Binding) -> String {
    let actions: String = binding.actions.iter().map(|a| format!("{}; ", action(a))).collect();
    let actions = if actions.is_empty() {
        "NoOp; ".to_owned()
    } else {
        actions
    };
    format!("        bind {keys} label={} {{ {actions}}}\n", quote(&binding.label))
}

fn action(action: &Action) -> String {
    let words = action.words();
    let spelled: Vec<String> = words
        .iter()
        .enumerate()
        .map(|(i, w)| if i == 0 { name(w) } else { quote(w) })
        .collect();
    spelled.join(" ")
}

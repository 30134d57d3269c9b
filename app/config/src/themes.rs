//! Themes in zellij's KDL formats (a palette, or styled components), converted to our theme files.

use std::collections::BTreeMap;

use crate::{
    diagnostic::{Diagnostic, Report},
    tree::{self, Node, Value},
    write::quote,
};

type Rgb = [u8; 3];

/// WCAG's minimum contrast for text.
const MIN_CONTRAST: f64 = 4.5;

/// For each colour of a palette, the component and slot that has it in the other format.
const COMPONENT_SLOTS: [(&str, &str, &str); 10] = [
    ("fg", "text_unselected", "base"),
    ("bg", "text_selected", "background"),
    ("black", "text_unselected", "background"),
    ("orange", "text_unselected", "emphasis_0"),
    ("cyan", "text_unselected", "emphasis_1"),
    ("green", "text_unselected", "emphasis_2"),
    ("magenta", "text_unselected", "emphasis_3"),
    ("blue", "ribbon_selected", "emphasis_3"),
    ("red", "exit_code_error", "base"),
    ("yellow", "exit_code_error", "emphasis_0"),
];

/// A theme from a `themes` block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KdlTheme {
    name: String,
    palette: BTreeMap<&'static str, Rgb>,
}

impl KdlTheme {
    /// The theme's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The theme as a theme file. Text colours are lightened or darkened until they are readable.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let color = |name: &str| self.palette.get(name).copied().unwrap_or([128; 3]);
        // zellij uses `bg` for selected rows and `black` for its bars; themes disagree on which is the darker.
        let [first, second] = [color("bg"), color("black")];
        let is_first = contrast(first, color("fg")) >= contrast(second, color("fg"));
        let mut background = if is_first { first } else { second };
        let is_light = luminance(background) > 0.18;
        let (far, near) = if is_light {
            ([0; 3], [255; 3])
        } else {
            ([255; 3], [0; 3])
        };
        while contrast(background, far) < 10.0 {
            background = mix(background, near, 10);
        }
        let raised = mix(background, far, 10);
        let readable = |color: Rgb| {
            let mut steps = (0..=100).step_by(4).map(|percent| mix(color, far, percent));
            steps
                .find(|step| contrast(*step, raised) >= MIN_CONTRAST)
                .unwrap_or(far)
        };
        let text = |name: &str| readable(color(name));
        let colors = [
            ("bg", background),
            ("bar", background),
            ("popup", background),
            ("ink", background),
            ("raised", raised),
            ("line", mix(background, far, 30)),
            ("dim", readable(mix(text("fg"), background, 35))),
            ("focus", text("green")),
            ("accent", text("blue")),
            ("key", text("orange")),
            ("purple", text("magenta")),
            ("pink", text("magenta")),
        ];
        let same = ["fg", "red", "orange", "yellow", "green", "cyan", "blue"].map(|name| (name, text(name)));
        let variant = if is_light { "light" } else { "dark" };
        let title: String = self
            .name
            .chars()
            .filter(|c| !c.is_control() && !"\"\\".contains(*c))
            .collect();
        let mut file = format!("name = \"{title}\"\nvariant = \"{variant}\"\ninherits = \"base\"\n[palette]\n");
        for (name, color) in colors.into_iter().chain(same) {
            file.push_str(&format!("\"ui.{name}\" = \"{}\"\n", hex(color)));
        }
        file
    }
}

/// Parses a theme file. `file` is its name in diagnostics.
#[must_use]
pub fn load_themes(text: &str, file: &str) -> (Vec<KdlTheme>, Vec<Diagnostic>) {
    let mut report = Report::new(file, text);
    let nodes = tree::parse(text, &mut report);
    let blocks = nodes.iter().filter(|node| node.name == "themes");
    let themes = blocks.flat_map(|block| read(block, &mut report)).collect();
    (themes, report.finish())
}

/// Returns the built-in theme that stands in for one that only zellij ships.
#[must_use]
pub fn similar_builtin_theme(name: &str) -> Option<&'static str> {
    Some(match name {
        "default" | "ansi" => "ansi16",
        "tokyo-night-dark" | "tokyo-night-storm" | "kanagawa" | "night-owl" | "nightfox" | "ayu-mirage" => {
            "tokyo-night"
        }
        "everforest-dark" | "flexoki-dark" | "gruber-darker" | "molokai-dark" | "terafox" | "vesper" => "gruvbox-dark",
        "everforest-light" => "gruvbox-light",
        "iceberg-dark" | "one-half-dark" | "onedark" | "lucario" | "ao" | "ayu-dark" | "atelier-sulphurpool" => "nord",
        "blade-runner" | "cyber-noir" | "menace" | "retro-wave" => "dracula",
        "ayu-light" | "dayfox" | "iceberg-light" | "pencil-light" | "tokyo-night-light" => "catppuccin-latte",
        _ => return None,
    })
}

/// Reads a `themes` block. A theme with an error is left out.
pub(crate) fn read(block: &Node, report: &mut Report<'_>) -> Vec<KdlTheme> {
    block
        .children
        .iter()
        .filter_map(|node| read_theme(node, report))
        .collect()
}

/// Formats themes as a `themes` block.
pub(crate) fn show(themes: &[KdlTheme]) -> String {
    let line = |theme: &KdlTheme| {
        let colors: String = theme
            .palette
            .iter()
            .map(|(name, color)| format!("{name} \"{}\"; ", hex(*color)))
            .collect();
        format!("themes {{ {} {{ {colors}}}; }}\n", quote(&theme.name))
    };
    themes.iter().map(line).collect()
}

fn child<'n>(node: &'n Node, name: &str) -> Option<&'n Node> {
    node.children.iter().find(|child| child.name == name)
}

fn read_theme(node: &Node, report: &mut Report<'_>) -> Option<KdlTheme> {
    let has_components = node.children.iter().any(|child| !child.children.is_empty());
    let mut palette = BTreeMap::new();
    for (name, component, slot) in COMPONENT_SLOTS {
        let found = child(node, name).or_else(|| child(child(node, component)?, slot));
        match found.map(|found| (found, read_color(found))) {
            Some((_, Some(color))) => drop(palette.insert(name, color)),
            Some((found, None)) => {
                let help = "write \"#rrggbb\", three numbers, or a palette index from 0 to 255".to_owned();
                report.error(found.span.clone(), "invalid colour", Some(help));
                return None;
            }
            // Components are optional, as in zellij.
            None if has_components => drop(palette.insert(name, default_color(name))),
            None => {
                report.error(
                    node.name_span.clone(),
                    format!("the theme “{}” has no colour “{name}”", node.name),
                    None,
                );
                return None;
            }
        }
    }
    Some(KdlTheme {
        name: node.name.clone(),
        palette,
    })
}

fn default_color(name: &str) -> Rgb {
    indexed(match name {
        "fg" => 252,
        "orange" => 208,
        "cyan" => 6,
        "green" => 2,
        "magenta" => 5,
        "blue" => 12,
        "red" => 9,
        "yellow" => 3,
        _ => 234,
    })
}

fn read_color(node: &Node) -> Option<Rgb> {
    let byte = |value: &Value| match value {
        Value::Integer(number) => u8::try_from(*number).ok(),
        _ => None,
    };
    match node.args().map(|entry| &entry.value).collect::<Vec<_>>()[..] {
        [Value::Text(text)] => {
            let digits = text
                .strip_prefix('#')?
                .chars()
                .map(|c| u8::try_from(c.to_digit(16)?).ok());
            match digits.collect::<Option<Vec<u8>>>()?[..] {
                [r, g, b] => Some([r * 17, g * 17, b * 17]),
                [r1, r2, g1, g2, b1, b2] => Some([r1 * 16 + r2, g1 * 16 + g2, b1 * 16 + b2]),
                _ => None,
            }
        }
        [index] => byte(index).map(indexed),
        [r, g, b] => Some([byte(r)?, byte(g)?, byte(b)?]),
        _ => None,
    }
}

/// The colour at `index` of a 256-colour terminal's usual palette.
fn indexed(index: u8) -> Rgb {
    match index {
        7 => [229; 3],
        8 => [127; 3],
        0..7 => [1, 2, 4].map(|bit| if index & bit == 0 { 0 } else { 205 }),
        9..16 => [1, 2, 4].map(|bit| if index & bit == 0 { 85 } else { 255 }),
        16..232 => [36, 6, 1].map(|place| match (index - 16) / place % 6 {
            0 => 0,
            level => 55 + 40 * level,
        }),
        232.. => [8 + 10 * (index - 232); 3],
    }
}

fn hex([r, g, b]: Rgb) -> String {
    format!("#{r:02x}{g:02x}{b:02x}")
}

fn mix(from: Rgb, to: Rgb, percent: u16) -> Rgb {
    let channel = |i: usize| (u16::from(from[i]) * (100 - percent) + u16::from(to[i]) * percent) / 100;
    [0, 1, 2].map(|i| u8::try_from(channel(i)).unwrap_or(u8::MAX))
}

fn luminance(color: Rgb) -> f64 {
    let [r, g, b] = color.map(|channel| match f64::from(channel) / 255.0 {
        value if value <= 0.04045 => value / 12.92,
        value => ((value + 0.055) / 1.055).powf(2.4),
    });
    0.2126 * r + 0.7152 * g + 0.0722 * b
}

fn contrast(a: Rgb, b: Rgb) -> f64 {
    let (a, b) = (luminance(a) + 0.05, luminance(b) + 0.05);
    a.max(b) / a.min(b)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn reads_palettes_and_components_in_every_colour_notation() {
        let text = r##"themes {
            old { fg "#fff"; bg 16 24 32; black 0; red 196; green "#00C000"; yellow 3; blue 12; magenta 5; cyan 6; white 15; orange 208; }
            new { text_unselected { base 220 220 220; background 1 2 3; }; exit_code_error { base 255 85 85; }; }
            broken { fg "white"; }
        }"##;
        let (themes, findings) = load_themes(text, "a.kdl");
        let [old, new] = &themes[..] else { panic!("{themes:?}") };
        assert_eq!(
            ["fg", "bg", "red", "green"].map(|c| hex(old.palette[c])),
            ["#ffffff", "#101820", "#ff0000", "#00c000"]
        );
        assert!(
            new.to_toml().contains("\"ui.bg\" = \"#010203\"") && new.to_toml().contains("\"ui.red\" = \"#ff5555\"")
        );
        assert!(
            findings.len() == 1 && findings[0].render(text).contains("a.kdl:4:"),
            "{findings:?}"
        );
        assert_eq!(load_themes(&show(&themes), "b.kdl").0, themes);
    }

    proptest! {
        #[test]
        fn text_is_readable_with_any_palette(colors in any::<[Rgb; 10]>()) {
            let palette = COMPONENT_SLOTS.iter().map(|slot| slot.0).zip(colors).collect();
            let file = KdlTheme { name: "any".to_owned(), palette }.to_toml();
            let color = |name: &str| {
                let (_, rest) = file.split_once(&format!("\"ui.{name}\" = \"#")).unwrap();
                [0, 2, 4].map(|at| u8::from_str_radix(&rest[at..at + 2], 16).unwrap())
            };
            for name in ["fg", "dim", "focus", "accent", "key", "red", "yellow", "cyan", "purple"] {
                prop_assert!(contrast(color(name), color("raised")) >= MIN_CONTRAST, "{name}: {file}");
            }
        }
    }
}

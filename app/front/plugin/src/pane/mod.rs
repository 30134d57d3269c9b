//! The pane of a zellij plugin, which draws the plugin's picture in the theme's colours and forwards input.

use std::sync::Arc;

use qd_frame::{Frame, Style};
use qd_kit::{ActionSpec, Canvas, Field, FieldKind};
use qd_mux::{Action, PaneSpec};
use qd_pane::{
    Cursor, Focus, OpenContext, Pane, PaneEvent, PaneKind, PaneTemplate, Refused, TimeMode, base_dir, option,
    unsupported,
};
use qd_plugin::{BACKGROUND, FOREGROUND, ORANGE, Picture, Plugin, PluginConfig, SELECTION};
use qd_tty::{Attrs, Cell, Color, CursorShape, InputEvent, Key, KeyEvent, Mods, Rect, Size};
use qd_ui::{ResolvedTheme, Role};

const LOCATION: &str = "location";
const RESTART: &str = "restart the plugin";

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("plugin", "a zellij plugin", open);
    kind.templates = &[PaneTemplate {
        name: "zellij plugin",
        description: "run one of zellij's WebAssembly plugins",
        fields: &[Field::new(
            LOCATION,
            FieldKind::Text,
            "file:PATH, or an installed plugin's name such as strider",
        )
        .required()],
    }];
    kind.time_mode = TimeMode::Recorded;

    kind
};

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let missing = || Refused("a plugin pane needs the option `location`, such as file:plugin.wasm".to_owned());
    let mut config = PluginConfig {
        location: option(spec, LOCATION).ok_or_else(missing)?.to_owned(),
        ..PluginConfig::default()
    };
    config.configuration.clone_from(&spec.args);
    config.configuration.remove(LOCATION);
    let paths = qd_config::Paths::resolve(&|name| std::env::var(name).ok());
    (config.cwd, config.state_dir, config.size) = (base_dir(spec), paths.state_dir.join("plugins"), context.size);
    let title = qd_os::text::escape_line(qd_plugin::plugin_name(&config.location));
    let plugin = Plugin::start(context.supervisor, config, Arc::clone(&context.wake));
    let plugin = plugin.map_err(|error| Refused(error.to_string()))?;
    context.publish(plugin.engine());
    Ok(Box::new(PluginPane {
        plugin,
        events: vec![PaneEvent::Title(title.clone())],
        title,
        size: context.size,
        failure: None,
    }))
}

struct PluginPane {
    plugin: Plugin,
    title: String,
    size: Size,
    events: Vec<PaneEvent>,
    /// Set with the `Exited` event, since the session no longer polls a dead pane.
    failure: Option<String>,
}

/// Returns the theme's role for a colour index that plugins receive as their theme, or use as an ANSI colour.
fn role(index: u8) -> Option<Role> {
    Some(match index {
        SELECTION => Role::TextDim,
        1 | 9 => Role::TextError,
        2 | 10 => Role::TextOk,
        3 | 11 => Role::TextWarn,
        4 | 12 => Role::TextInfo,
        5 | 13 => Role::SyntaxKeyword,
        6 | 14 => Role::Http3xx,
        7 | FOREGROUND => Role::Text,
        ORANGE => Role::SyntaxNumber,
        _ => return None,
    })
}

/// Converts a style to the theme's colours. Text in one of them stays readable; a plugin's own colours are unchanged.
fn themed(mut style: Style, is_text: bool, theme: &ResolvedTheme) -> Style {
    let (plain, selected) = (theme.style(Role::Background), theme.style(Role::ListSelected));
    let (fg, bg) = (style.fg.as_indexed(), style.bg.as_indexed());
    let convert = |color: Color, default| match color.as_indexed() {
        _ if color.is_default() => default,
        Some(BACKGROUND) => plain.bg,
        index => index.and_then(role).map_or(color, |role| theme.style(role).fg),
    };
    if plain.bg.is_default() {
        // The terminal's own sixteen colours apply. Without colours, any fill but an inactive ribbon's is reversed.
        let is_mono = theme.style(Role::TextOk).fg.is_default();
        let is_filled = !style.bg.is_default() && bg != Some(BACKGROUND);
        let is_reversed = bg == Some(SELECTION) || is_mono && is_filled && bg != Some(7);
        if is_mono || is_reversed || !is_filled {
            style.bg = Color::DEFAULT;
        }
        if is_mono || is_reversed || fg == Some(FOREGROUND) && !is_filled {
            style.fg = Color::DEFAULT;
        }
        style.attrs |= if is_reversed { Attrs::REVERSE } else { Attrs::empty() };
        return style;
    }
    let is_theme_color = style.fg.is_default() || fg == Some(BACKGROUND) || fg.and_then(role).is_some();
    style.fg = convert(style.fg, plain.fg);
    style.bg = match bg {
        // With 256 colours, the selection can round to the background.
        Some(SELECTION) if selected.bg == plain.bg => theme.style(Role::Selection).bg,
        Some(SELECTION) => selected.bg,
        _ => convert(style.bg, plain.bg),
    };
    if is_text && is_theme_color {
        theme.adapt(style)
    } else {
        style
    }
}

fn draw_picture(picture: &Picture, frame: &mut Frame, area: Rect, theme: &ResolvedTheme) {
    let mut last = None;
    for (y, row) in (area.y..area.bottom()).zip(&picture.rows) {
        let Some(cells) = frame.row_mut(y).get_mut(area.x.into()..area.right().into()) else {
            return;
        };
        for (cell, source) in cells.iter_mut().zip(row) {
            // Powerline arrows and blocks continue a background, and must keep its exact colour.
            let is_text = !matches!(
                source.sym.as_char(),
                Some('\u{2580}'..='\u{259f}' | '\u{e0b0}'..='\u{e0d7}')
            );
            let key = (Style::of(source), is_text);
            let known = last.filter(|(known, _)| *known == key);
            let (_, style) = *last.insert(known.unwrap_or_else(|| (key, themed(key.0, is_text, theme))));
            *cell = style.cell(source.sym);
            cell.attrs |= source.attrs - Attrs::STYLE;
        }
        // A picture of an earlier size can be cut in a wide character.
        if let Some(cell) = cells.last_mut().filter(|cell| cell.attrs.contains(Attrs::WIDE)) {
            *cell = theme.blank(Role::Background);
        }
    }
}

impl PluginPane {
    /// Returns the message that is shown if there is no picture.
    fn notice(&self) -> String {
        match &self.failure {
            Some(failure) => failure.clone(),
            None if self.plugin.permission_request().is_some() => format!("{} is waiting for permission", self.title),
            None => format!(
                "Loading {}. The first start compiles it, which takes a few seconds.",
                self.title
            ),
        }
    }

    /// Returns the picture, unless the notice takes its place.
    fn picture(&self) -> Option<Arc<Picture>> {
        self.plugin.picture().filter(|_| self.failure.is_none())
    }
}

impl Pane for PluginPane {
    fn kind(&self) -> &str {
        KIND.name
    }

    fn plugin(&self) -> Option<&Plugin> {
        Some(&self.plugin)
    }

    fn draw(&mut self, frame: &mut Frame, area: Rect, theme: &ResolvedTheme, focus: Focus) -> Cursor {
        let area = area.intersect(frame.area());
        let mut canvas = Canvas { frame, theme };
        canvas.clear(area);
        let Some(picture) = self.picture() else {
            let role = if self.is_dead() { Role::TextError } else { Role::TextDim };
            canvas.paragraph(area, &self.notice(), role);
            return None;
        };
        draw_picture(&picture, frame, area, theme);
        let (x, y) = picture
            .cursor
            .filter(|(x, y)| focus == Focus::Focused && *x < area.w && *y < area.h)?;
        Some((area.x + x, area.y + y, CursorShape::Default))
    }

    fn resize(&mut self, size: Size) {
        self.size = size;
        self.plugin.resize(size);
    }

    fn input(&mut self, event: &InputEvent) -> bool {
        self.plugin.input(event)
    }

    fn act(&mut self, action: &Action) -> Result<(), Refused> {
        let press = |key, mods| InputEvent::Key(KeyEvent::new(key, mods));
        let typed = |character| match character {
            '\r' | '\n' => press(Key::Enter, Mods::empty()),
            '\t' => press(Key::Tab, Mods::empty()),
            '\x1b' => press(Key::Esc, Mods::empty()),
            '\x7f' => press(Key::Backspace, Mods::empty()),
            '\x01'..='\x1a' => press(Key::Char((character as u8 + 96).into()), Mods::CTRL),
            _ => press(Key::Char(character), Mods::empty()),
        };
        let events: Vec<InputEvent> = match action {
            Action::SendKeys(chords) => chords.iter().map(|chord| press(chord.key, chord.mods)).collect(),
            Action::WriteChars(text) => text.chars().map(typed).collect(),
            Action::Write(bytes) => String::from_utf8_lossy(bytes).chars().map(typed).collect(),
            Action::Paste(text) => vec![InputEvent::Paste(text.clone().into_bytes())],
            _ => return Err(unsupported(KIND.name, action)),
        };
        let is_sent = events.iter().all(|event| self.plugin.input(event));
        is_sent
            .then_some(())
            .ok_or("the plugin did not accept the input".into())
    }

    fn actions(&self) -> Vec<ActionSpec<()>> {
        vec![ActionSpec::new("", RESTART, ())]
    }

    fn run_action(&mut self, label: &str) -> bool {
        label == RESTART && self.restart().is_ok()
    }

    fn status(&self) -> String {
        match &self.failure {
            // A bar has no room for the message, so the session reports it.
            Some(failure) if self.size.rows <= 2 => failure.lines().next().unwrap_or_default().to_owned(),
            Some(_) => "failed \u{b7} Enter restarts \u{b7} Ctrl-c closes".to_owned(),
            None => String::new(),
        }
    }

    fn events(&mut self) -> Vec<PaneEvent> {
        if let Some(failure) = self.plugin.failure().filter(|_| self.failure.is_none()) {
            let failure = Vec::from_iter(failure.lines().map(qd_os::text::escape_line)).join("\n");
            self.events.push(PaneEvent::Exited(failure.clone()));
            self.failure = Some(failure);
        }
        std::mem::take(&mut self.events)
    }

    fn restart(&mut self) -> Result<(), Refused> {
        self.failure = None;
        self.plugin.restart();
        Ok(())
    }

    fn is_dead(&self) -> bool {
        self.failure.is_some()
    }

    fn screen_text(&self) -> String {
        let Some(picture) = self.picture() else {
            return self.notice() + "\n";
        };
        let line = |row: &Vec<Cell>| {
            let mut text = String::new();
            let cells = row.iter().filter(|cell| !cell.attrs.contains(Attrs::WIDE_TAIL));
            cells.for_each(|cell| cell.sym.push_to(&mut text));
            format!("{}\n", text.trim_end())
        };
        picture.rows.iter().map(line).collect()
    }
}

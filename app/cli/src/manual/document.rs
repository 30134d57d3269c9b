//! Parses the Markdown of a page into blocks. Links become the commands that open them.

use std::ops::Range;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::pages;

/// Stands for a space at which no line may break.
pub(super) const FIXED_SPACE: &str = "\u{a0}";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Emphasis {
    /// Its range includes the backquotes.
    Code,
    Strong,
    Italic,
    /// The target of a link, after its text.
    Reference,
}

/// A paragraph, heading or cell, without line breaks.
#[derive(Debug, Clone, Default)]
pub(super) struct Text {
    pub(super) plain: String,
    /// Byte ranges of `plain`. An inner range precedes the one around it.
    pub(super) emphases: Vec<(Range<usize>, Emphasis)>,
}

impl Text {
    fn push_emphasised(&mut self, text: &str, emphasis: Emphasis) {
        let start = self.plain.len();
        self.plain.push_str(text);
        self.emphases.push((start..self.plain.len(), emphasis));
    }
}

#[derive(Debug)]
pub(super) enum Block {
    Heading {
        level: usize,
        text: Text,
    },
    Paragraph(Text),
    Code(String),
    /// The marker of each item, such as `- ` or `2. `, and its blocks.
    List(Vec<(String, Vec<Block>)>),
    /// The rows, of which the first is the header.
    Table(Vec<Vec<Text>>),
}

impl Block {
    /// Returns the name by which links refer to a heading, as GitHub derives it.
    pub(super) fn section_name(&self) -> Option<String> {
        let Self::Heading { text, .. } = self else { return None };
        Some(section_name(&text.plain))
    }

    /// Returns the paragraphs, lines of code and table rows, without emphasis.
    pub(super) fn passages(&self) -> Vec<String> {
        let row = |cells: &Vec<Text>| Vec::from_iter(cells.iter().map(|cell| cell.plain.as_str())).join(" | ");
        match self {
            Self::Heading { text, .. } | Self::Paragraph(text) => vec![text.plain.clone()],
            Self::Code(code) => code.lines().map(str::to_owned).collect(),
            Self::List(items) => items
                .iter()
                .flat_map(|(_, blocks)| blocks)
                .flat_map(Self::passages)
                .collect(),
            Self::Table(rows) => rows.iter().map(row).collect(),
        }
    }
}

/// Returns a heading in lower case, with hyphens for spaces and without other punctuation.
pub(super) fn section_name(heading: &str) -> String {
    let is_kept = |letter: &char| letter.is_alphanumeric() || ['-', '_'].contains(letter);
    heading
        .to_lowercase()
        .replace(' ', "-")
        .chars()
        .filter(is_kept)
        .collect()
}

/// Returns the command that shows a page, or only one of its sections.
pub(super) fn command(page: &str, section: Option<&str>) -> String {
    let page = Some(page).filter(|page| *page != pages::INDEX.name);
    let words = ["qd manual"].into_iter().chain(page).chain(page.and(section));
    Vec::from_iter(words).join(" ")
}

/// Parses the Markdown of the page that has this name.
pub(super) fn parse(page: &str, markdown: &str) -> Vec<Block> {
    let events = Parser::new_ext(markdown, Options::ENABLE_TABLES).peekable();
    Reader { page, events }.blocks()
}

/// Each method reads up to and including the end tag of the element that has just started.
struct Reader<'a> {
    page: &'a str,
    events: std::iter::Peekable<Parser<'a>>,
}

impl Reader<'_> {
    fn blocks(&mut self) -> Vec<Block> {
        let mut blocks = Vec::new();
        loop {
            // An item of a tight list has its text without a paragraph around it.
            let mut bare = Text::default();
            self.append_inline(&mut bare);
            blocks.extend((!bare.plain.is_empty()).then_some(Block::Paragraph(bare)));
            match self.events.next() {
                None | Some(Event::End(_)) => return blocks,
                Some(Event::Start(Tag::Heading { level, .. })) => blocks.push(Block::Heading {
                    level: level as usize,
                    text: self.text(),
                }),
                Some(Event::Start(Tag::CodeBlock(_))) => blocks.push(Block::Code(self.text().plain)),
                Some(Event::Start(Tag::List(first_number))) => blocks.push(self.list(first_number)),
                Some(Event::Start(Tag::Table(_))) => {
                    blocks.push(Block::Table(self.children(|row| row.children(Self::text))));
                }
                Some(Event::Start(_)) => blocks.extend(self.blocks()),
                Some(_) => {}
            }
        }
    }

    fn children<T>(&mut self, read: impl Fn(&mut Self) -> T) -> Vec<T> {
        let mut children = Vec::new();
        while let Some(Event::Start(_)) = self.events.next() {
            children.push(read(self));
        }
        children
    }

    fn list(&mut self, first_number: Option<u64>) -> Block {
        let marker = |offset| first_number.map_or("- ".to_owned(), |first| format!("{}. ", first + offset));
        Block::List((0..).map(marker).zip(self.children(Self::blocks)).collect())
    }

    fn text(&mut self) -> Text {
        let mut text = Text::default();
        self.append_element(&mut text);
        text
    }

    fn append_element(&mut self, text: &mut Text) -> Range<usize> {
        let start = text.plain.len();
        self.append_inline(text);
        self.events.next();
        start..text.plain.len()
    }

    /// Appends inline content. It stops before the next end tag or block.
    fn append_inline(&mut self, text: &mut Text) {
        while let Some(event) = self.events.next_if(is_inline) {
            match event {
                Event::Text(words) | Event::InlineHtml(words) => text.plain.push_str(&words),
                Event::Code(code) => text.push_emphasised(&format!("`{code}`"), Emphasis::Code),
                Event::Start(Tag::Link { dest_url, .. }) => {
                    let label = self.append_element(text);
                    if text.plain[label] != *self.target(&dest_url) {
                        // The words up to the page's name stay on one line.
                        let target = self.target(&dest_url).replacen(' ', FIXED_SPACE, 2);
                        text.plain.push(' ');
                        text.push_emphasised(&format!("({target})"), Emphasis::Reference);
                    }
                }
                Event::Start(Tag::Image { .. }) => {
                    let description = self.text().plain;
                    text.push_emphasised(&format!("[Picture: {description}]"), Emphasis::Reference);
                }
                Event::Start(tag) => {
                    let emphasis = if tag == Tag::Strong {
                        Emphasis::Strong
                    } else {
                        Emphasis::Italic
                    };
                    let range = self.append_element(text);
                    text.emphases.push((range, emphasis));
                }
                _line_break => text.plain.push(' '),
            }
        }
    }

    /// Returns the command that opens a link to the manual, the path of another file in the repository, or a URL.
    fn target(&self, link: &str) -> String {
        let (file, section) = link
            .split_once('#')
            .map_or((link, None), |(file, section)| (file, Some(section)));
        match pages::find(file) {
            Some(page) => command(page.name, section),
            None if file.is_empty() => command(self.page, section),
            None if file.starts_with("../") => file.trim_start_matches("../").to_owned(),
            None => link.to_owned(),
        }
    }
}

fn is_inline(event: &Event<'_>) -> bool {
    match event {
        Event::Start(tag) => matches!(
            tag.to_end(),
            TagEnd::Emphasis | TagEnd::Strong | TagEnd::Link | TagEnd::Image
        ),
        Event::Text(_) | Event::Code(_) | Event::InlineHtml(_) | Event::SoftBreak | Event::HardBreak => true,
        _ => false,
    }
}

//! `qd manual`: shows and searches the manual in a terminal.

mod document;
mod layout;
mod pager;
mod pages;

use std::io::{self, IsTerminal};

use clap::Args;
use qd_command::{Failure, output::print, words};

use document::Block;
use layout::Layout;
use pager::Pager;
use pages::Page;
pub(crate) use pages::page_of_command;

/// The width of output that does not go to a terminal.
const DEFAULT_WIDTH: usize = 80;
/// Longer lines are hard to read.
const MAX_WIDTH: usize = 110;

#[derive(Debug, Clone, Args)]
pub(crate) struct ManualArgs {
    /// Page to show, such as why, or a command whose page to show (default: the list of pages)
    page: Option<String>,
    /// Heading of the only section to show, or its beginning, such as limits
    section: Vec<String>,
    /// List the sections that contain this text, ignoring case
    #[arg(
        short = 'k',
        long,
        value_name = "TEXT",
        conflicts_with = "page",
        allow_hyphen_values = true
    )]
    search: Option<String>,
    /// Print the text instead of starting $PAGER or less
    #[arg(long)]
    no_pager: bool,
}

pub(crate) fn run(args: &ManualArgs) -> Result<(), Failure> {
    let blocks = match (&args.search, &args.page) {
        (Some(text), _) => search(text)?,
        (None, Some(name)) => select(name, &args.section.join(" "))?,
        (None, None) => parse(pages::INDEX),
    };
    let pager = if args.no_pager { None } else { Pager::choose() };
    let variable = |name| std::env::var_os(name).unwrap_or_default();
    let has_colors = io::stdout().is_terminal() && variable("NO_COLOR").is_empty() && variable("TERM") != "dumb";
    let layout = Layout {
        width: terminal_width().map_or(DEFAULT_WIDTH, |width| width.min(MAX_WIDTH)),
        has_styles: has_colors && pager.as_ref().is_none_or(|pager| pager.shows_styles),
    };
    let text = layout.lines(&blocks).join("\n") + "\n";
    // If no pager can start, the text is printed.
    let _error = pager.map(|pager| pager.show(&text));
    print(&text);
    Ok(())
}

fn terminal_width() -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
    (size.ws_col > 0).then_some(size.ws_col.into())
}

fn parse(page: &Page) -> Vec<Block> {
    document::parse(page.name, page.markdown)
}

/// Returns a page, or its section if `heading` is not empty. The two may also be a command, such as `kv redis`.
fn select(name: &str, heading: &str) -> Result<Vec<Block>, Failure> {
    let page = find_page(name)?;
    let mut blocks = parse(page);
    if heading.is_empty() {
        return Ok(blocks);
    }
    let wanted = document::section_name(heading);
    let names = Vec::from_iter(blocks.iter().map(Block::section_name));
    let exact = names.iter().position(|name| name.as_ref() == Some(&wanted));
    let subcommand_page = page_of_command(&format!("{name} {heading}")).filter(|other| *other != page.name);
    if let (None, Some(other)) = (
        exact,
        subcommand_page.filter(|other| page_of_command(name) != Some(other)),
    ) {
        return find_page(other).map(parse);
    }
    let by_beginning = || {
        names
            .iter()
            .position(|name| name.as_ref().is_some_and(|name| name.starts_with(&wanted)))
    };
    let Some(start) = exact.or_else(by_beginning) else {
        let sections = Vec::from_iter(names.into_iter().flatten().skip(1)).join(", ");
        let page = page.name;
        return Err(Failure::usage(format!(
            "section `{heading}` not found in the page `{page}`, which has: {sections}"
        )));
    };
    blocks.drain(..start);
    blocks.truncate(section_length(&blocks));
    Ok(blocks)
}

/// Returns the number of blocks in the section that the first one heads, including its subsections.
fn section_length(blocks: &[Block]) -> usize {
    let mut levels = blocks.iter().map(|block| match block {
        Block::Heading { level, .. } => *level,
        _ => usize::MAX,
    });
    let own_level = levels.next().unwrap_or_default();
    1 + levels.take_while(|level| *level > own_level).count()
}

fn find_page(name: &str) -> Result<&'static Page, Failure> {
    if let Some(page) = pages::find(name).or_else(|| pages::find(page_of_command(name)?)) {
        return Ok(page);
    }
    let names = pages::PAGES.iter().map(|page| page.name);
    let similar = Vec::from_iter(names.filter(|known| words::distance(name, known).is_some()));
    let suggestion = match similar.as_slice() {
        [] => String::new(),
        pages => format!(" Similar pages: {}.", pages.join(", ")),
    };
    Err(Failure::usage(format!(
        "page `{name}` not found.{suggestion} `qd manual` lists the pages, and `qd manual -k TEXT` searches them"
    )))
}

/// Returns each section that contains the text, as the command that shows it and the passages that match.
fn search(text: &str) -> Result<Vec<Block>, Failure> {
    let wanted = text.to_lowercase();
    let paragraph = |plain| document::Text {
        plain,
        emphases: Vec::new(),
    };
    let mut found = Vec::new();
    for page in pages::PAGES {
        let blocks = parse(page);
        for (index, section) in blocks.chunk_by(|_, next| next.section_name().is_none()).enumerate() {
            let passages = section.iter().flat_map(Block::passages);
            let matching = passages.filter(|passage| passage.to_lowercase().contains(&wanted));
            let items =
                Vec::from_iter(matching.map(|passage| ("- ".to_owned(), vec![Block::Paragraph(paragraph(passage))])));
            if !items.is_empty() {
                // The first heading is the page's title.
                let name = section.first().and_then(Block::section_name).filter(|_| index > 0);
                let text = paragraph(document::command(page.name, name.as_deref()));
                found.extend([Block::Heading { level: 2, text }, Block::List(items)]);
            }
        }
    }
    if found.is_empty() {
        return Err(Failure::failed(format!("`{text}` not found in the manual")));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headings(page: &str, section: &str) -> Vec<String> {
        select(page, section)
            .unwrap()
            .iter()
            .filter_map(Block::section_name)
            .collect()
    }

    #[test]
    fn a_section_ends_at_the_next_heading_of_its_level() {
        assert_eq!(headings("why", "What it sends"), ["what-it-sends"]);
        assert_eq!(headings("why", "check a"), ["check-a-repair"]);
        assert_eq!(headings("why", "limits")[..2], ["limits", "limits-of-timing"]);
    }

    #[test]
    fn a_command_selects_its_page() {
        assert_eq!(headings("top", ""), headings("host", ""));
        assert_eq!(headings("kv", "redis"), headings("redis", ""));
        assert!(select("kv", "nothing").is_err());
    }

    #[test]
    fn every_link_shows_a_command_that_opens_its_section() {
        let mut count = 0;
        for page in pages::PAGES.iter().chain([pages::INDEX]) {
            for passage in parse(page).iter().flat_map(Block::passages) {
                let passage = passage.replace(document::FIXED_SPACE, " ");
                let targets = passage
                    .split("(qd manual ")
                    .skip(1)
                    .filter_map(|rest| rest.split(')').next());
                for target in targets {
                    let (name, section) = target.split_once(' ').unwrap_or((target, ""));
                    let first = headings(name, section).remove(0);
                    assert!(section.is_empty() || first == section, "{}: {target}", page.name);
                    count += 1;
                }
            }
        }
        assert!(count > pages::PAGES.len());
    }
}

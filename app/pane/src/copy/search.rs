//! Search in copy mode: the query and its options, navigation between matches, and highlighting. The emulator does the
//! matching.

use qd_mux::CopyOp;
use qd_terminal::{Case, Direction, MatchCount, Pos, Query, QueryKind, Vt, WordMatch};

use super::{
    CopyMode,
    positions::{after, before, word_text},
    text::last_pos,
};
use crate::terminal::SearchDirection;

/// How many matches are counted before the count reads "n+".
const MAX_COUNT: usize = 9_999;
const MAX_VISIBLE: usize = 500;

impl SearchDirection {
    fn other(self) -> Self {
        match self {
            Self::Older => Self::Newer,
            Self::Newer => Self::Older,
        }
    }
}

impl CopyMode {
    fn query(&self) -> Option<&Query> {
        Some(&self.saved.query).filter(|q| !q.text.is_empty())
    }

    /// Returns the query, its options and the match count, for the pane's frame.
    pub(super) fn search_status(&self) -> Option<String> {
        let q = self.query()?;
        let mut out = format!("/{}", q.text);
        for (on, word) in [
            (q.case == Case::Sensitive, " case"),
            (q.case == Case::Insensitive, " nocase"),
            (q.kind == QueryKind::Regex, " regex"),
            (q.words == WordMatch::Whole, " words"),
            (self.saved.stops_at_ends, " no wrap"),
        ] {
            if on {
                out.push_str(word);
            }
        }
        match self.count {
            Some(MatchCount::AtLeast(n)) => out.push_str(&format!(" {n} or more")),
            Some(MatchCount::Exact(n)) => out.push_str(&format!(" {n}")),
            None => {}
        }
        Some(out)
    }

    /// Sets the search text and keeps the options.
    pub(crate) fn set_query(&mut self, text: &str, direction: SearchDirection) {
        self.direction = direction;
        text.clone_into(&mut self.saved.query.text);
        self.reset_matches();
    }

    fn reset_matches(&mut self) {
        self.count = None;
        self.current = None;
    }

    /// Performs a search operation. Returns false if the operation is not one.
    pub(super) fn apply_search(&mut self, op: CopyOp, times: Option<u32>, vt: &mut Vt) -> Result<bool, String> {
        match op {
            CopyOp::SearchNext | CopyOp::SearchPrevious => {
                let direction = match op {
                    CopyOp::SearchNext => self.direction,
                    _ => self.direction.other(),
                };
                for _ in 0..times.unwrap_or(1).clamp(1, 1000) {
                    self.search_again(vt, direction)?;
                }
            }
            CopyOp::SearchWord | CopyOp::SearchWordBack => {
                let (start, word) = word_text(vt, self.cursor).ok_or("no word under the cursor")?;
                let direction = match op {
                    CopyOp::SearchWord => SearchDirection::Newer,
                    _ => SearchDirection::Older,
                };
                self.saved.query.words = WordMatch::Whole;
                self.saved.query.kind = QueryKind::Literal;
                self.set_query(&word, direction);
                // Skip the word under the cursor, which is itself a match.
                self.cursor = start;
                self.current = Some((start, start));
                self.search_again(vt, direction)?;
            }
            CopyOp::ToggleCase => {
                let q = &mut self.saved.query;
                q.case = match q.case {
                    Case::Smart => Case::Sensitive,
                    Case::Sensitive => Case::Insensitive,
                    Case::Insensitive => Case::Smart,
                };
                self.reset_matches();
            }
            CopyOp::ToggleRegex => {
                let q = &mut self.saved.query;
                q.kind = match q.kind {
                    QueryKind::Regex => QueryKind::Literal,
                    QueryKind::Literal => QueryKind::Regex,
                };
                self.reset_matches();
            }
            CopyOp::ToggleWords => {
                let q = &mut self.saved.query;
                q.words = match q.words {
                    WordMatch::Whole => WordMatch::Part,
                    WordMatch::Part => WordMatch::Whole,
                };
                self.reset_matches();
            }
            CopyOp::ToggleWrap => self.saved.stops_at_ends = !self.saved.stops_at_ends,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Moves to the next match in `direction`, wrapping around if that is enabled.
    pub(crate) fn search_again(&mut self, vt: &mut Vt, direction: SearchDirection) -> Result<(), String> {
        let Some(q) = self.query().cloned() else {
            return Err("no search to repeat; / starts one".to_owned());
        };
        let dir = match direction {
            SearchDirection::Older => Direction::Backward,
            SearchDirection::Newer => Direction::Forward,
        };
        if self.count.is_none() {
            self.count = Some(vt.count_matches(&q, MAX_COUNT).map_err(|e| e.to_string())?);
        }
        let wrap_from = match direction {
            SearchDirection::Older => last_pos(vt),
            SearchDirection::Newer => Pos {
                line: vt.first_line(),
                col: 0,
            },
        };
        // A search includes its starting position, so skip the current match.
        let from = if self.current.is_some_and(|(start, _)| start == self.cursor) {
            match direction {
                SearchDirection::Older => before(vt, self.cursor),
                SearchDirection::Newer => after(vt, self.cursor),
            }
        } else {
            self.cursor
        };
        let mut found = vt.search(&q, from, dir).map_err(|e| e.to_string())?;
        if found.is_none() && !self.saved.stops_at_ends {
            found = vt.search(&q, wrap_from, dir).map_err(|e| e.to_string())?;
        }
        let Some(m) = found else {
            let more = self.saved.stops_at_ends && self.count != Some(MatchCount::Exact(0));
            self.current = self.current.filter(|_| more);
            let no = if more { "no more matches for" } else { "no match for" };
            return Err(format!("{no} \u{201c}{}\u{201d}", q.text));
        };
        self.current = Some((m.start, m.end));
        self.jump(m.start, vt);
        Ok(())
    }

    /// Returns the matches in `rows` lines from `top`.
    pub(crate) fn visible_matches(&self, vt: &Vt, top: u64, rows: u16) -> Vec<(Pos, Pos)> {
        let Some(q) = self.query() else { return Vec::new() };
        vt.matches_in(q, top..top + u64::from(rows))
            .map(|v| v.into_iter().take(MAX_VISIBLE).map(|m| (m.start, m.end)).collect())
            .unwrap_or_default()
    }
}

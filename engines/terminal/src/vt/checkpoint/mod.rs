//! Checkpoints: the serialized state of an emulator, written often and read rarely. Closed scrollback blocks are
//! written once, and the small remainder every time. A build reads only its own format version.

mod parser;
mod portable;
mod rows;
mod state;

use std::ops::Range;

use alacritty_terminal::{Grid, grid::Dimensions, index::Column, term::cell::Cell};
use qd_tty::Size;

use self::rows::{CellReader, CellWriter};
use super::{
    Vt,
    cells::RowHint,
    core::Core,
    grid::{self, Dims, rows_of},
    types::ScrollbackLimits,
};
use crate::{
    RestoreError,
    codec::{Reader, put, put_len, sum},
    scrollback::{ClosedBlock, NUMBER_MAX, Scrollback},
};

const MAGIC: [u8; 4] = *b"qdvt";
/// The checkpoint format version. Increment it for every change of the format.
pub const CHECKPOINT_FORM: u8 = 3;
/// The magic, the version, the body's length and its checksum.
const HEAD: usize = 4 + 1 + 4 + 4;

/// Maximum screen size (rows × columns) that can be restored.
pub const CELLS_MAX: usize = 1 << 22;

/// The closed scrollback blocks that a checkpoint depends on.
///
/// The caller must first store the blocks in [`Checkpoint::closed`] by number, then replace the previous checkpoint,
/// and then drop the blocks that are not in [`Checkpoint::kept`]. If it is killed in between, the previous checkpoint
/// still has all its blocks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Checkpoint {
    /// The retained blocks that were closed since the last checkpoint, with their ranges in the caller's buffer.
    pub closed: Vec<ClosedBlock>,
    /// The numbers of all closed blocks that this checkpoint needs. Numbers are never reused. A block that changes,
    /// because a resize joined its lines, gets a new number, so the list may be out of order.
    pub kept: Vec<Range<u64>>,
}

/// A restored emulator.
#[derive(Debug)]
pub struct RestoredVt {
    /// The emulator.
    pub vt: Vt,
    /// Number of scrollback blocks dropped because the newest of them was missing or corrupt. The remaining lines keep
    /// their numbers.
    pub lost_blocks: usize,
}

/// Fixes up the length and checksum, so that the fuzzer gets past them.
pub(crate) fn seal_checkpoint(state: &mut [u8]) {
    if let Some((head, body)) = state.split_at_mut_checked(HEAD) {
        head[..4].copy_from_slice(&MAGIC);
        head[4] = CHECKPOINT_FORM;
        head[5..9].copy_from_slice(&u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes());
        head[9..].copy_from_slice(&sum(body).to_le_bytes());
    }
}

impl std::fmt::Debug for Vt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Vt")
            .field("size", &self.core.reported_size)
            .field("first_line", &self.core.first_line())
            .field("screen_top", &self.core.screen_top())
            .finish_non_exhaustive()
    }
}

impl Vt {
    /// Appends a checkpoint to `state`, and the scrollback blocks closed since the last call to `blocks`.
    ///
    /// Fed the rest of the stream, a restored emulator behaves exactly like this one. That includes replies and events:
    /// pending ones are saved, and replayed output generates its own again. To avoid duplicates, take them before the
    /// checkpoint ([`Vt::take_replies`], [`Vt::take_events`]), and after a replay discard those already handled.
    ///
    /// An open synchronized update is saved.
    ///
    /// This is cheap enough to call during heavy output. It costs about a memory copy of the screen's text, as many
    /// lines above it, and the open block (up to about 50 KB of text). Each closed block is copied once.
    pub fn checkpoint(&mut self, state: &mut Vec<u8>, blocks: &mut Vec<u8>) -> Checkpoint {
        self.with_unpacked(|vt| vt.write_checkpoint(state, blocks))
    }

    fn write_checkpoint(&mut self, state: &mut Vec<u8>, blocks: &mut Vec<u8>) -> Checkpoint {
        self.core.with_main(|c| c.drain(c.dims.keep()));
        let closed = self.core.store.export_blocks(blocks);
        let from = state.len();
        state.extend_from_slice(&MAGIC);
        state.push(CHECKPOINT_FORM);
        state.extend_from_slice(&[0; 8]);
        let body = state.len();
        self.save(state);
        let sum = sum(&state[body..]);
        let len = u32::try_from(state.len() - body).unwrap_or(u32::MAX);
        state[from + 5..from + 9].copy_from_slice(&len.to_le_bytes());
        state[from + 9..body].copy_from_slice(&sum.to_le_bytes());
        Checkpoint {
            closed,
            kept: self.core.store.closed(),
        }
    }

    /// Makes the next checkpoint export all closed blocks again, with the same numbers and bytes. Use it after storing
    /// them failed, or when switching to a new store.
    pub fn reexport_blocks(&mut self) {
        self.core.store.reexport_blocks();
    }

    /// Restores an emulator from the checkpoint at the start of `state`. `blocks` are the blocks exported with it and
    /// before it, in any order (see [`crate::split_blocks`]). Unneeded ones are ignored, and the rest count as
    /// exported.
    ///
    /// If `limits` is smaller than before, the oldest lines are dropped.
    ///
    /// # Errors
    /// Fails if `state` is neither a checkpoint nor the output of [`Vt::portable`], has another version, is truncated
    /// or corrupt, or has more than [`CELLS_MAX`] cells. Missing or corrupt blocks only show in
    /// [`RestoredVt::lost_blocks`].
    pub fn restore<'a>(
        state: &[u8],
        blocks: impl IntoIterator<Item = &'a [u8]>,
        limits: ScrollbackLimits,
    ) -> Result<RestoredVt, RestoreError> {
        if state.starts_with(&portable::MAGIC) {
            return Self::from_portable(state, limits).map(|vt| RestoredVt { vt, lost_blocks: 0 });
        }
        let head = state.first_chunk::<HEAD>().ok_or(RestoreError::Torn {
            have: state.len(),
            want: HEAD,
        });
        let [m0, m1, m2, m3, form, l0, l1, l2, l3, s0, s1, s2, s3] = *head?;
        if [m0, m1, m2, m3] != MAGIC {
            return Err(RestoreError::Foreign);
        }
        if form != CHECKPOINT_FORM {
            return Err(RestoreError::Version {
                found: form,
                known: CHECKPOINT_FORM,
            });
        }
        let len = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        let body = state[HEAD..]
            .get(..len)
            .filter(|b| sum(b) == u32::from_le_bytes([s0, s1, s2, s3]));
        let body = body.ok_or(RestoreError::Torn {
            have: state.len(),
            want: HEAD.saturating_add(len),
        })?;
        Self::load(&mut Reader::new(body, "the size"), blocks, limits)
    }

    fn save(&mut self, out: &mut Vec<u8>) {
        let size = self.core.reported_size;
        put(out, u64::from(size.cols));
        put(out, u64::from(size.rows));
        parser::save(&self.parser, out);
        state::save(&self.core, out);
        self.core.store.save(out);
        let mut w = CellWriter::default();
        let core = &mut self.core;
        let alt = core.alt();
        // Row hints are only valid for the main screen.
        let hints = !alt && !core.touched;
        out.push(u8::from(alt) | u8::from(core.alt_used) << 1 | u8::from(core.roomy) << 2 | u8::from(hints) << 3);
        core.with_main(|c| {
            c.sync_widths();
            put_len(out, c.term.grid().history_size());
            for h in &c.widths {
                put(out, u64::from(h.0));
            }
            if hints {
                c.screen_widths.resize(c.dims.rows, RowHint::UNKNOWN);
                for h in &c.screen_widths {
                    put(out, u64::from(h.0));
                }
            }
            let known = c.widths.iter().chain(c.screen_widths.iter().filter(|_| hints));
            save_grid(&mut w, c.term.grid(), known, out);
        });
        if alt {
            save_grid(&mut w, core.term.grid(), [].iter(), out);
        } else if core.alt_used {
            core.with_hidden(|g| w.cursor(&g.saved_cursor, out));
        }
    }

    fn load<'a>(
        r: &mut Reader<'_>,
        blocks: impl IntoIterator<Item = &'a [u8]>,
        limits: ScrollbackLimits,
    ) -> Result<RestoredVt, RestoreError> {
        let (cols, rows) = (r.u16()?, r.u16()?);
        r.check(cols > 0 && rows > 0)?;
        let size = Size::new(cols, rows);
        let dims = Dims::of(size);
        if dims.cols * dims.rows > CELLS_MAX {
            return Err(RestoreError::TooLarge { cols, rows });
        }
        r.part("the unfinished sequence");
        let parser = parser::load(r)?;
        let lines = usize::try_from(limits.lines).unwrap_or(usize::MAX);
        let mut core = Core::new(size, Scrollback::new(lines, limits.bytes));
        state::load(&mut core, r)?;
        r.part("the scrollback");
        let lost_blocks = core.store.load(r, blocks)?;
        load_grids(&mut core, r)?;
        r.check(r.left() == 0)?;
        // Drop references to lines that do not exist, since searching for them would be slow.
        let (top, end) = (core.screen_top(), core.end_line());
        core.view = core.view.map(|v| v.min(top));
        // Marks may lie past the end: the main screen is longer than the alternate one, and a screen may have shrunk.
        core.marks.retain(|m| m.at.line < end + u64::from(u16::MAX));
        Ok(RestoredVt {
            vt: Self { parser, core },
            lost_blocks,
        })
    }
}

/// Appends the cursors and the rows, with those above the screen.
fn save_grid<'h>(
    w: &mut CellWriter,
    grid: &Grid<Cell>,
    mut known: impl Iterator<Item = &'h RowHint>,
    out: &mut Vec<u8>,
) {
    w.cursor(&grid.cursor, out);
    w.cursor(&grid.saved_cursor, out);
    for row in rows_of(grid) {
        let hint = known.next().copied().unwrap_or(RowHint::UNKNOWN);
        let row = &grid[row];
        w.row(&row[Column(0)..Column(row.len())], hint, out);
    }
}

/// Loads the output of [`save_grid`] into a blank grid.
fn load_grid(
    cells: &mut CellReader,
    r: &mut Reader<'_>,
    dims: Dims,
    grid: &mut Grid<Cell>,
) -> Result<(), RestoreError> {
    let cursor = cells.cursor(r, dims)?;
    let saved_cursor = cells.cursor(r, dims)?;
    for row in rows_of(grid) {
        cells.row(r, &mut grid[row])?;
    }
    grid.cursor = cursor;
    grid.saved_cursor = saved_cursor;
    Ok(())
}

fn load_grids(core: &mut Core, r: &mut Reader<'_>) -> Result<(), RestoreError> {
    r.part("the main screen");
    let dims = core.dims;
    let flags = r.byte()?;
    r.check(flags < 16)?;
    let (alt, hints) = (flags & 1 != 0, flags & 8 != 0);
    core.alt_used = flags & 2 != 0;
    core.roomy = flags & 4 != 0;
    let history = r.len(dims.cap())?;
    r.check(core.store.next() <= 2 * NUMBER_MAX)?;
    let spare = if core.roomy { dims.cap() - history } else { 0 };
    let mut known = Vec::new();
    for _ in 0..history + if hints { dims.rows } else { 0 } {
        known.push(RowHint(r.u16()?));
    }
    let mut cells = CellReader::default();
    let mut main = grid::blank(dims, history, spare, dims.cap());
    load_grid(&mut cells, r, dims, &mut main)?;
    for (hint, row) in known.iter_mut().zip(rows_of(&main)) {
        let row = &main[row];
        if *hint != RowHint::UNKNOWN && !hint.holds(&row[Column(0)..Column(row.len())]) {
            *hint = RowHint::UNKNOWN;
        }
    }
    if hints {
        core.touched = false;
        core.screen_widths = known.split_off(history).into();
    }
    core.widths = known.into();
    r.part("the alternate screen");
    if alt {
        let mut other = grid::blank(dims, 0, 0, 0);
        load_grid(&mut cells, r, dims, &mut other)?;
        core.hot_behind = history;
        *core.term.grid_mut() = main;
        core.term.swap_alt();
        *core.term.grid_mut() = other;
    } else {
        if core.alt_used {
            let saved = cells.cursor(r, dims)?;
            core.with_hidden(|g| g.saved_cursor = saved);
        }
        *core.term.grid_mut() = main;
    }
    Ok(())
}

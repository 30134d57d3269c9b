//! Stack frames, and the choice of the one to blame.

use std::fmt;

use serde::Serialize;

use super::ReportKind;

/// Prefixes of functions that report an error or enter an exception, without their leading underscores.
const REPORTING: &str = "dump_stack show_stack dump_backtrace show_trace show_regs sched_show_task warn_slowpath \
    warn_printk warn_alloc report_bug handle_bug fixup_bug do_error_trap do_trap do_invalid_op handle_invalid_op exc_ \
    asm_exc_ kasan_ asan_ hwasan_ msan_ kmsan_ kcsan_ tsan_ kfence_ ubsan_ sanitizer_cov_ check_memory_region \
    print_address_desc print_report print_circular_bug print_usage_bug print_unlock_imbalance check_noncircular \
    check_prev validate_chain lockdep_ nmi_cpu_backtrace nmi_trigger_cpumask arch_trigger_ might_sleep might_resched \
    schedule_bug refcount_warn_saturate list_add_valid list_del_entry_valid stack_chk_fail fortify_panic \
    fortify_report check_panic_on_warn end_report nmi_panic do_kernel_fault do_bad_area do_tag_check_fault \
    do_mem_abort el1_abort el1_sync el1h_64_sync walk_stackframe check_preemption_disabled this_cpu_preempt_check \
    debug_print_object debug_check_no_ check_usage check_irq_usage register_lock_class might_fault spin_dump \
    x86_indirect_thunk asm_call_irq retint_kernel valid_state mark_lock_irq mark_irqflags slab_err";
/// Whole names of such functions, and of library functions that fail because of their caller.
const REPORTING_NAMES: &str = "panic vpanic warn die invalid_op memcpy memmove memset memcmp strlen lock_acquire \
    lock_release mark_lock check_region_inline bad_page skb_panic down memcpy_erms memcpy_orig memset_erms memset_orig";
/// Prefixes of functions in which a task sleeps or spins.
const WAITING: &str = "schedule switch_to context_switch io_schedule preempt_schedule mutex_lock rt_mutex_ rwsem_ \
    call_rwsem_ down_read down_write down_common wait_for_common wait_for_completion do_wait_for_common bit_wait \
    wait_on_bit out_of_line_wait_on_bit raw_spin_ raw_read_ raw_write_ do_raw_ \
    queued_spin_ native_queued_spin_ pv_queued_spin_ percpu_rwsem_ percpu_down_ folio_wait_ wait_on_page_ \
    wait_on_buffer";
/// Parts of the names of Rust's panic machinery.
const RUST_PANIC: &str = "rust_helper_BUG rust_begin_unwind rust_build_error rust_panic __rust_ core::panicking:: \
    kernel::panic:: core::option::unwrap_failed core::option::expect_failed core::result::unwrap_failed \
    core::slice::index:: core::str::slice_error_fail core::cell::panic_ ::len_mismatch_fail ::do_panic::";
/// Parts of the names of interrupt entry points. The interrupted code follows them in a trace.
const INTERRUPT_ENTRY: &str =
    "apic_timer_interrupt retint_kernel el1_irq el1h_64_irq el1_interrupt end_repeat_nmi asm_exc_nmi";

/// One frame of a stack trace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Frame {
    /// The function's name, demangled if it is Rust code, or its address if the kernel had no symbol.
    pub function: String,
    /// The mangled symbol of Rust code.
    pub mangled: Option<String>,
    /// The offset in the function and its size, as `0x1a/0x40`.
    pub offset: Option<String>,
    /// The module that contains the function.
    pub module: Option<String>,
    /// The `file:line` of a trace that was decoded with debug information.
    pub location: Option<String>,
    /// False for an address that the unwinder only found on the stack, which the kernel marks with `?`.
    #[serde(rename = "reliable")]
    pub is_reliable: bool,
}

impl Frame {
    /// Parses a line of a trace, such as `[<ffffffff8100>] ? name+0x1a/0x40 [module]`.
    pub(super) fn parse(text: &str) -> Option<Frame> {
        let mut rest = text.trim();
        while let Some(after) = strip_address(rest).or_else(|| strip_stack_marker(rest)) {
            rest = after.trim_start();
        }
        let is_reliable = !rest.starts_with("? ");
        let rest = rest.trim_start_matches("? ");
        let (symbol, offset, tail) = if let Some((symbol, after)) = rest.split_once("+0x") {
            let (offset, tail) = after.split_once(' ').unwrap_or((after, ""));
            let (start, size) = offset.split_once("/0x")?;
            (is_hex(start) && is_hex(size)).then(|| (symbol, Some(format!("0x{offset}")), tail))?
        } else if rest.strip_prefix("0x").is_some_and(is_hex) {
            (rest, None, "")
        } else {
            // Decoded traces have `name file:line [inline]` or `name (file:line) module`.
            let start = rest.match_indices(' ').map(|(index, _)| index).find(|index| {
                let word = rest[index + 1..].split(' ').next().unwrap_or_default();
                is_location(word.trim_matches(['(', ')']))
            })?;
            let is_decoded = rest.ends_with("[inline]") || rest[start..].starts_with(" (");
            is_decoded.then(|| (&rest[..start], None, &rest[start..]))?
        };
        let is_identifier = symbol.chars().all(|c| c.is_ascii_alphanumeric() || "_.$".contains(c));
        let is_rust_path = symbol.contains("::") && (symbol.starts_with('<') || !symbol.contains(' '));
        if symbol.is_empty() || !(is_identifier || is_rust_path) {
            return None;
        }
        let words = || tail.split(' ');
        let module = words().find_map(|word| word.strip_prefix('[').filter(|name| *name != "inline]"));
        let location = words()
            .map(|word| word.trim_matches(['(', ')']))
            .find(|word| is_location(word));
        let demangled = demangle(symbol);
        Some(Frame {
            mangled: demangled.is_some().then(|| symbol.to_owned()),
            function: demangled.unwrap_or_else(|| symbol.to_owned()),
            offset,
            module: module.map(|name| name.trim_end_matches(']').to_owned()),
            location: location.map(str::to_owned),
            is_reliable,
        })
    }

    /// Parses the line of a register dump that names the current kernel function.
    pub(super) fn parse_program_counter(text: &str) -> Option<Frame> {
        let prefixes = ["RIP: 0010:", "RIP: e030:", "pc : ", "PC is at ", "IP: ", "EIP: "];
        Frame::parse(prefixes.iter().find_map(|prefix| text.strip_prefix(prefix))?)
    }

    /// Returns whether the frame is Rust code.
    pub fn is_rust(&self) -> bool {
        self.mangled.is_some() || self.function.contains("::")
    }

    fn is_blameless(&self) -> bool {
        let name = self.function.trim_start_matches('_');
        let starts_with = |list: &str| list.split(' ').any(|prefix| name.starts_with(prefix));
        !self.is_reliable
            || name.starts_with("0x")
            || starts_with(REPORTING)
            || REPORTING_NAMES
                .split(' ')
                .any(|known| name.split('.').next() == Some(known))
            || starts_with(WAITING)
            || self.contains_any(RUST_PANIC)
    }

    fn contains_any(&self, list: &str) -> bool {
        list.split(' ').any(|part| self.function.contains(part))
    }
}

impl fmt::Display for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.is_reliable { "" } else { "? " }, self.function)?;
        if let Some(offset) = &self.offset {
            write!(f, "+{offset}")?;
        }
        if let Some(module) = &self.module {
            write!(f, " [{module}]")?;
        }
        self.location.iter().try_for_each(|location| write!(f, " {location}"))
    }
}

/// Returns the index of the frame to blame. `starts_at_pc` is true if the first frame comes from a register dump.
pub(super) fn blame(kind: ReportKind, frames: &[Frame], starts_at_pc: bool) -> Option<usize> {
    if kind == ReportKind::Oom {
        // The trace is that of whichever task allocated last.
        return None;
    }
    let is_candidate = |index: &usize| !frames[*index].is_blameless();
    if !kind.is_stall() {
        return (0..frames.len()).find(is_candidate);
    }
    // The frames up to the timer interrupt are those of the watchdog.
    let is_entry = |frame: &Frame| frame.is_reliable && frame.contains_any(INTERRUPT_ENTRY);
    let interrupted = frames.iter().position(is_entry).map_or(0, |first| {
        first
            + frames[first..]
                .iter()
                .take_while(|frame| !frame.is_reliable || is_entry(frame))
                .count()
    });
    (0..usize::from(starts_at_pc))
        .chain(interrupted..frames.len())
        .find(is_candidate)
}

/// Demangles a Rust symbol of the v0 or the legacy scheme, without its hashes.
pub(crate) fn demangle(symbol: &str) -> Option<String> {
    // Control-flow integrity and function padding add symbols in front of a function.
    let prefix = ["__cfi_", "__pfx_"]
        .into_iter()
        .find(|prefix| symbol.starts_with(prefix));
    let prefix = prefix.unwrap_or_default();
    let name = Some(&symbol[prefix.len()..]).filter(|name| name.starts_with("_R") || name.starts_with("_ZN"))?;
    Some(format!("{prefix}{:#}", rustc_demangle::try_demangle(name).ok()?))
}

pub(super) fn is_hex(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_location(word: &str) -> bool {
    word.split_once(':')
        .is_some_and(|(file, line)| file.contains('.') && line.starts_with(|c: char| c.is_ascii_digit()))
}

fn strip_address(text: &str) -> Option<&str> {
    Some(text.strip_prefix("[<")?.split_once(">]")?.1)
}

/// Strips a marker such as `<IRQ>` or `<<EOE>>`, which old kernels print on the line of the next frame.
fn strip_stack_marker(text: &str) -> Option<&str> {
    let (marker, rest) = text.split_once(' ')?;
    is_stack_marker(marker).then_some(rest)
}

pub(super) fn is_stack_marker(word: &str) -> bool {
    let is_name = word.chars().all(|c| c.is_ascii_uppercase() || "<>/#_".contains(c));
    is_name && word.starts_with('<') && word.ends_with('>')
}

//! Selects and configures the regex engine.

use grep_pcre2::{RegexMatcher as Pcre2, RegexMatcherBuilder as Pcre2Builder};
use grep_regex::{RegexMatcher as Regex, RegexMatcherBuilder as RegexBuilder};

use crate::error::Error;
use crate::flags::low::{Boundary, Case, EngineChoice};
use crate::plan::Plan;

const PCRE2_STACK: usize = 10 << 20;

#[derive(Clone, Debug)]
pub(crate) enum Engine {
    /// By the default engine.
    Regex(Regex),
    /// By PCRE2.
    Pcre2(Pcre2),
}

impl Engine {
    pub(crate) fn new(plan: &Plan) -> Result<Engine, Error> {
        match plan.low.engine {
            EngineChoice::Default => match regex(plan) {
                Ok(engine) => Ok(Engine::Regex(engine)),
                Err(error) => Err(Error::Pattern(advise(error))),
            },
            EngineChoice::Pcre2 => match pcre2(plan) {
                Ok(engine) => Ok(Engine::Pcre2(engine)),
                Err(error) => Err(Error::Pattern(error)),
            },
            EngineChoice::Auto => match regex(plan) {
                Ok(engine) => Ok(Engine::Regex(engine)),
                Err(ours) => {
                    log::debug!("the default engine rejected the pattern:\n{ours}");
                    pcre2(plan).map(Engine::Pcre2).map_err(|theirs| {
                        Error::Pattern(format!(
                            "neither regex engine can compile the pattern.\n\nDefault engine error:\n{ours}\n\nPCRE2 error:\n{theirs}"
                        ))
                    })
                }
            },
        }
    }
}

fn regex(plan: &Plan) -> Result<Regex, String> {
    let low = &plan.low;
    let mut builder = RegexBuilder::new();
    builder
        .multi_line(true)
        .unicode(!low.no_unicode)
        .octal(false)
        .fixed_strings(low.fixed_strings)
        .case_insensitive(low.case == Case::Insensitive)
        .case_smart(low.case == Case::Smart)
        .whole_line(low.boundary == Some(Boundary::Line))
        .word(low.boundary == Some(Boundary::Word));
    if low.multiline {
        builder.dot_matches_new_line(low.multiline_dotall);
        if low.crlf {
            builder.crlf(true).line_terminator(None);
        }
    } else {
        // A matcher that cannot match across lines may search many lines at once.
        builder.line_terminator(Some(b'\n'));
        if low.crlf {
            builder.crlf(true);
        }
        if low.null_data {
            builder.line_terminator(Some(0));
        }
    }
    if let Some(limit) = low.regex_size_limit {
        builder.size_limit(limit);
    }
    if let Some(limit) = low.dfa_size_limit {
        builder.dfa_size_limit(limit);
    }
    if plan.binary.looked_for() {
        builder.ban_byte(Some(0));
    }
    builder.build_many(&plan.patterns).map_err(|e| e.to_string())
}

fn pcre2(plan: &Plan) -> Result<Pcre2, String> {
    let low = &plan.low;
    let mut builder = Pcre2Builder::new();
    builder
        .multi_line(true)
        .fixed_strings(low.fixed_strings)
        .caseless(low.case == Case::Insensitive)
        .case_smart(low.case == Case::Smart)
        .whole_line(low.boundary == Some(Boundary::Line))
        .word(low.boundary == Some(Boundary::Word));
    // The JIT stack uses address space, which is plentiful only on 64-bit targets.
    if cfg!(target_pointer_width = "64") {
        builder.jit_if_available(true).max_jit_stack_size(Some(PCRE2_STACK));
    }
    if !low.no_unicode {
        builder.utf(true).ucp(true);
    }
    if low.multiline {
        builder.dotall(low.multiline_dotall);
    }
    if low.crlf {
        builder.crlf(true);
    }
    builder.build_many(&plan.patterns).map_err(|e| e.to_string())
}

/// Adds a hint to an error from the default engine.
fn advise(error: String) -> String {
    let advice = if error.contains("backreferences") || error.contains("look-around") {
        "Use --pcre2 (-P) for look-around and backreferences."
    } else if error.contains("the literal") && error.contains("not allowed") {
        "Use --multiline (-U) to match line terminators."
    } else if error.contains("pattern contains \"\\0\"") {
        "Use --text (-a) to match NUL bytes. This disables binary file detection."
    } else {
        return error;
    };
    format!("{error}\n\n{advice}")
}

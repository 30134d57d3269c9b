//! The pane's use of the lint engine: rule texts, and fixes with their preview and undo.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use qd_compiler_messages::{Diagnostic, Store};
use qd_core::{
    Engine, SourceId,
    supervise::{PendingReply, Policy},
};
use qd_kit::{ActionSpec, Confirm, Detail, Line, format::plural, line};
use qd_lint::{FixKind, FixScope, LintCommand, LintConfig, LintEngine, LintReply, Preview};
use qd_mux::PaneSpec;
use qd_pane::{
    OpenContext, Refused, option, state_dir,
    view::{EngineGuard, refused},
};
use qd_preview::mark;
use qd_ui::Role;

use super::{Action, Context};

const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_DIFF_LINES: usize = 5000;

type Reply = PendingReply<<LintEngine as Engine>::Reply>;

pub(super) struct Ruff {
    pub(super) handle: EngineGuard<LintEngine>,
    /// The command that is running.
    pub(super) pending: Option<(LintCommand, Reply)>,
    /// The changes that the details show in place of the selection.
    pub(super) review: Option<Arc<Preview>>,
    /// The latest rule's code, and its text or the request for it.
    rule: Option<(String, Result<String, Reply>)>,
}

impl Ruff {
    pub(super) fn start(
        context: &OpenContext<'_>,
        spec: &PaneSpec,
        root: &Path,
        store: Arc<Store>,
    ) -> Result<Self, Refused> {
        let mut config = LintConfig::new(root.to_owned(), state_dir(spec, "diagnostics"), store);
        config.program = option(spec, "ruff").map(qd_os::path::expand);
        let handle = (context.supervisor).start::<LintEngine>(SourceId::new("lint"), config, Policy::default());
        let handle = handle.map_err(refused)?;
        context.publish(&handle);
        Ok(Self {
            handle: EngineGuard::new(handle, Arc::clone(&context.wake), STOP_TIMEOUT),
            pending: None,
            review: None,
            rule: None,
        })
    }

    pub(super) fn actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        use FixKind::{Format, Safe, Unsafe};
        if let Some(review) = &self.review {
            let apply = ActionSpec::new("Enter", "apply these changes", Action::Apply(Arc::clone(review)));
            return vec![apply.hint("apply")];
        }
        let item = cx.selected().filter(|item| item.entry.tasks.is_empty());
        let found = item
            .filter(|item| item.term.is_none())
            .map(|item| &item.entry.diagnostic);
        let file = item
            .filter(|_| cx.tab() <= 1)
            .and_then(|item| item.entry.diagnostic.path.as_deref());
        let is_safe = found.and_then(|found| Some(found.fix.as_ref()?.is_safe));
        let scopes = [
            (
                "one",
                found.filter(|_| is_safe.is_some()).cloned().map(FixScope::Finding),
                "no finding with a fix is selected",
            ),
            (
                "file",
                file.map(|path| FixScope::File(path.to_owned())),
                "no file of ruff's is selected",
            ),
            ("all", Some(FixScope::Project), ""),
        ];
        let fix = |keys, label: &'static str, kind, scope: usize| {
            let (short, scope, reason) = scopes[scope].clone();
            let command = LintCommand::Preview(kind, scope.clone().unwrap_or(FixScope::Project));
            (ActionSpec::new(keys, label, Action::Lint(command)).short(short)).require(scope.is_some(), reason)
        };
        let all = [
            fix("F o", "fix this finding\u{2026}", Safe, 0)
                .require(is_safe == Some(true), "its fix is unsafe; U o shows it"),
            fix("F f", "fix this file\u{2026}", Safe, 1),
            fix("F a", "fix all files\u{2026}", Safe, 2).hint("fix"),
            fix("U o", "fix this finding, even unsafely\u{2026}", Unsafe, 0),
            fix("U f", "fix this file, with unsafe fixes\u{2026}", Unsafe, 1),
            fix("U a", "fix all files, with unsafe fixes\u{2026}", Unsafe, 2),
            fix("= f", "format this file\u{2026}", Format, 1),
            fix("= a", "format all files\u{2026}", Format, 2),
            ActionSpec::new("u", "undo the last fix or format", Action::Lint(LintCommand::Undo)).hint("undo"),
            ActionSpec::new("r", "check all files again", Action::Lint(LintCommand::Check)),
        ];
        all.map(|spec| spec.require(self.pending.is_none(), "another command is running"))
            .into()
    }

    pub(super) fn send(&mut self, command: LintCommand) -> Result<(), Refused> {
        let reply = self.handle.request(command.clone())?;
        (self.pending, self.review) = (Some((command, reply)), None);
        Ok(())
    }

    /// Applies a preview. Several files need a confirmation.
    pub(super) fn apply(&mut self, review: Arc<Preview>, cx: &mut Context) -> Result<(), Refused> {
        let (count, command) = (review.files.len() as u64, LintCommand::Apply(review));
        if count == 1 {
            return self.send(command);
        }
        let question = format!("Change {}?", plural(count, "file"));
        cx.confirm(Confirm::new(question), Action::Lint(command));
        Ok(())
    }

    /// Collects replies, and requests the rule of the finding whose details are open. Returns whether the details changed.
    pub(super) fn update(&mut self, shown: Option<&Diagnostic>, root: &Path, cx: &mut Context) -> bool {
        let mut has_changed = self.review.take_if(|_| !cx.is_detail_focused()).is_some();
        let code = shown
            .filter(|found| found.tool == "ruff")
            .and_then(|found| found.code.as_ref());
        if let Some(code) = code.filter(|code| self.rule.as_ref().is_none_or(|(known, _)| known != *code)) {
            let reply = self.handle.call(LintCommand::Rule(code.clone()));
            self.rule = reply.ok().map(|reply| (code.clone(), Err(reply)));
        }
        if let Some((_, rule)) = &mut self.rule
            && let Some(reply) = rule.as_mut().err().and_then(Reply::try_take)
        {
            // Syntax errors have no rule.
            *rule = Ok(match reply {
                Ok(Ok(LintReply::Rule(text))) => text,
                _ => String::new(),
            });
            has_changed = true;
        }
        let Some(reply) = self.pending.as_mut().and_then(|(_, reply)| reply.try_take()) else {
            return has_changed;
        };
        let is_undo = matches!(self.pending.take(), Some((LintCommand::Undo, _)));
        let outcome = |done: String, skipped: &[(PathBuf, String)]| match skipped.first() {
            None => Ok(done),
            Some(first) => Err(format!("{done}; {} skipped: {}", skipped.len(), describe(first, root))),
        };
        match reply {
            Ok(Ok(LintReply::Preview(preview))) if preview.files.is_empty() => {
                cx.report(outcome("nothing would change".to_owned(), &preview.skipped));
            }
            Ok(Ok(LintReply::Preview(preview))) => {
                self.review = Some(preview);
                cx.focus_detail();
                cx.detail.scroll_to_line(0);
            }
            Ok(Ok(LintReply::Written(report))) => {
                let hint = if is_undo || report.done.is_empty() {
                    ""
                } else {
                    " \u{b7} u undoes it"
                };
                let verb = if is_undo { "restored" } else { "changed" };
                let files = plural(report.done.len() as u64, "file");
                cx.report(outcome(format!("{verb} {files}{hint}"), &report.refused));
                cx.close_detail();
            }
            Ok(Ok(_)) => {}
            Ok(Err(error)) => cx.error(error.to_string()),
            Err(error) => cx.error(error.to_string()),
        }
        true
    }

    pub(super) fn rule(&self, found: &Diagnostic) -> Vec<Line> {
        let rule = self.rule.as_ref().filter(|(code, _)| Some(code) == found.code.as_ref());
        let lines = rule.iter().flat_map(|(_, text)| text).flat_map(|text| text.lines());
        let styled = |text: &str| {
            line(
                text,
                if text.starts_with('#') {
                    Role::TextInfo
                } else {
                    Role::Text
                },
            )
        };
        lines.map(styled).collect()
    }

    pub(super) fn diff(&self, root: &Path) -> Option<Detail> {
        let review = self.review.as_ref()?;
        let skipped =
            (review.skipped.iter()).map(|file| line(format!("skipped {}", describe(file, root)), Role::TextWarn));
        let diffs = review.files.iter().flat_map(|file| {
            let name = file.path.strip_prefix(root).unwrap_or(&file.path).display().to_string();
            let rows = file.diff.lines().map(|text| match text.chars().next() {
                Some('+') => mark(&line(text, Role::DiffAdded), &[]),
                Some('-') => mark(&line(text, Role::DiffRemoved), &[]),
                _ => mark(&line(text, Role::TextDim), &[]),
            });
            std::iter::once(line(name, Role::TextInfo)).chain(rows)
        });
        let mut lines: Vec<_> = skipped.chain(diffs).take(MAX_DIFF_LINES + 1).collect();
        if let Some(last) = lines.get_mut(MAX_DIFF_LINES) {
            *last = line("The rest is not shown, but is also applied.", Role::TextWarn);
        }
        let files = plural(review.files.len() as u64, "file");
        let title = format!("{files} would change \u{b7} Enter applies, Esc cancels");
        Some(Detail::new(title, lines))
    }
}

fn describe((path, reason): &(PathBuf, String), root: &Path) -> String {
    format!("{}: {reason}", path.strip_prefix(root).unwrap_or(path).display())
}

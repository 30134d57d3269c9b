//! The pane's optional links to the kit: rows, filter, time, overview and prompts.

use qd_core::{TimeContext, Timestamp};
use qd_database::connection::Target;
use qd_kit::{
    Canvas, Context, DialogHooks, FilterHooks, FilterPrompt, InputError, OverviewHooks, Row, RowHooks, TableAreas,
    TimeHooks, ViewHooks,
};
use qd_tty::Rect;

use super::{
    actions::Action,
    export, graph,
    item::Item,
    view::{DatabaseView, SESSIONS},
};

pub(super) const HOOKS: ViewHooks<DatabaseView> = ViewHooks::NONE.rows().filter().time().overview().dialog();

impl RowHooks for DatabaseView {
    fn flat_rows(&self, tab: usize) -> Option<Vec<Row<Item>>> {
        (tab == SESSIONS).then(|| self.session_rows().flat())
    }
}

impl FilterHooks for DatabaseView {
    fn filter_help(&self, tab: usize) -> &'static str {
        match tab {
            SESSIONS => "word, pid:42, user:app, client:shop, state:active, seconds>5 \u{b7} Tab completes",
            _ => FilterPrompt::HELP,
        }
    }
}

impl TimeHooks for DatabaseView {
    fn present(&self) -> TimeContext {
        let end = self.source.end_of_recording();
        end.map_or_else(qd_kit::now, TimeContext::local)
    }

    fn selected_time(&self, _: &Context<Self>) -> Option<Timestamp> {
        let time = self.snapshot().time;
        (time != Timestamp::default()).then_some(time)
    }
}

impl OverviewHooks for DatabaseView {
    fn metrics(&self, _: &Context<Self>) -> Vec<String> {
        Vec::from_iter(graph::sparkline(&self.source))
    }

    fn draw_around_table(&self, canvas: &mut Canvas<'_>, area: Rect, cx: &Context<Self>) -> Option<TableAreas> {
        self.draw_overview(canvas, area, cx)
    }
}

impl DialogHooks for DatabaseView {
    fn submit(&mut self, action: &Action, text: &str, cx: &mut Context<Self>) -> Result<(), InputError> {
        match (action, self.source.target()) {
            (Action::Export, _) if text.trim().is_empty() => return Err("enter a file name".into()),
            (Action::Export, _) => {
                let message = export::write(cx.rows(), text, self.literals_choice(cx))?;
                cx.info(message);
            }
            (Action::EnterPassword, Some(Target::Named(login))) => {
                let target = Target::Named(login.clone().with_password(text));
                self.source.log_in(target).map_err(String::from)?;
            }
            _ => {}
        }
        Ok(())
    }
}

//! The actions on workloads, nodes, cron jobs and Secrets. A change is planned, confirmed and then made.

use qd_kit::{ActionSpec, Line};
use qd_kube::{Change, ChangePlan, ObjectRef, Operation, Reply, Row};
use qd_pane::Refused;

use super::{
    Context, KubeView, OBJECTS,
    actions::{Action, Question},
    confirm::Confirmation,
    delete,
    drain::{self, DrainProgress},
    sheet::{self, Sheet, SheetKind},
};
use crate::{restarts, verbs::READ_ONLY};

const DRAIN_RUNNING: &str = "this pane is already draining a node";

fn question(object: &ObjectRef, plan: &ChangePlan) -> Confirmation {
    Confirmation {
        question: plan.question(object),
        notes: restarts::notes(plan),
        typed: plan.needs_typed_name().then(|| object.name.clone()),
    }
}

impl KubeView {
    fn is_draining(&self) -> bool {
        self.drain.as_ref().is_some_and(DrainProgress::is_running)
    }

    fn undo_action(&self, object: &ObjectRef) -> ActionSpec<Action> {
        ActionSpec::new(
            "u",
            "undo a rollout\u{2026}",
            Action::Ask(Question::Revision(object.clone())),
        )
        .require(!self.is_read_only, READ_ONLY)
    }

    /// Returns the actions that only objects of this kind have.
    pub(super) fn kind_actions(&self, object: &ObjectRef, row: &Row) -> Vec<ActionSpec<Action>> {
        let (resource, mut all) = (&object.resource, Vec::new());
        let read =
            |keys, label: &'static str, operation| ActionSpec::new(keys, label, Action::Run(object.clone(), operation));
        let change =
            |keys, label, change| read(keys, label, Operation::Plan(change)).require(!self.is_read_only, READ_ONLY);
        if resource.is_scalable() {
            let scale = ActionSpec::new("#", "scale\u{2026}", Action::Ask(Question::Replicas(object.clone())));
            all.push(scale.hint("scale").require(!self.is_read_only, READ_ONLY));
        }
        if resource.has_rollouts() {
            all.extend([
                change("R", "restart the rollout\u{2026}", Change::Restart).hint("restart"),
                read("H", "show the rollout history", Operation::ListRevisions).hint("history"),
                self.undo_action(object),
            ]);
        } else if let Some(workload) = row.workload() {
            let plan = Action::Run(object.clone(), Operation::PlanOwnerRestart);
            let restart = ActionSpec::new("R", format!("restart the rollout of {workload}\u{2026}"), plan);
            all.push(restart.require(!self.is_read_only, READ_ONLY));
        }
        if resource.is("nodes") {
            let mut columns = self.list.table.iter().flat_map(|table| &table.columns);
            let status = columns.position(|column| column.field == "status");
            let is_cordoned = status.is_some_and(|index| row.text(index, self.list.now).contains("SchedulingDisabled"));
            all.push(if is_cordoned {
                change("C", "uncordon\u{2026}", Change::Uncordon).hint("uncordon")
            } else {
                change("C", "cordon\u{2026}", Change::Cordon).hint("cordon")
            });
            let drain = read("E", "drain: evict its pods\u{2026}", Operation::PlanDrain).hint("drain");
            all.push(
                drain
                    .require(!self.is_read_only, READ_ONLY)
                    .require(!self.is_draining(), DRAIN_RUNNING),
            );
        }
        if resource.is("cronjobs") {
            all.push(change("R", "run it now\u{2026}", Change::RunNow).hint("run now"));
        }
        if resource.is("secrets") {
            all.push(read("v", "reveal the decoded values", Operation::RevealSecret).hint("reveal"));
        }
        if resource.is_events() {
            all.push(read("o", "go to the event's object", Operation::FindOwner).hint("object"));
        } else if !resource.is_helm_release() {
            all.push(read("o", "go to the owner", Operation::FindOwner));
        }
        all
    }

    pub(super) fn sheet_actions(&self, sheet: &Sheet) -> Vec<ActionSpec<Action>> {
        let undo = (sheet.kind == SheetKind::Revisions).then(|| self.undo_action(&sheet.object).hint("undo"));
        let close = ActionSpec::new("Esc, q", "return to the table", Action::CloseSheet);
        undo.into_iter().chain([close.hint("close").keys_only()]).collect()
    }

    /// Returns the actions on this pane's drain, which apply whatever it shows.
    pub(super) fn drain_actions(&self) -> Vec<ActionSpec<Action>> {
        let is_shown = self.sheet.as_ref().is_some_and(|sheet| sheet.kind == SheetKind::Drain);
        let actions = [
            (self.drain.is_some() && !is_shown)
                .then(|| ActionSpec::new("p", "show the drain's progress", Action::ShowDrain).hint("progress")),
            self.is_draining()
                .then(|| ActionSpec::new("X", "cancel the drain", Action::CancelDrain).hint("cancel drain")),
        ];
        actions.into_iter().flatten().collect()
    }

    pub(super) fn open_sheet(&mut self, kind: SheetKind, object: ObjectRef, lines: Vec<Line>, cx: &mut Context) {
        cx.show_tab(OBJECTS);
        cx.close_detail();
        self.sheet = Some(Sheet::new(kind, object, lines));
        self.fit_columns(cx);
    }

    pub(super) fn close_sheet(&mut self, cx: &Context) {
        let was_drain = self.sheet.take().is_some_and(|sheet| sheet.kind == SheetKind::Drain);
        self.drain.take_if(|drain| was_drain && !drain.is_running());
        self.fit_columns(cx);
    }

    pub(super) fn show_drain(&mut self, cx: &mut Context) {
        if let Some(DrainProgress { node, pods, .. }) = &self.drain {
            self.open_sheet(SheetKind::Drain, node.clone(), drain::pod_lines(pods), cx);
        }
    }

    pub(super) fn update_drain(&mut self) {
        if let Some(drain) = &mut self.drain
            && drain.update()
            && let Some(sheet) = self.sheet.as_mut().filter(|sheet| sheet.kind == SheetKind::Drain)
        {
            sheet.set_lines(drain::pod_lines(&drain.pods));
        }
    }

    /// Plans the restart that the Problems tab has asked for, once the table that has its workload is loaded.
    pub(super) fn plan_requested_restart(&mut self, cx: &mut Context) {
        let Some(table) = self.list.table.clone() else { return };
        let Some(workload) = self.requested_restart.take() else {
            return;
        };
        let row = table.position(&format!("{}/{}", workload.namespace, workload.name));
        let object = row.ok().map(|index| table.object(&table.rows[index]));
        let result = match object.filter(|object| object.object_name() == workload) {
            Some(object) => self.run_action(Action::Run(object, Operation::Plan(Change::Restart)), cx),
            None => Err(Refused(format!("{workload} not found"))),
        };
        result.unwrap_or_else(|error| cx.error(error));
    }

    fn confirm_change(&mut self, object: ObjectRef, plan: ChangePlan, cx: &mut Context) {
        let question = question(&object, &plan);
        self.confirm(
            object.clone(),
            question,
            Action::Run(object, Operation::Apply(plan)),
            cx,
        );
    }

    /// Uses the reply to an operation on `object`.
    pub(super) fn use_operation_reply(
        &mut self,
        reply: Reply,
        object: ObjectRef,
        cx: &mut Context,
    ) -> Result<(), Refused> {
        let shown = match &self.sheet {
            Some(sheet) => Some(sheet.object.clone()),
            None => self.selected_object(cx).map(|(object, _)| object),
        };
        let is_awaited = shown.as_ref() == Some(&object) && !cx.has_dialog();
        match reply {
            Reply::DeletionPlan(plan) if self.unplanned == plan.objects && cx.has_dialog() => {
                self.end_question(cx);
                let question = delete::question(&object, &plan.objects, Some(&plan));
                self.confirm(object, question, Action::Delete(plan.objects, Operation::Delete), cx);
            }
            // Its question has been confirmed or cancelled.
            Reply::DeletionPlan(_) => {}
            Reply::Changed(message) => {
                // The revisions are renumbered by a rollback.
                if is_awaited
                    && self
                        .sheet
                        .as_ref()
                        .is_some_and(|sheet| sheet.kind == SheetKind::Revisions)
                {
                    self.close_sheet(cx);
                }
                cx.info(message);
            }
            Reply::Drain(_) if self.is_draining() => {
                return Err(Refused(format!(
                    "cancelled the drain of {}: {DRAIN_RUNNING}",
                    object.label()
                )));
            }
            Reply::Drain(drain) => {
                self.drain = Some(DrainProgress::new(object, drain));
                if is_awaited {
                    self.show_drain(cx);
                }
            }
            // A late reply must not put a question or a Secret in front of a user who is doing something else.
            _ if !is_awaited => cx.info(format!(
                "ignored the response for {}: the selection or prompt has changed",
                object.label()
            )),
            Reply::Object(found) => self.show_object(&found.resource.full_name(), &found.namespace, &found.name, cx)?,
            Reply::ChangePlan(plan) => self.confirm_change(object, plan, cx),
            Reply::WorkloadPlan(workload, plan) => self.confirm_change(workload, plan, cx),
            Reply::Revisions(all) => self.open_sheet(SheetKind::Revisions, object, sheet::revision_lines(&all), cx),
            Reply::Secret(entries) => self.open_sheet(SheetKind::Secret, object, sheet::secret_lines(&entries), cx),
            Reply::DrainPlan(pods) => {
                self.open_sheet(SheetKind::DrainPlan, object.clone(), drain::pod_lines(&pods), cx);
                cx.confirm(
                    drain::question(&object, &pods),
                    Action::Run(object, Operation::Drain(pods)),
                );
            }
            _ => {}
        }
        Ok(())
    }
}

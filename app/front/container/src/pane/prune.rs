//! The actions of the resource tabs: the preview of a prune, and removals.

use std::collections::HashSet;

use qd_container::{PruneScope, Resource, ResourceKind};
use qd_kit::{ActionSpec, Confirm, PaneEvent, guard::Access, line};
use qd_pane::Refused;
use qd_ui::Role;

use super::{
    ContainerView, Context, DISK, IMAGES, Item, NETWORKS, PLAN, READ_ONLY, VOLUMES, actions::Action, task::Task,
};
use crate::removal;

const NO_ROW: &str = "no row is selected";

#[derive(Clone)]
pub(super) enum ResourceAction {
    /// Previews a prune of some kinds. With `is_wide`, it includes tagged images and named volumes.
    Preview {
        kinds: &'static [ResourceKind],
        is_wide: bool,
    },
    ConfirmPlan,
    ConfirmSelected,
    Remove(Vec<Resource>),
    CopyId,
    Refresh,
}

impl ResourceAction {
    pub(super) fn access(&self) -> Access {
        match self {
            Self::Preview { .. } | Self::CopyId | Self::Refresh => Access::Read,
            Self::ConfirmPlan | Self::ConfirmSelected | Self::Remove(_) => Access::Change,
        }
    }
}

/// A running removal.
pub(super) struct Removal {
    task: Task<(Resource, Result<(), String>)>,
    total: usize,
    removed: Vec<Resource>,
    failures: Vec<String>,
}

impl Removal {
    pub(super) fn progress(&self) -> String {
        let done = self.removed.len() + self.failures.len();
        format!("removing: {done} of {}\u{2026}", self.total)
    }
}

fn selected(cx: &Context) -> Option<&Resource> {
    match cx.selected()? {
        Item::Resource(resource) => Some(resource),
        _ => None,
    }
}

/// Returns whether an item is the disk use that includes a resource.
fn is_usage_of(item: &Item, resource: &Resource) -> bool {
    let Item::Disk(usage) = item else { return false };
    usage.endpoint == resource.endpoint && usage.kind.strip_suffix('s') == Some(resource.kind.as_str())
}

fn confirm(plan: Vec<Resource>, cx: &mut Context) {
    let mut question = Confirm::new(removal::question(&plan));
    if let Some(text) = removal::confirmation_text(&plan) {
        question = question.by_name(&text);
    }
    cx.confirm(question, Action::Resource(ResourceAction::Remove(plan)));
}

impl ContainerView {
    pub(super) fn resource_actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        use ResourceKind::{Container, Image, Network, Volume};

        let spec = |keys, label: &'static str, action| ActionSpec::new(keys, label, Action::Resource(action));
        let change = |keys, label, action| {
            (spec(keys, label, action).require(!self.is_read_only, READ_ONLY))
                .require(self.removal.is_none(), "a removal is still running")
        };
        if cx.tab() == PLAN {
            let remove = change(
                "D",
                "remove all that the preview lists\u{2026}",
                ResourceAction::ConfirmPlan,
            );
            let is_whole = cx.rows().len() == self.plan.len();
            return vec![(remove.hint("remove these")).require(is_whole, "the filter hides a part of the preview")];
        }
        let is_listed = self.lists[cx.tab()].has_rows(cx.tab());
        let prune = |keys, label, kinds, is_wide| {
            spec(keys, label, ResourceAction::Preview { kinds, is_wide }).require(is_listed, "nothing is listed")
        };
        let system: &[_] = &[Container, Image, Network];
        let mut all = match cx.tab() {
            IMAGES => vec![
                prune("P", "preview a prune of the dangling images", &[Image], false).hint("prune"),
                prune("A", "preview a prune of all unused images", &[Image], true).hint("prune all"),
            ],
            VOLUMES => vec![
                prune("P", "preview a prune of the anonymous volumes", &[Volume], false).hint("prune"),
                prune("A", "preview a prune of the volumes, also named ones", &[Volume], true).hint("prune all"),
            ],
            NETWORKS => vec![prune("P", "preview a prune of the networks", &[Network], false).hint("prune")],
            _ => vec![
                prune("P", "preview a prune of containers, images and networks", system, false).hint("prune"),
                prune("A", "preview that prune with all unused images", system, true).hint("prune all"),
                prune("", "preview a prune of the stopped containers", &[Container], false),
            ],
        };
        if cx.tab() != DISK {
            let resource = selected(cx);
            let remove = change("D", "remove\u{2026}", ResourceAction::ConfirmSelected).hint("remove");
            all.push(
                (remove.require(resource.is_some(), NO_ROW))
                    .require(
                        !resource.is_some_and(Resource::is_in_use),
                        "a container or an image uses it",
                    )
                    .require(resource.is_none_or(|one| one.status() != "built-in"), "it is built in"),
            );
            all.push(spec("Y", "copy the ID", ResourceAction::CopyId).require(resource.is_some(), NO_ROW));
        }
        all.push(spec("r", "refresh", ResourceAction::Refresh));
        all.push(self.notices_action());
        all
    }

    fn plan_removal(&self, cx: &Context, is_selected: &dyn Fn(&Resource) -> bool) -> Vec<Resource> {
        let inventory = self.lists[cx.main_tab()].inventory.as_ref();
        inventory.map(|all| all.plan_removal(is_selected)).unwrap_or_default()
    }

    fn show_plan(&mut self, plan: Vec<Resource>, cx: &mut Context) {
        self.plan = plan;
        cx.show_tab(PLAN);
        cx.reset_table();
    }

    pub(super) fn run_resource_action(&mut self, action: ResourceAction, cx: &mut Context) -> Result<(), Refused> {
        match action {
            ResourceAction::Preview { kinds, is_wide } => {
                let mut scope = PruneScope::default();
                (scope.kinds, scope.has_tagged_images, scope.has_named_volumes) = (kinds.to_vec(), is_wide, is_wide);
                let listed = HashSet::<_>::from_iter(cx.rows().iter().filter_map(|row| match &row.item {
                    Item::Resource(one) => Some((&one.endpoint, &one.id)),
                    _ => None,
                }));
                // Networks have no row of disk use, so a filter that hides a row leaves them out.
                let is_whole_disk =
                    (self.lists[DISK].inventory.as_ref()).is_some_and(|all| all.disk.len() == cx.rows().len());
                let is_listed = |one: &Resource| match cx.tab() {
                    DISK => is_whole_disk || cx.rows().iter().any(|row| is_usage_of(&row.item, one)),
                    _ => listed.contains(&(&one.endpoint, &one.id)),
                };
                let plan = self.plan_removal(cx, &|one| scope.contains(one) && is_listed(one));
                if plan.is_empty() {
                    cx.info("nothing to prune");
                } else {
                    self.show_plan(plan, cx);
                }
            }
            ResourceAction::ConfirmPlan => confirm(self.plan.clone(), cx),
            ResourceAction::ConfirmSelected => {
                let target = selected(cx).ok_or(NO_ROW)?;
                let plan = self.plan_removal(cx, &|one| one == target);
                match plan.len() {
                    0 => return Err("it has changed; try again".into()),
                    1 => confirm(plan, cx),
                    // The image's build steps go with it.
                    _ => self.show_plan(plan, cx),
                }
            }
            ResourceAction::Remove(plan) => {
                cx.close_panel();
                let total = plan.len();
                let task = self.spawner.spawn(|output| async move {
                    qd_container::remove_resources(&plan, &mut |one, result| output.send((one.clone(), result))).await;
                });
                self.removal = Some(Removal {
                    task,
                    total,
                    removed: Vec::new(),
                    failures: Vec::new(),
                });
            }
            ResourceAction::CopyId => {
                let id = selected(cx).ok_or(NO_ROW)?.id.clone();
                cx.emit(PaneEvent::Clipboard(id.into_bytes()));
                cx.info("copied the ID");
            }
            ResourceAction::Refresh => self.lists[cx.main_tab()].invalidate(),
        }
        Ok(())
    }

    /// Collects the results of a removal, and reports them at its end.
    pub(super) fn collect_removal(&mut self, cx: &mut Context) {
        let Some(running) = &mut self.removal else { return };
        while let Some((resource, result)) = running.task.try_take() {
            match result {
                Ok(()) => running.removed.push(resource),
                Err(error) => {
                    (running.failures).push(format!("cannot remove {}: {error}", removal::subject(&resource)))
                }
            }
        }
        let Some(Removal { removed, failures, .. }) = self.removal.take_if(|running| running.task.is_finished()) else {
            return;
        };
        self.lists.iter_mut().for_each(super::ResourceList::invalidate);
        let done = format!("removed {}", removal::count(&removed));
        match &failures[..] {
            [] => cx.info(done),
            [only] => cx.error(format!("{done}; {only}")),
            [first, ..] if cx.has_dialog() => cx.error(format!("{done}; {} failed; {first}", failures.len())),
            all => cx.show_page(&done, all.iter().map(|text| line(text, Role::TextError)).collect()),
        }
    }
}

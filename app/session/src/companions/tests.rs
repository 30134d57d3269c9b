use std::collections::BTreeSet;

use qd_mux::{Invocation, LayoutSpec, Placement};
use qd_pane::{
    companions::Role::{self, Console, Files, Logs, Requests, Shell, Store},
    view::pane_spec,
};
use qd_tty::{Rect, Size};

use super::{tab::DEBOUNCE, *};

const LEADER: PaneId = PaneId(1);
const TAB: TabId = TabId(1);

#[derive(Default)]
struct Usage {
    working: BTreeSet<PaneId>,
    is_leader_typed_into: bool,
}

impl PaneUsage for Usage {
    fn holds_work(&self, pane: PaneId, _: &Model) -> bool {
        self.working.contains(&pane)
    }

    fn has_focus(&self, pane: PaneId, model: &Model) -> bool {
        model.focused() == Some(pane)
    }

    fn has_recent_input(&self, _: PaneId) -> bool {
        self.is_leader_typed_into
    }
}

struct Fixture {
    model: Model,
    tabs: FollowedTabs,
    usage: Usage,
    request: Arc<Companions>,
    now: Instant,
}

fn leader_spec(name: &str) -> PaneSpec {
    pane_spec("map", &[("service", name)])
}

impl Fixture {
    fn new(cols: u16, rows: u16, roles: &[Role]) -> Self {
        let mut model = Model::new("test", Size::new(cols, rows));
        model.open(&LayoutSpec::single(leader_spec("shop")));
        let mut fixture = Self {
            model,
            tabs: FollowedTabs::default(),
            usage: Usage::default(),
            request: Arc::default(),
            now: Instant::now(),
        };
        fixture.select("shop", roles);
        fixture.round();
        fixture
    }

    /// Changes the request, without a round.
    fn select(&mut self, name: &str, roles: &[Role]) {
        let mut request = Companions::new("shop.service", "shop", 4);
        for role in roles {
            let mut spec = pane_spec("view", &[("of", name)]);
            spec.name = Some(format!("{} {name}", role.as_str()));
            request.panes.insert(*role, spec);
        }
        request.most_relevant = Some(Logs);
        self.request = Arc::new(request);
    }

    fn round(&mut self) -> TabUpdate {
        let leaders = [(LEADER, Arc::clone(&self.request))];
        let update = self.tabs.follow(TAB, &leaders, &mut self.model, &self.usage, self.now);
        self.model.check().unwrap();
        update.unwrap()
    }

    /// Runs rounds until a request has taken effect, and checks that the tab then rests.
    fn settle(&mut self) {
        self.round();
        self.now += DEBOUNCE;
        self.round();
        let rest = self.round();
        assert_eq!((rest.effects, rest.due), (Vec::new(), None));
    }

    fn follow(&mut self, name: &str, roles: &[Role]) {
        self.select(name, roles);
        self.settle();
    }

    fn act(&mut self, line: &str) {
        let invocation = Invocation::parse(&qd_mux::split_words(line).unwrap()).unwrap();
        self.model.apply(&invocation).unwrap();
    }

    fn labels(&self, keep: fn(&Placement) -> bool) -> Vec<&str> {
        let tiles = self.model.placements_of(TAB).into_iter().filter(keep);
        tiles.map(|tile| self.model.pane(tile.pane).unwrap().label()).collect()
    }

    fn all_labels(&self) -> Vec<&str> {
        self.labels(|_| true)
    }

    fn id(&self, label: &str) -> PaneId {
        self.model.panes().find(|pane| pane.label() == label).unwrap().id
    }

    fn area(&self, label: &str) -> Rect {
        let tiles = self.model.placements_of(TAB);
        tiles.iter().find(|tile| tile.pane == self.id(label)).unwrap().outer
    }

    /// Saves the session as a layout, and continues in a new one that has opened it.
    fn restore(&mut self) {
        let text = qd_config::write_layout(&self.model.dump_layout());
        self.model = Model::new("test", self.model.size());
        self.model.open(&qd_config::parse_layout(&text, "saved").unwrap());
        self.tabs = FollowedTabs::default();
    }
}

#[test]
fn a_wide_tab_has_two_columns_below_the_leader() {
    let tab = Fixture::new(160, 48, &Role::ALL);
    let labels = [
        "map",
        "requests shop",
        "store shop",
        "logs shop",
        "files shop",
        "console shop",
        "shell shop",
    ];
    assert_eq!(tab.all_labels(), labels);
    let areas = [
        (0, 1, 160, 6),
        (0, 7, 80, 15),
        (80, 7, 80, 15),
        (0, 22, 80, 15),
        (80, 22, 80, 15),
        (0, 37, 80, 10),
        (80, 37, 80, 10),
    ];
    assert_eq!(
        labels.map(|label| tab.area(label)),
        areas.map(|(x, y, w, h)| Rect::new(x, y, w, h))
    );
    assert_eq!(
        (tab.model.focused(), &*tab.model.tabs()[0].name),
        (Some(LEADER), "shop")
    );
}

#[test]
fn a_small_tab_expands_only_the_most_relevant_pane_until_it_grows() {
    let mut tab = Fixture::new(80, 24, &[Requests, Logs, Shell]);
    assert_eq!(tab.labels(|tile| !tile.folded), ["map", "logs shop"]);
    tab.model.resize(Size::new(160, 45));
    tab.settle();
    assert!(tab.labels(|tile| tile.folded).is_empty());
    assert_eq!(tab.area("logs shop").x, 80);
}

#[test]
fn any_roles_fit_any_size() {
    for (cols, rows) in [(1, 1), (20, 5), (80, 24), (100, 60), (120, 24), (120, 30), (300, 90)] {
        let mut tab = Fixture::new(cols, rows, &[]);
        for mask in 0..1 << Role::ALL.len() {
            let roles = Vec::from_iter(Role::ALL.into_iter().filter(|role| mask >> *role as u32 & 1 == 1));
            tab.follow("shop", &roles);
            assert_eq!(tab.all_labels().len(), roles.len() + 1);
            assert_eq!(tab.area("map").w, cols);
        }
    }
}

#[test]
fn panes_follow_once_the_selection_rests_and_give_their_space_away() {
    let mut tab = Fixture::new(160, 45, &[Requests, Store, Logs, Files]);
    tab.select("nginx", &[Logs]);
    assert_eq!(tab.round().due, Some(tab.now + DEBOUNCE));
    tab.now += DEBOUNCE / 2;
    tab.select("redis", &[Logs]);
    tab.round();
    tab.now += DEBOUNCE / 2;
    assert!(tab.round().effects.is_empty());
    tab.settle();
    assert_eq!(tab.all_labels(), ["map", "logs redis"]);
    assert_eq!(tab.area("logs redis"), Rect::new(0, 7, 160, 37));
    assert_eq!(tab.model.focused(), Some(LEADER));
}

#[test]
fn a_pane_with_work_is_neither_replaced_nor_closed() {
    let mut tab = Fixture::new(160, 45, &[Logs, Console, Shell]);
    tab.usage.working = [tab.id("console shop"), tab.id("shell shop")].into();
    tab.follow("redis", &[Logs, Shell]);
    assert_eq!(tab.all_labels(), ["map", "logs redis", "console shop", "shell shop"]);
    tab.usage.working.clear();
    tab.settle();
    assert_eq!(tab.all_labels(), ["map", "logs redis", "shell redis"]);
}

#[test]
fn the_focused_pane_is_replaced_only_for_the_users_own_choice() {
    let mut tab = Fixture::new(160, 45, &[Logs, Files]);
    tab.act("move-focus down");
    tab.follow("redis", &[Logs, Files]);
    assert_eq!(tab.all_labels(), ["map", "logs shop", "files redis"]);
    tab.usage.is_leader_typed_into = true;
    tab.follow("nginx", &[Logs, Files]);
    assert_eq!(tab.model.focused(), Some(tab.id("logs nginx")));
}

#[test]
fn a_covered_companion_keeps_its_role_and_its_place() {
    let mut tab = Fixture::new(160, 45, &[Logs, Files]);
    tab.act("move-focus down");
    tab.act("new-pane --in-place --name editor");
    tab.act("move-focus up");
    tab.follow("redis", &[Requests, Logs, Files]);
    assert_eq!(tab.all_labels(), ["map", "requests redis", "editor", "files redis"]);
}

#[test]
fn a_closed_companion_stays_closed_also_after_a_restore() {
    let mut tab = Fixture::new(160, 45, &[Logs, Files, Shell]);
    tab.model.remove_pane(tab.id("shell shop"));
    tab.settle();
    assert_eq!(tab.area("files shop").w, 160);
    tab.restore();
    tab.follow("redis", &[Logs, Files, Shell]);
    assert_eq!(tab.all_labels(), ["map", "logs redis", "files redis"]);
}

#[test]
fn a_restored_tab_keeps_its_panes_and_still_adapts() {
    let mut tab = Fixture::new(160, 45, &[Requests, Logs, Shell]);
    tab.restore();
    let ids = tab.model.tabs()[0].panes();
    tab.model.resize(Size::new(80, 24));
    tab.settle();
    assert_eq!(tab.model.tabs()[0].panes(), ids);
    assert_eq!(tab.labels(|tile| !tile.folded), ["map", "logs shop"]);
}

#[test]
fn the_users_layout_stays_while_its_panes_follow() {
    let mut tab = Fixture::new(160, 45, &[Logs, Files]);
    tab.act("resize increase down");
    let areas = [tab.area("map"), tab.area("logs shop")];
    tab.follow("redis", &[Logs, Files]);
    tab.restore();
    tab.follow("nginx", &[Logs, Files]);
    assert_eq!([tab.area("map"), tab.area("logs nginx")], areas);
    tab.follow("nginx", &[Logs, Files, Shell]);
    assert_eq!((tab.area("map"), tab.area("shell nginx").w), (areas[0], 80));
}

#[test]
fn undoing_a_split_makes_the_layout_automatic_again() {
    let mut tab = Fixture::new(160, 45, &[Logs, Files]);
    tab.act("new-pane --direction right");
    tab.settle();
    assert_eq!(tab.area("map").w, 80);
    tab.act("close-pane");
    tab.model.resize(Size::new(80, 24));
    tab.settle();
    assert_eq!(tab.labels(|tile| tile.folded), ["files shop"]);
}

#[test]
fn a_zoomed_leader_stays_zoomed() {
    let mut tab = Fixture::new(160, 45, &[Logs, Files]);
    tab.act("toggle-fullscreen");
    tab.follow("redis", &[Logs, Shell]);
    assert_eq!(tab.model.placements().len(), 1);
    assert_eq!(tab.all_labels(), ["logs redis", "shell redis", "map"]);
}

#[test]
fn companions_without_work_close_with_their_leader() {
    let mut tab = Fixture::new(160, 45, &[Logs, Shell]);
    tab.usage.working.insert(tab.id("shell shop"));
    tab.act("new-tab");
    tab.model.remove_pane(LEADER);
    tab.tabs.release(&mut tab.model, &tab.usage);
    assert_eq!(tab.all_labels(), ["shell shop"]);
    assert_eq!(tab.tabs.leader_of(tab.id("shell shop")), None);
}

#[test]
fn closing_the_leader_of_the_only_tab_does_not_end_the_session() {
    let mut tab = Fixture::new(160, 45, &[Logs]);
    tab.model.remove_pane(LEADER);
    assert!(tab.tabs.release(&mut tab.model, &tab.usage).is_empty());
}

#[test]
fn a_second_tab_for_a_subject_leads_to_the_first() {
    let mut tab = Fixture::new(160, 45, &[Logs]);
    let new_tab = |name| Action::NewTab {
        name: None,
        cwd: None,
        spec: Some(leader_spec(name)),
    };
    let mut same = new_tab("shop");
    reuse_tab(&mut same, &tab.model);
    assert_eq!(same, Action::FocusPane(LEADER));

    let mut alias = new_tab("port 8080");
    reuse_tab(&mut alias, &tab.model);
    tab.model.apply(&alias.into()).unwrap();
    let leaders = [(tab.model.focused().unwrap(), Arc::clone(&tab.request))];
    tab.tabs.follow(TabId(2), &leaders, &mut tab.model, &tab.usage, tab.now);
    assert_eq!((tab.model.tabs().len(), tab.model.focused()), (1, Some(LEADER)));
}

#[test]
fn a_request_for_the_focus_moves_it_once() {
    let mut tab = Fixture::new(80, 24, &[Role::Store, Logs]);
    Arc::make_mut(&mut tab.request).focus_request = Some((Role::Store, 1));
    tab.settle();
    assert_eq!(tab.model.focused(), Some(tab.id("store shop")));
    tab.model.apply(&Action::FocusPane(LEADER).into()).unwrap();
    tab.settle();
    assert_eq!(tab.model.focused(), Some(LEADER));
}

//! Tests of plugin bars and hidden panes.

use qd_tty::{Rect, Size};

use super::{refused, run, session};
use crate::{Axis, Dim, Effect, LayoutSpec, Model, Node, PaneId, PaneSpec, TabSpec};

const BAR: PaneId = PaneId(2);

fn plugin(location: &str) -> PaneSpec {
    PaneSpec::plugin(location, [].into())
}

/// A shell with a plugin bar and zellij's status bar below it.
fn with_bar() -> Model {
    let bar = |location| Node::Pane {
        spec: plugin(location),
        size: Some(Dim::Cells(1)),
        focus: false,
    };
    let children = vec![Node::default(), bar("file:/bar.wasm"), bar("status-bar")];
    let tab = TabSpec {
        root: Node::Split {
            axis: Axis::Column,
            size: None,
            children,
        },
        ..TabSpec::default()
    };
    let mut model = Model::new("test", Size::new(80, 24));
    model.open(&LayoutSpec {
        tabs: vec![tab],
        ..LayoutSpec::default()
    });
    model
}

#[test]
fn a_running_bar_replaces_the_builtin_bars_that_the_layout_omits() {
    let mut model = with_bar();
    assert_eq!(model.area(), Rect::new(0, 1, 80, 22));
    model.set_bar_visible(BAR, true);
    assert_eq!(model.area(), Rect::new(0, 0, 80, 22));
    assert_eq!(
        (model.tab_bar(), model.bottom_bar()),
        (None, Some(Rect::new(0, 23, 80, 1)))
    );
    assert_eq!(model.pane_at(5, 22).map(|(pane, _)| pane), Some(BAR));
    for rows in 0..12 {
        model.resize(Size::new(80, rows));
        model.check().unwrap();
    }
}

#[test]
fn a_bar_takes_no_focus_and_keeps_nothing_alive() {
    let mut model = with_bar();
    model.set_bar_visible(BAR, true);
    refused(&mut model, "move-focus down");
    refused(&mut model, "focus-pane-id 2");
    run(&mut model, "new-tab -- top");
    assert!(model.is_bar(PaneId(4)));
    let mut copy = Model::new("copy", Size::new(80, 24));
    copy.open(&model.dump_layout());
    assert_eq!(copy.dump_layout(), model.dump_layout());
    assert!(run(&mut model, "close-pane").contains(&Effect::Close { pane: PaneId(4) }));
    assert!(run(&mut model, "close-pane").contains(&Effect::Quit));
    assert_eq!(model.panes().count(), 0);
}

#[test]
fn a_hidden_plugin_outlives_tabs_but_not_the_session() {
    let mut model = session(80, 24);
    let (pane, _) = model.open_hidden(&plugin("file:/a.wasm")).unwrap();
    run(&mut model, "new-tab");
    model.show_pane(pane, true).unwrap();
    assert_eq!(model.focused(), Some(pane));
    model.hide_pane(pane).unwrap();
    run(&mut model, "close-tab");
    assert!(model.is_hidden(pane));
    assert!(run(&mut model, "close-pane").contains(&Effect::Close { pane }));
}

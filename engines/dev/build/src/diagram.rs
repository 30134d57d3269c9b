//! The output of `--graph`, in turbo's notation.

use crate::Plan;

/// The node that the tasks without dependencies point to.
const ROOT: &str = "___ROOT___";

/// A language for graphs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiagramFormat {
    /// That of Graphviz.
    Dot,
    /// A Mermaid flowchart.
    Mermaid,
}

impl Plan {
    /// Describes the graph, with an edge from each action to each of its dependencies.
    pub fn diagram(&self, format: DiagramFormat) -> String {
        let actions = self.graph.actions();
        let node = |index: usize| {
            let id = actions.get(index).map_or(ROOT, |action| &action.id);
            match format {
                DiagramFormat::Dot => format!("\"[root] {}\"", id.replace('\\', "\\\\").replace('"', "\\\"")),
                DiagramFormat::Mermaid => format!("N{index}(\"{}\")", id.replace('"', "#quot;")),
            }
        };
        let (start, indent, arrow, end) = match format {
            DiagramFormat::Dot => (
                "digraph {\n\tcompound = \"true\"\n\tnewrank = \"true\"\n\tsubgraph \"root\" {\n",
                "\t\t",
                "->",
                "\t}\n}\n",
            ),
            DiagramFormat::Mermaid => ("graph TD\n", "\t", "-->", ""),
        };
        let mut text = start.to_owned();
        for index in 0..actions.len() {
            let dependencies = self.graph.dependencies(index);
            for other in dependencies
                .iter()
                .copied()
                .chain(dependencies.is_empty().then_some(actions.len()))
            {
                text += &format!("{indent}{} {arrow} {}\n", node(index), node(other));
            }
        }
        text + end
    }
}

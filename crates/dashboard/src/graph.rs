//! Lays out a flow from left to right.

use std::fmt::Write as _;

use dagre::graph::{Graph, GraphOptions};
use dagre::{EdgeLabel, GraphLabel, LayoutOptions, NodeLabel, Point, RankDir};
use serde::Serialize;

const NODE_WIDTH: f64 = 160.0;
const NODE_HEIGHT: f64 = 48.0;
/// The most jobs in a graph.
const NODES_MAX: usize = 100;
/// The most columns that all edges together may cross. The layout's time grows faster than this.
const SPAN_MAX: usize = 300;

#[derive(Serialize)]
pub(crate) struct Layout {
    size: [f64; 2],
    node_size: [f64; 2],
    /// The top left corner of each job.
    nodes: Vec<[f64; 2]>,
    /// The SVG path of each dependency.
    edges: Vec<String>,
}

/// Returns the layout of jobs with these parents, or `None` if the graph is too large.
pub(crate) fn lay_out(parents: &[Vec<usize>]) -> Option<Layout> {
    let edges: Vec<_> = parents
        .iter()
        .enumerate()
        .flat_map(|(child, own)| own.iter().map(move |parent| (*parent, child)))
        .collect();
    if parents.len() > NODES_MAX || span(parents.len(), &edges) > SPAN_MAX {
        return None;
    }
    let mut graph = Graph::with_options(GraphOptions { directed: true, multigraph: true, compound: true });
    for job in 0..parents.len() {
        graph.set_node(
            job.to_string(),
            Some(NodeLabel { width: NODE_WIDTH, height: NODE_HEIGHT, ..NodeLabel::default() }),
        );
    }
    for (parent, child) in edges {
        graph.set_edge(parent.to_string(), child.to_string(), Some(EdgeLabel::default()), None);
    }
    let spacing = LayoutOptions { nodesep: 16.0, marginx: 16.0, marginy: 16.0, ..LayoutOptions::default() };
    dagre::layout(&mut graph, Some(LayoutOptions { rankdir: RankDir::LR, ..spacing }));
    let corner = |job: usize| {
        let node = graph.node(&job.to_string())?;
        Some([node.x? - NODE_WIDTH / 2.0, node.y? - NODE_HEIGHT / 2.0])
    };
    let path = |edge: &dagre::graph::Edge| {
        let (parent, child, route) =
            (graph.node(&edge.v)?, graph.node(&edge.w)?, &graph.edge_by_obj(edge)?.points);
        let start = Point::new(parent.x? + NODE_WIDTH / 2.0, parent.y?);
        let end = Point::new(child.x? - NODE_WIDTH / 2.0, child.y?);
        // The second and second last points are in the gaps beside the jobs, where a curve looks better.
        let between = route.get(2..route.len().saturating_sub(2)).unwrap_or_default();
        Some(curve(&start, between.iter().chain([&end])))
    };
    Some(Layout {
        size: graph.graph_label::<GraphLabel>().map(|label| [label.width, label.height])?,
        node_size: [NODE_WIDTH, NODE_HEIGHT],
        nodes: (0..parents.len()).map(corner).collect::<Option<_>>()?,
        edges: graph.edges().iter().filter_map(path).collect(),
    })
}

/// Returns the number of columns that the edges cross if each job is as far left as possible.
fn span(jobs: usize, edges: &[(usize, usize)]) -> usize {
    let mut columns = vec![0_usize; jobs];
    for (parent, child) in std::iter::repeat_n(edges, jobs).flatten() {
        columns[*child] = columns[*child].max(columns[*parent] + 1);
    }
    edges.iter().map(|(parent, child)| columns[*child].abs_diff(columns[*parent])).sum()
}

fn curve<'a>(mut from: &'a Point, points: impl Iterator<Item = &'a Point>) -> String {
    let mut path = format!("M{:.0} {:.0}", from.x, from.y);
    for to in points {
        let (middle, Point { x, y }) = (from.x.midpoint(to.x), to);
        let _ = write!(path, "C{middle:.0} {:.0} {middle:.0} {y:.0} {x:.0} {y:.0}", from.y);
        from = to;
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_are_right_of_their_parents_and_no_jobs_overlap() {
        let parents = [vec![1, 2, 3], vec![3], vec![3], vec![], vec![]];
        let Layout { nodes, edges, size, .. } = lay_out(&parents).expect("it is small");
        assert_eq!(edges.len(), 5);
        for (job, [x, y]) in nodes.iter().enumerate() {
            assert!(parents[job].iter().all(|parent| nodes[*parent][0] + NODE_WIDTH < *x));
            assert!(
                nodes[..job]
                    .iter()
                    .all(|own| (own[0] - x).abs() > NODE_WIDTH || (own[1] - y).abs() > NODE_HEIGHT)
            );
            assert!(x.min(*y) >= 0.0 && x + NODE_WIDTH <= size[0] && y + NODE_HEIGHT <= size[1]);
        }
    }

    #[test]
    fn a_large_or_dense_flow_has_no_graph() {
        assert!(lay_out(&vec![Vec::new(); NODES_MAX + 1]).is_none());
        assert!(lay_out(&(0..20).map(|job| (0..job).collect()).collect::<Vec<_>>()).is_none());
    }
}

//! Finds cycles between modules, tasks or stages.

use crate::span::Span;

/// How far the work on a node of a graph is, such as the search for cycles or the check of a task.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum VisitState {
    New,
    Started,
    Done,
}

/// Returns each cycle of a graph with the edge that closes it. The first node of a cycle is repeated at its end.
/// `edges` returns the target and the position of each edge of a node.
pub(super) fn cycles<Edges>(nodes: usize, edges: impl Fn(usize) -> Edges) -> Vec<(Vec<usize>, Span)>
where
    Edges: Iterator<Item = (usize, Span)>,
{
    let mut progress = vec![VisitState::New; nodes];
    let mut found = Vec::new();
    for start in 0..nodes {
        if progress[start] != VisitState::New {
            continue;
        }

        // A depth-first search. `path` has each node on the way, with the edges that it has not followed yet.
        progress[start] = VisitState::Started;
        let mut path = vec![(start, edges(start))];
        while let Some((node, remaining)) = path.last_mut() {
            let Some((to, span)) = remaining.next() else {
                progress[*node] = VisitState::Done;
                path.pop();
                continue;
            };
            match progress[to] {
                VisitState::New => {
                    progress[to] = VisitState::Started;
                    path.push((to, edges(to)));
                }
                // The edge leads back to a node of the path.
                VisitState::Started => {
                    let cycle = path.iter().map(|(node, _)| *node).skip_while(|node| *node != to);
                    found.push((cycle.chain([to]).collect(), span));
                }
                VisitState::Done => {}
            }
        }
    }
    found
}

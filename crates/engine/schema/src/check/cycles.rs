//! Cycle detection and topological ordering.

/// The result of a depth-first search.
pub(super) struct Walk {
    /// The nodes in post-order: each comes after all nodes that it leads to, except within a cycle.
    pub(super) order: Vec<usize>,
    /// The cycles found, without the first node repeated. Every cycle in the graph shares an edge with one of them.
    pub(super) circles: Vec<Vec<usize>>,
}

/// Searches from every node. Uses an explicit stack, because the graph may be deep.
pub(super) fn walk<I: Iterator<Item = usize>>(nodes: usize, next: impl Fn(usize) -> I, cycles_max: usize) -> Walk {
    /// `seen` holds the depth of a node on the current path, or `DONE` once all its successors were visited.
    const DONE: usize = usize::MAX;
    let mut seen: Vec<Option<usize>> = vec![None; nodes];
    let mut walk = Walk { order: Vec::with_capacity(nodes), circles: Vec::new() };
    for start in 0..nodes {
        if seen[start].is_some() {
            continue;
        }
        seen[start] = Some(0);
        let mut way = vec![(start, next(start))];
        while let Some((node, edges)) = way.last_mut() {
            let node = *node;
            match edges.next().map(|to| (to, seen[to])) {
                None => {
                    seen[node] = Some(DONE);
                    walk.order.push(node);
                    way.pop();
                }
                Some((to, None)) => {
                    seen[to] = Some(way.len());
                    way.push((to, next(to)));
                }
                Some((_, Some(DONE))) => {}
                Some((_, Some(depth))) => {
                    if walk.circles.len() < cycles_max {
                        walk.circles.push(way[depth..].iter().map(|(node, _)| *node).collect());
                    }
                }
            }
        }
    }
    walk
}

/// Returns the names in a cycle, with the first repeated at the end. A long cycle is abbreviated.
pub(super) fn named(cycle: &[usize], name: impl Fn(usize) -> String) -> Vec<String> {
    const SHOWN_MAX: usize = 10;
    let mut names: Vec<String> = cycle.iter().take(SHOWN_MAX).map(|node| name(*node)).collect();
    if cycle.len() > SHOWN_MAX {
        names.push(format!("… ({} more)", cycle.len() - SHOWN_MAX));
    }
    names.extend(cycle.first().map(|node| name(*node)));
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_a_cycle_and_orders_the_start_node_last() {
        let edges = [vec![1], vec![2], vec![1, 3], vec![]];
        let walk = walk(4, |node| edges[node].iter().copied(), 10);
        assert_eq!(walk.circles, [[1, 2]]);
        assert_eq!(walk.order, [3, 2, 1, 0]);
    }
}

//! Dependencies between transactions, and cycles among them.

use std::collections::VecDeque;

/// The kinds of dependencies, as bits.
pub(super) const WRITE_WRITE: u8 = 1;
pub(super) const WRITE_READ: u8 = 2;
pub(super) const READ_WRITE: u8 = 4;
pub(super) const TIME: u8 = 8;

/// One dependency: the second cannot come before the first.
#[derive(Clone, Copy, Debug)]
pub(super) struct Edge<T> {
    pub(super) from: u32,
    pub(super) to: u32,
    pub(super) kind: u8,
    /// What shows it.
    pub(super) why: T,
}

/// A graph that is complete.
pub(super) struct Graph<T> {
    edges: Vec<Edge<T>>,
    /// Where the edges of a node begin; one more entry than nodes.
    begins: Vec<u32>,
}

/// What the search for a cycle came to.
pub(super) enum Cycle<T> {
    Found(Vec<Edge<T>>),
    None,
    /// There are cycles, but the work was bounded before one of this kind was found.
    Bound,
}

/// How many edges may be followed to find a short cycle.
const WORK_MAX: u64 = 20_000_000;
/// The shortest of so many cycles is told.
const COMPARED: usize = 16;
const NONE: u32 = u32::MAX;

impl<T: Copy> Graph<T> {
    pub(super) fn new(nodes: usize, edges: &[Edge<T>]) -> Graph<T> {
        let mut begins = vec![0_u32; nodes + 1];
        for edge in edges {
            begins[edge.from as usize + 1] += 1;
        }
        for node in 0..nodes {
            begins[node + 1] += begins[node];
        }
        let mut next = begins.clone();
        let mut sorted = edges.to_vec();
        for edge in edges {
            let place = &mut next[edge.from as usize];
            sorted[*place as usize] = *edge;
            *place += 1;
        }
        Graph {
            edges: sorted,
            begins,
        }
    }

    fn nodes(&self) -> usize {
        self.begins.len() - 1
    }

    fn range(&self, node: u32) -> std::ops::Range<u32> {
        self.begins[node as usize]..self.begins[node as usize + 1]
    }

    /// The number of each node's strongly connected component by edges of these kinds (Tarjan, without recursion), and whether any
    /// has more than one node.
    fn components(&self, kinds: u8) -> (Vec<u32>, bool) {
        let nodes = self.nodes();
        let (mut index, mut low) = (vec![NONE; nodes], vec![0_u32; nodes]);
        let mut component = vec![NONE; nodes];
        let (mut stack, mut calls) = (Vec::new(), Vec::new());
        let (mut count, mut components, mut any) = (0, 0, false);
        for root in 0..nodes as u32 {
            if index[root as usize] != NONE {
                continue;
            }
            calls.push((root, self.begins[root as usize]));
            while let Some((node, edge)) = calls.last_mut() {
                let at = *node as usize;
                if index[at] == NONE {
                    (index[at], low[at]) = (count, count);
                    count += 1;
                    stack.push(*node);
                }
                if *edge < self.begins[at + 1] {
                    let next = self.edges[*edge as usize];
                    *edge += 1;
                    let to = next.to as usize;
                    if next.kind & kinds == 0 {
                        continue;
                    }
                    if index[to] == NONE {
                        calls.push((next.to, self.begins[to]));
                    } else if component[to] == NONE {
                        low[at] = low[at].min(index[to]);
                    }
                    continue;
                }
                let node = *node;
                calls.pop();
                if let Some((parent, _)) = calls.last() {
                    let parent = *parent as usize;
                    low[parent] = low[parent].min(low[at]);
                }
                if low[at] == index[at] {
                    while let Some(member) = stack.pop() {
                        component[member as usize] = components;
                        if member == node {
                            break;
                        }
                        any = true;
                    }
                    components += 1;
                }
            }
        }
        (component, any)
    }

    /// Whether edges of these kinds form a cycle.
    pub(super) fn has_cycle(&self, kinds: u8) -> bool {
        self.components(kinds).1
    }

    /// A short cycle of an edge of the kind `through` and a way `back` by edges of those kinds.
    pub(super) fn cycle(&self, through: u8, back: u8) -> Cycle<T> {
        let (component, any) = self.components(through | back);
        if !any {
            return Cycle::None;
        }
        let mut work = 0;
        let mut came_by = vec![NONE; self.nodes()];
        let (mut best, mut found): (Option<Vec<Edge<T>>>, usize) = (None, 0);
        for edge in self.edges.iter().filter(|edge| edge.kind & through != 0) {
            if component[edge.from as usize] != component[edge.to as usize] {
                continue;
            }
            if let Some(mut way) = self.way(edge, back, &component, &mut came_by, &mut work) {
                way.insert(0, *edge);
                found += 1;
                if best.as_ref().is_none_or(|best| way.len() < best.len()) {
                    best = Some(way);
                }
            }
            let short = best.as_ref().is_some_and(|best| best.len() == 2);
            if short || found == COMPARED {
                break;
            }
            if work > WORK_MAX {
                return best.map_or(Cycle::Bound, Cycle::Found);
            }
        }
        best.map_or(Cycle::None, Cycle::Found)
    }

    /// The same, where no edge of the kind `through` follows another.
    pub(super) fn cycle_with_apart(&self, through: u8, back: u8) -> Cycle<T> {
        // Edges of that kind lead to a twin of their node, which only the other kinds leave.
        let twins = self.nodes() as u32;
        let mut edges = Vec::with_capacity(2 * self.edges.len());
        for edge in &self.edges {
            let (from, to) = (edge.from + twins, edge.to + twins);
            match edge.kind & through {
                0 => edges.extend([*edge, Edge { from, ..*edge }]),
                _ => edges.push(Edge { to, ..*edge }),
            }
        }
        let mut found = Graph::new(2 * self.nodes(), &edges).cycle(through, back);
        if let Cycle::Found(cycle) = &mut found {
            for edge in cycle.iter_mut() {
                (edge.from, edge.to) = (edge.from % twins, edge.to % twins);
            }
            without_detours(cycle, through);
        }
        found
    }

    /// The shortest way from an edge's end to its beginning.
    fn way(
        &self,
        edge: &Edge<T>,
        kinds: u8,
        component: &[u32],
        came_by: &mut [u32],
        work: &mut u64,
    ) -> Option<Vec<Edge<T>>> {
        let mut todo = VecDeque::from([edge.to]);
        let mut touched = Vec::new();
        let mut found = false;
        'search: while let Some(node) = todo.pop_front() {
            for place in self.range(node) {
                *work += 1;
                let next = &self.edges[place as usize];
                let to = next.to as usize;
                let inside = component[to] == component[edge.to as usize];
                if next.kind & kinds == 0 || !inside || came_by[to] != NONE || next.to == edge.to {
                    continue;
                }
                came_by[to] = place;
                touched.push(next.to);
                if next.to == edge.from {
                    found = true;
                    break 'search;
                }
                todo.push_back(next.to);
            }
        }
        let mut way = Vec::new();
        let mut node = edge.from;
        while found && node != edge.to {
            let step = self.edges[came_by[node as usize] as usize];
            way.push(step);
            node = step.from;
        }
        way.reverse();
        for node in touched {
            came_by[node as usize] = NONE;
        }
        found.then_some(way)
    }
}

/// A cycle that passes a node twice is two cycles. Keeps one in which edges of the kind `apart` still do not follow each other.
fn without_detours<T>(cycle: &mut Vec<Edge<T>>, apart: u8) {
    let mut first = 0;
    while first < cycle.len() {
        let returns = |last: &usize| cycle[*last].to == cycle[first].from;
        match (first..cycle.len() - 1).find(returns) {
            Some(last) if cycle[first].kind & cycle[last].kind & apart != 0 => {
                cycle.drain(first..=last);
            }
            Some(last) => {
                *cycle = cycle.drain(first..=last).collect();
                first = 0;
            }
            None => first += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cycle_passes_each_node_once() {
        const RW: u8 = READ_WRITE;
        const WR: u8 = WRITE_READ;
        for (kinds, expected) in [([WR, RW, WR, WR], [1, 2]), ([WR, RW, RW, WR], [0, 1])] {
            let steps = [(0, 1), (1, 2), (2, 1), (1, 0)].into_iter().zip(kinds);
            let edge = |((from, to), kind)| Edge {
                from,
                to,
                kind,
                why: (),
            };
            let mut cycle: Vec<_> = steps.map(edge).collect();
            without_detours(&mut cycle, RW);
            let nodes: Vec<u32> = cycle.iter().map(|edge| edge.from).collect();
            assert_eq!(nodes, expected);
        }
    }
}

//! Extends a schema by the fields that only an earlier version has.

use super::nodes::RecordField;
use super::{Node, Nodes, nullable_branch};
use std::collections::BTreeSet;

impl Nodes {
    /// Adds each field that no name or alias covers, without a default. Returns whether there was one.
    pub(crate) fn add_removed_fields(&mut self, earlier: &Self) -> bool {
        let offset = self.list.len();
        self.list.extend(
            earlier
                .list
                .iter()
                .map(|node| shifted(node.clone(), offset)),
        );
        let mut has_grown = false;
        let mut seen = BTreeSet::new();
        let mut open = vec![(self.root, earlier.root)];
        while let Some((own, old)) = open.pop() {
            let (own, old) = (self.without_null(own), earlier.without_null(old));
            match (&mut self.list[own], earlier.get(old)) {
                _ if !seen.insert((own, old)) => {}
                (Node::Array(own), Node::Array(old)) | (Node::Map(own), Node::Map(old)) => {
                    open.push((*own, *old));
                }
                (Node::Record(own), Node::Record(old)) => {
                    for field in &old.fields {
                        if let Some(index) = own.by_name.get(&field.name) {
                            open.push((own.fields[*index].node, field.node));
                            continue;
                        }
                        has_grown = true;
                        own.by_name.insert(field.name.clone(), own.fields.len());
                        own.fields.push(RecordField {
                            aliases: Vec::new(),
                            default: None,
                            node: field.node + offset,
                            ..field.clone()
                        });
                    }
                }
                _ => {}
            }
        }
        if !has_grown {
            self.list.truncate(offset);
        }
        has_grown
    }

    fn without_null(&self, node: usize) -> usize {
        match self.get(node) {
            Node::Union(branches) => nullable_branch(self, branches).unwrap_or(node),
            _ => node,
        }
    }
}

fn shifted(mut node: Node, offset: usize) -> Node {
    match &mut node {
        Node::Array(item) | Node::Map(item) => *item += offset,
        Node::Union(branches) => branches.iter_mut().for_each(|it| *it += offset),
        Node::Record(record) => record.fields.iter_mut().for_each(|it| it.node += offset),
        _ => {}
    }
    node
}

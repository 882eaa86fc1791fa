//! Field paths as a tree of steps, and a walk through an event that finds their values.
//!
//! Dots separate the steps of a path, in patterns and in events: `{"detail.state": 1}` and
//! `{"detail": {"state": 1}}` have the same field, as in Event Ruler.

use crate::array_consistency::{Element, Leaf};
use crate::json::{Event, Node};

/// Tree of numbered field paths.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PathTree {
    root: PathNode,
    paths: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct PathNode {
    /// Number of the field whose path ends here.
    field: Option<usize>,
    /// Sorted by name. Each of thousands of patterns has its tree, and a map takes more memory.
    next: Vec<(String, PathNode)>,
}

impl PathNode {
    fn find(&self, name: &str) -> Result<usize, usize> {
        self.next
            .binary_search_by(|(known, _)| known.as_str().cmp(name))
    }
}

impl PathTree {
    /// Returns the number of a path, and adds the path if it is new.
    pub fn field(&mut self, path: &str) -> usize {
        let mut step = &mut self.root;
        for name in path.split('.') {
            let at = match step.find(name) {
                Ok(at) => at,
                Err(at) => {
                    if step.next.len() < 4 {
                        // Most steps have fewer successors than `insert` would reserve.
                        step.next.reserve_exact(1);
                    }
                    step.next.insert(at, (name.to_owned(), PathNode::default()));
                    at
                }
            };
            step = &mut step.next[at].1;
        }
        *step.field.get_or_insert_with(|| {
            self.paths.push(path.to_owned());
            self.paths.len() - 1
        })
    }

    pub const fn len(&self) -> usize {
        self.paths.len()
    }

    pub fn path(&self, field: usize) -> &str {
        &self.paths[field]
    }

    /// Calls `found` for each value of each path. Returns false for an event that is not an object,
    /// which never matches.
    pub fn visit<'a>(&self, event: &'a Event, found: &mut impl FnMut(usize, Leaf<'a>)) -> bool {
        let Node::Object(_) = &event.0 else {
            return false;
        };
        Walk {
            within: Vec::new(),
            arrays: 0,
            found,
        }
        .visit(&self.root, &event.0);
        true
    }
}

struct Walk<'f, F> {
    /// Array elements that contain the current value, outermost first.
    within: Vec<Element>,
    arrays: u32,
    found: &'f mut F,
}

impl<'a, F: FnMut(usize, Leaf<'a>)> Walk<'_, F> {
    fn visit(&mut self, step: &PathNode, node: &'a Node) {
        match node {
            Node::Scalar(value) => {
                if let Some(field) = step.field {
                    (self.found)(
                        field,
                        Leaf {
                            value,
                            within: self.within.as_slice().into(),
                        },
                    );
                }
            }
            Node::Object(fields) => {
                for (name, value) in fields {
                    let next = name
                        .split('.')
                        .try_fold(step, |step, name| Some(&step.next[step.find(name).ok()?].1));
                    if let Some(next) = next {
                        self.visit(next, value);
                    }
                }
            }
            Node::Array(elements) => self.visit_array(step, elements),
        }
    }

    /// A scalar element belongs to its array but not to an index in it, so it is compatible with
    /// all other elements.
    fn visit_array(&mut self, step: &PathNode, elements: &'a [Node]) {
        let array = self.arrays;
        self.arrays += 1;
        for (element, at) in elements.iter().zip(0..) {
            if let Node::Scalar(_) = element {
                self.visit(step, element);
            } else {
                self.within.push(Element { array, at });
                self.visit(step, element);
                self.within.pop();
            }
        }
    }
}

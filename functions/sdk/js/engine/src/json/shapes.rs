//! A cache of the lists of names that parsed objects had. Such a list is a *shape*. Shapes form a
//! tree, in which a child has one more name. Records resemble each other, so the child that was
//! used last usually fits, and a name costs one comparison.

use crate::quickjs::{Atom, Model};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Estimated size at which the cache stops growing. It is emptied before the next text.
const BYTES_MAX: usize = 512 << 10;
const SHAPE_BYTES: usize = 128;
const MODEL_BYTES_PER_NAME: usize = 32;

#[derive(Default)]
pub struct Shapes {
    shapes: Vec<Shape>,
    /// Each shape, by its parent and the identity of its last name.
    children: BTreeMap<(usize, u32), usize>,
    bytes: usize,
}

struct Shape {
    /// The last name, and its text.
    name: Rc<Atom>,
    text: Box<[u8]>,
    last_child: Option<usize>,
    /// The empty shape for objects in the last member.
    inner: Option<usize>,
    /// Set once an object had this shape. Only the second one is worth a model.
    is_known: bool,
    model: Option<Model>,
}

impl Shapes {
    /// Makes room for a text. Afterwards, the first `roots` shapes are empty ones.
    pub fn prepare(&mut self, roots: usize) {
        if self.bytes >= BYTES_MAX {
            *self = Self::default();
        }
        while self.shapes.len() < roots {
            self.add_empty();
        }
    }

    /// Returns the empty shape for an object in the last member of `outer`.
    pub fn inner(&mut self, outer: usize) -> Option<usize> {
        if self.shapes[outer].inner.is_none() {
            self.shapes[outer].inner = self.add_empty();
        }
        self.shapes[outer].inner
    }

    /// Adds a name to `shape`, which becomes `None` if the cache is full.
    #[inline(always)]
    pub fn extend(&mut self, shape: &mut Option<usize>, text: &[u8]) -> Rc<Atom> {
        if let Some(guess) = shape.and_then(|shape| self.shapes[shape].last_child)
            && *self.shapes[guess].text == *text
        {
            *shape = Some(guess);
            return self.shapes[guess].name.clone();
        }
        let name = Rc::new(Atom::new(text));
        *shape = shape.and_then(|parent| self.child(parent, &name, text));
        name
    }

    /// Returns the model for a shape with these names, if it is worth one.
    pub fn model(&mut self, shape: usize, names: &[Rc<Atom>]) -> Option<&Model> {
        let shape = &mut self.shapes[shape];
        if shape.model.is_none()
            && std::mem::replace(&mut shape.is_known, true)
            && self.bytes < BYTES_MAX
        {
            self.bytes += MODEL_BYTES_PER_NAME * names.len();
            shape.model = Model::new(names.iter().map(Rc::as_ref)).ok();
        }
        shape.model.as_ref()
    }

    fn child(&mut self, parent: usize, name: &Rc<Atom>, text: &[u8]) -> Option<usize> {
        let key = (parent, name.identity());
        let child = self.children.get(&key).copied().or_else(|| {
            let child = self.add(name.clone(), text)?;
            self.children.insert(key, child);
            Some(child)
        });
        self.shapes[parent].last_child = child;
        child
    }

    fn add_empty(&mut self) -> Option<usize> {
        self.add(Rc::new(Atom::new("")), b"")
    }

    fn add(&mut self, name: Rc<Atom>, text: &[u8]) -> Option<usize> {
        if self.bytes >= BYTES_MAX {
            return None;
        }
        self.bytes += SHAPE_BYTES + 2 * text.len();
        self.shapes.push(Shape {
            name,
            text: text.into(),
            last_child: None,
            inner: None,
            is_known: false,
            model: None,
        });
        Some(self.shapes.len() - 1)
    }
}

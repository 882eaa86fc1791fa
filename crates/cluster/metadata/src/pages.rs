//! A list in pages that its clones share.
//!
//! The image is cloned at every commit. A change of one partition copies one page and the list of
//! pages, not all partitions of the topic.

use std::fmt;
use std::ops::Index;
use std::sync::Arc;

/// Items per page. For 10,000 items, a change copies this many items and 157 pointers.
const PAGE_LEN: usize = 64;

/// A list that grows at its end. An item that a clone has not changed, on a page without changes,
/// has the same address in both lists.
#[derive(Clone, PartialEq, Eq)]
pub struct Pages<T> {
    /// No page is empty, and all but the last one are full.
    pages: Vec<Arc<Vec<T>>>,
}

impl<T> Default for Pages<T> {
    fn default() -> Self {
        Self { pages: Vec::new() }
    }
}

impl<T: fmt::Debug> fmt::Debug for Pages<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl<T> Pages<T> {
    #[must_use]
    pub fn len(&self) -> usize {
        self.pages
            .last()
            .map_or(0, |last| (self.pages.len() - 1) * PAGE_LEN + last.len())
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.pages.is_empty()
    }

    #[must_use]
    pub fn get(&self, index: usize) -> Option<&T> {
        self.pages.get(index / PAGE_LEN)?.get(index % PAGE_LEN)
    }

    #[must_use]
    pub fn first(&self) -> Option<&T> {
        self.get(0)
    }

    #[must_use]
    pub fn iter(&self) -> Iter<'_, T> {
        Iter {
            list: self,
            indexes: 0..self.len(),
        }
    }
}

impl<T: Clone> Pages<T> {
    pub(crate) fn push(&mut self, item: T) {
        match self.pages.last_mut().filter(|last| last.len() < PAGE_LEN) {
            Some(last) => Arc::make_mut(last).push(item),
            None => self.pages.push(Arc::new(vec![item])),
        }
    }

    /// Returns an item for a change. Copies its page if another list shares it.
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        Arc::make_mut(self.pages.get_mut(index / PAGE_LEN)?).get_mut(index % PAGE_LEN)
    }
}

impl<T> Index<usize> for Pages<T> {
    type Output = T;

    fn index(&self, index: usize) -> &T {
        &self.pages[index / PAGE_LEN][index % PAGE_LEN]
    }
}

impl<'a, T> IntoIterator for &'a Pages<T> {
    type Item = &'a T;
    type IntoIter = Iter<'a, T>;

    fn into_iter(self) -> Iter<'a, T> {
        self.iter()
    }
}

/// Items of a list in order.
pub struct Iter<'a, T> {
    list: &'a Pages<T>,
    indexes: std::ops::Range<usize>,
}

impl<'a, T> Iterator for Iter<'a, T> {
    type Item = &'a T;

    fn next(&mut self) -> Option<&'a T> {
        self.list.get(self.indexes.next()?)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.indexes.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(len: usize) -> Pages<usize> {
        let mut list = Pages::default();
        (0..len).for_each(|number| list.push(number));
        list
    }

    #[test]
    fn items_keep_their_indexes_across_pages() {
        for len in [0, 1, PAGE_LEN - 1, PAGE_LEN, PAGE_LEN + 1, 3 * PAGE_LEN] {
            let mut list = numbers(len);
            assert_eq!((list.len(), list.is_empty()), (len, len == 0));
            assert!(list.iter().copied().eq(0..len));
            assert!((0..len).all(|index| list[index] == index));
            assert!(list.get(len).is_none() && list.get_mut(len).is_none());
        }
    }

    #[test]
    fn a_change_copies_one_page() {
        let before = numbers(10_000);
        let mut after = before.clone();
        *after.get_mut(5_000).unwrap() = 0;
        assert_eq!((before[5_000], after[5_000]), (5_000, 0));
        let copied = before
            .iter()
            .zip(&after)
            .filter(|(old, new)| !std::ptr::eq(*old, *new));
        assert_eq!(copied.count(), PAGE_LEN);
    }
}

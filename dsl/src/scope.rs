//! The names that are visible at a place of a text.

use std::collections::HashMap;

/// Names with their meanings. A name can hide an earlier one. The search takes the same time for any number of names.
#[derive(Clone, Debug)]
pub(crate) struct NameScope<'a, T> {
    all: Vec<(&'a str, T)>,
    /// The positions of each name in `all`.
    places: HashMap<&'a str, Vec<usize>>,
}

impl<T> Default for NameScope<'_, T> {
    fn default() -> Self {
        NameScope { all: Vec::new(), places: HashMap::new() }
    }
}

impl<'a, T> NameScope<'a, T> {
    /// Adds a name.
    pub(crate) fn push(&mut self, name: &'a str, meaning: T) {
        self.places.entry(name).or_default().push(self.all.len());
        self.all.push((name, meaning));
    }

    /// Removes the names that were added after the scope had this length.
    pub(crate) fn truncate(&mut self, length: usize) {
        for (name, _) in self.all.drain(length.min(self.all.len())..) {
            if let Some(places) = self.places.get_mut(name) {
                places.pop();
            }
        }
    }

    /// Returns the number of names.
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// Returns the visible meaning of a name.
    pub(crate) fn get(&self, name: &str) -> Option<&T> {
        self.named(name).next()
    }

    /// Returns all meanings of a name. The visible one is the first.
    pub(crate) fn named(&self, name: &str) -> impl Iterator<Item = &T> {
        self.places.get(name).into_iter().flatten().rev().map(|at| &self.all[*at].1)
    }

    /// Returns all names in the order in which they were added.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &(&'a str, T)> {
        self.all.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::NameScope;

    #[test]
    fn a_name_hides_an_earlier_one_until_its_block_ends() {
        let mut scope = NameScope::default();
        scope.push("node", 1);
        scope.push("zone", 2);
        let outside = scope.len();
        scope.push("node", 3);
        assert_eq!((scope.get("node"), scope.named("node").count()), (Some(&3), 2));
        scope.truncate(outside);
        assert_eq!((scope.get("node"), scope.get("zone"), scope.get("pool")), (Some(&1), Some(&2), None));
    }
}

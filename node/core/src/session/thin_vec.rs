//! A `Vec` that takes eight bytes while it is empty.
//!
//! For parts of a connection that are nearly always empty, since most connections are idle. The `thin-vec` crate has the
//! layout. This adds the allocation policy: the crate alone reserves four elements for the first, and keeps them when emptied.

use std::ops::{Deref, DerefMut};

/// A list that holds memory only while it is not empty.
#[derive(Debug)]
pub(crate) struct ThinVec<T>(thin_vec::ThinVec<T>);

impl<T> Default for ThinVec<T> {
    fn default() -> Self {
        Self(thin_vec::ThinVec::new())
    }
}

impl<T> ThinVec<T> {
    pub(crate) fn push(&mut self, element: T) {
        // Most have one element.
        if self.0.len() == self.0.capacity() {
            self.0.reserve_exact(self.0.len().max(1));
        }
        self.0.push(element);
    }

    /// Takes the element at a place out; `None` if there is none.
    pub(crate) fn remove(&mut self, at: usize) -> Option<T> {
        let element = (at < self.0.len()).then(|| self.0.remove(at));
        if self.0.is_empty() {
            *self = Self::default();
        }
        element
    }

    /// Takes all elements out.
    pub(crate) fn take(&mut self) -> Vec<T> {
        std::mem::take(&mut self.0).into()
    }
}

impl<T> Deref for ThinVec<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.0
    }
}

impl<T> DerefMut for ThinVec<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        &mut self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_a_list_that_holds_nothing_when_it_is_empty() {
        let mut rare = ThinVec::default();
        assert_eq!((rare.len(), rare.remove(0)), (0, None));
        rare.push('a');
        rare.push('b');
        rare.iter_mut().for_each(|c| c.make_ascii_uppercase());
        assert_eq!((rare.remove(2), rare.remove(0)), (None, Some('A')));
        assert_eq!(*rare, ['B']);
        assert_eq!(rare.remove(0), Some('B'));
        assert_eq!(rare.0.capacity(), 0);
        rare.push('c');
        assert_eq!(rare.0.capacity(), 1);
        assert_eq!(*rare.take(), ['c']);
        assert_eq!(rare.0.capacity(), 0);
        assert_eq!(size_of::<ThinVec<char>>(), 8);
    }
}

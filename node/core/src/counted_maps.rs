//! `OrdMap` and `OrdSet` as unit tests see them: the maps of `imbl`, with a count of the items that the thread visits.
//!
//! Each item that an iterator yields is one visit, and so is each other operation. Tests of cost therefore need no counter in the
//! code that they measure. A loop over a `Vec` or a map of `std` shows only by the lookups that it makes.

use std::{
    cell::Cell,
    fmt,
    ops::{Deref, DerefMut, RangeBounds},
};

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uncounted::{ordmap, ordset, shared_ptr::DefaultSharedPtr};

thread_local!(static VISITS: Cell<usize> = const { Cell::new(0) });

/// Returns the result of `work`, and how many items it has visited.
pub(crate) fn count_visits<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let before = VISITS.get();
    (work(), VISITS.get() - before)
}

fn visit() {
    VISITS.set(VISITS.get() + 1);
}

pub struct OrdMap<K, V>(uncounted::OrdMap<K, V>);

pub struct OrdSet<K>(uncounted::OrdSet<K>);

#[derive(Clone, Debug)]
pub struct Counted<I>(I);

impl<K, V> OrdMap<K, V> {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn unit(key: K, value: V) -> Self {
        Self(uncounted::OrdMap::unit(key, value))
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<K: Ord, V> OrdMap<K, V> {
    pub fn iter(&self) -> Counted<ordmap::Iter<'_, K, V, DefaultSharedPtr>> {
        Counted(self.deref().iter())
    }

    pub fn keys(&self) -> Counted<ordmap::Keys<'_, K, V, DefaultSharedPtr>> {
        Counted(self.deref().keys())
    }

    pub fn values(&self) -> Counted<ordmap::Values<'_, K, V, DefaultSharedPtr>> {
        Counted(self.deref().values())
    }

    pub fn range<R, Q>(&self, range: R) -> Counted<ordmap::RangedIter<'_, K, V, DefaultSharedPtr>>
    where
        R: RangeBounds<Q>,
        Q: Ord + ?Sized,
        K: std::borrow::Borrow<Q>,
    {
        Counted(self.deref().range(range))
    }
}

// Through `DerefMut`, the arguments of these could not borrow the map.
impl<K: Ord + Clone, V: Clone> OrdMap<K, V> {
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.deref_mut().insert(key, value)
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: std::borrow::Borrow<Q>,
    {
        self.deref_mut().remove(key)
    }

    pub fn extend(&mut self, items: impl IntoIterator<Item = (K, V)>) {
        self.0.extend(Counted(items.into_iter()));
    }
}

impl<K> OrdSet<K> {
    pub fn new() -> Self {
        Self::default()
    }
}

impl<K: Ord> OrdSet<K> {
    pub fn get_min(&self) -> Option<&K> {
        self.deref().get_min()
    }

    pub fn iter(&self) -> Counted<ordset::Iter<'_, K, DefaultSharedPtr>> {
        Counted(self.deref().iter())
    }

    pub fn range<R, Q>(&self, range: R) -> Counted<ordset::RangedIter<'_, K, DefaultSharedPtr>>
    where
        R: RangeBounds<Q>,
        Q: Ord + ?Sized,
        K: std::borrow::Borrow<Q>,
    {
        Counted(self.deref().range(range))
    }
}

impl<I: Iterator> Iterator for Counted<I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        visit();
        self.0.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<I: DoubleEndedIterator> DoubleEndedIterator for Counted<I> {
    fn next_back(&mut self) -> Option<I::Item> {
        visit();
        self.0.next_back()
    }
}

impl<I: ExactSizeIterator> ExactSizeIterator for Counted<I> {}

/// Implements each trait for a counting map if the map of `imbl` has it.
macro_rules! forward_traits {
    ($map:ident<$($type:ident),+>) => {
        impl<$($type),+> Deref for $map<$($type),+> {
            type Target = uncounted::$map<$($type),+>;

            fn deref(&self) -> &Self::Target {
                visit();
                &self.0
            }
        }

        impl<$($type),+> DerefMut for $map<$($type),+> {
            fn deref_mut(&mut self) -> &mut Self::Target {
                visit();
                &mut self.0
            }
        }

        impl<$($type),+> Default for $map<$($type),+> {
            fn default() -> Self {
                Self(Default::default())
            }
        }

        impl<$($type),+> Clone for $map<$($type),+> {
            fn clone(&self) -> Self {
                Self(self.0.clone())
            }
        }

        impl<$($type: fmt::Debug),+> fmt::Debug for $map<$($type),+> where K: Ord {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl<$($type: PartialEq),+> PartialEq for $map<$($type),+> where K: Ord {
            fn eq(&self, other: &Self) -> bool {
                self.0 == other.0
            }
        }

        impl<$($type: Eq),+> Eq for $map<$($type),+> where K: Ord {}

        impl<T, $($type),+> FromIterator<T> for $map<$($type),+> where uncounted::$map<$($type),+>: FromIterator<T> {
            fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
                Self(Counted(items.into_iter()).collect())
            }
        }

        impl<$($type),+> IntoIterator for $map<$($type),+> where uncounted::$map<$($type),+>: IntoIterator {
            type Item = <uncounted::$map<$($type),+> as IntoIterator>::Item;
            type IntoIter = Counted<<uncounted::$map<$($type),+> as IntoIterator>::IntoIter>;

            fn into_iter(self) -> Self::IntoIter {
                Counted(self.0.into_iter())
            }
        }

        impl<$($type),+> Serialize for $map<$($type),+> where uncounted::$map<$($type),+>: Serialize {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                self.0.serialize(serializer)
            }
        }

        impl<'de, $($type),+> Deserialize<'de> for $map<$($type),+> where uncounted::$map<$($type),+>: Deserialize<'de> {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Deserialize::deserialize(deserializer).map(Self)
            }
        }
    };
}

forward_traits!(OrdMap<K, V>);
forward_traits!(OrdSet<K>);

impl<'a, K: Ord, V> IntoIterator for &'a OrdMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Counted<ordmap::Iter<'a, K, V, DefaultSharedPtr>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K: Ord> IntoIterator for &'a OrdSet<K> {
    type Item = &'a K;
    type IntoIter = Counted<ordset::Iter<'a, K, DefaultSharedPtr>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

//! The nodes of [`Trie`](super::Trie): how filters are found, added and removed.
//!
//! What remains of a filter or a name below a node is its *rest*: `""` where it ends, else `/` and
//! the levels. A filter with no sibling below its node is kept as one [`Tail`]; a [`Branch`] always
//! has two filters or more (the root aside). Below [`MAX_DEPTH`] there are no branches, so that
//! recursion, dropping included, is bounded whatever a client subscribes to.
//!
//! A search mostly compares levels. `SmolStr` stores short ones in the node itself, and clones of long ones share memory.

use std::sync::Arc;

use imbl::OrdMap;
use smol_str::SmolStr;

/// The deepest level that has nodes of its own. Real filters have about ten levels. Deeper ones lie
/// in one ordered map a node; see [`find_deep`]. A level takes below 1 KiB of stack, dropping
/// included, so that all of them fit into the smallest thread's.
pub(super) const MAX_DEPTH: usize = 32;

/// Up to this many children lie in a vector and are compared one by one, which is faster than any
/// search; more would make copying the node slow (a copied node copies the vector).
const FEW: usize = 8;

/// A map becomes a vector again only well below [`FEW`], so that one filter that comes and goes
/// does not rebuild the children each time.
const FEW_AGAIN: usize = 4;

#[derive(Debug, Clone)]
pub(super) enum Link<V> {
    Tail(Arc<Tail<V>>),
    /// Two filters or more.
    Branch(Arc<Branch<V>>),
    /// Two filters or more at [`MAX_DEPTH`], by their rest.
    Deep(Arc<OrdMap<SmolStr, V>>),
}

#[derive(Debug)]
pub(super) struct Tail<V> {
    rest: SmolStr,
    value: V,
}

#[derive(Debug, Clone)]
pub(super) struct Branch<V> {
    /// The filter that ends here.
    end: Option<V>,
    /// The filter that goes on with `#`.
    hash: Option<V>,
    /// The filters that go on with `+`.
    plus: Option<Link<V>>,
    children: Children<V>,
}

#[derive(Debug, Clone)]
enum Children<V> {
    /// In no order.
    Few(Vec<(SmolStr, Link<V>)>),
    Many(OrdMap<SmolStr, Link<V>>),
}

/// Parts the first level from the rest. `levels` does not begin with the `/` of a rest.
#[inline]
fn part(levels: &str) -> (&str, &str) {
    match levels.bytes().position(|byte| byte == b'/') {
        Some(at) => levels.split_at(at),
        None => (levels, ""),
    }
}

/// Parts the first level of a rest from what remains; `None` at the end.
#[inline]
fn descend(rest: &str) -> Option<(&str, &str)> {
    rest.strip_prefix('/').map(part)
}

/// Whether the rest of a filter matches the rest of a name, and how many levels were looked at.
#[inline]
fn rest_matches(mut filter: &str, mut name: &str) -> (bool, usize) {
    let mut levels = 0;
    loop {
        let Some((wanted, filter_rest)) = descend(filter) else {
            return (name.is_empty(), levels);
        };
        levels += 1;
        // Before the end of the name is looked at: `a/#` matches `a` [MQTT-4.7.1-2].
        if wanted == "#" {
            return (true, levels);
        }
        match descend(name) {
            Some((level, name_rest)) if wanted == "+" || wanted == level => {
                (filter, name) = (filter_rest, name_rest);
            }
            _ => return (false, levels),
        }
    }
}

impl<V: Clone> Branch<V> {
    pub(super) const fn new() -> Self {
        Self {
            end: None,
            hash: None,
            plus: None,
            children: Children::Few(Vec::new()),
        }
    }

    /// Matches a whole name at the root. Wildcards of the first level are left out for a name that
    /// starts with `$` [MQTT-4.7.2-1].
    #[inline]
    pub(super) fn find_root(&self, name: &str, visit: &mut impl FnMut(&V)) -> usize {
        let (level, rest) = part(name);
        let mut visits = 1;
        if !name.starts_with('$') {
            if let Some(value) = &self.hash {
                visit(value);
            }
            if let Some(link) = &self.plus {
                visits += link.find(rest, visit);
            }
        }
        if let Some(link) = self.children.get(level) {
            visits += link.find(rest, visit);
        }
        visits
    }

    fn find(&self, rest: &str, visit: &mut impl FnMut(&V)) -> usize {
        if let Some(value) = &self.hash {
            visit(value);
        }
        let Some((level, rest)) = descend(rest) else {
            if let Some(value) = &self.end {
                visit(value);
            }
            return 1;
        };
        let mut visits = 1;
        if let Some(link) = &self.plus {
            visits += link.find(rest, visit);
        }
        if let Some(link) = self.children.get(level) {
            visits += link.find(rest, visit);
        }
        visits
    }

    pub(super) fn get_root(&self, filter: &str) -> Option<&V> {
        let (level, rest) = part(filter);
        self.get_level(level, rest)
    }

    fn get(&self, rest: &str) -> Option<&V> {
        match descend(rest) {
            None => self.end.as_ref(),
            Some((level, rest)) => self.get_level(level, rest),
        }
    }

    fn get_level(&self, level: &str, rest: &str) -> Option<&V> {
        match level {
            "#" => self.hash.as_ref(),
            "+" => self.plus.as_ref()?.get(rest),
            _ => self.children.get(level)?.get(rest),
        }
    }

    pub(super) fn update_root(
        &mut self,
        filter: &str,
        change: impl FnOnce(Option<V>) -> Option<V>,
    ) {
        let (level, rest) = part(filter);
        self.update_level(level, rest, change, 0);
    }

    fn put(&mut self, rest: &str, value: V, depth: usize) {
        self.update(rest, |_| Some(value), depth);
    }

    fn update(&mut self, rest: &str, change: impl FnOnce(Option<V>) -> Option<V>, depth: usize) {
        match descend(rest) {
            None => self.end = change(self.end.take()),
            Some((level, rest)) => self.update_level(level, rest, change, depth),
        }
    }

    fn update_level(
        &mut self,
        level: &str,
        rest: &str,
        change: impl FnOnce(Option<V>) -> Option<V>,
        depth: usize,
    ) {
        let link = match level {
            "#" => {
                self.hash = change(self.hash.take());
                return;
            }
            "+" => self.plus.as_mut(),
            _ => self.children.get_mut(level),
        };
        let Some(link) = link else {
            match (change(None), level) {
                (Some(value), "+") => self.plus = Some(Link::tail(rest, value)),
                (Some(value), _) => self.children.insert(level, Link::tail(rest, value)),
                (None, _) => {}
            }
            return;
        };
        match (link.update(rest, change, depth + 1), level) {
            (true, "+") => self.plus = None,
            (true, _) => self.children.remove(level),
            (false, _) => {}
        }
    }

    /// The one filter that is left, if one is: the branch is then replaced by its tail.
    fn lone(&self) -> Option<Tail<V>> {
        let tail = |parts: [&str; 3], value: &V| Tail {
            rest: SmolStr::new(parts.concat()),
            value: value.clone(),
        };
        let child = match self.children.len() {
            0 => None,
            1 => self.children.first(),
            _ => return None,
        };
        match (&self.end, &self.hash, &self.plus, child) {
            (Some(value), None, None, None) => Some(tail(["", "", ""], value)),
            (None, Some(value), None, None) => Some(tail(["/#", "", ""], value)),
            (None, None, Some(Link::Tail(below)), None) => {
                Some(tail(["/+", below.rest.as_str(), ""], &below.value))
            }
            (None, None, None, Some((name, Link::Tail(below)))) => Some(tail(
                ["/", name.as_str(), below.rest.as_str()],
                &below.value,
            )),
            _ => None,
        }
    }
}

impl<V: Clone> Link<V> {
    fn tail(rest: &str, value: V) -> Self {
        let rest = SmolStr::new(rest);
        Self::Tail(Arc::new(Tail { rest, value }))
    }

    /// The node for a tail and a second filter.
    fn pair(tail: &Tail<V>, rest: &str, value: V, depth: usize) -> Self {
        if depth >= MAX_DEPTH {
            let mut tails = OrdMap::unit(tail.rest.clone(), tail.value.clone());
            tails.insert(SmolStr::new(rest), value);
            return Self::Deep(Arc::new(tails));
        }
        let mut branch = Branch::new();
        branch.put(tail.rest.as_str(), tail.value.clone(), depth);
        branch.put(rest, value, depth);
        Self::Branch(Arc::new(branch))
    }

    fn find(&self, rest: &str, visit: &mut impl FnMut(&V)) -> usize {
        match self {
            Self::Tail(tail) => find_tail(&tail.rest, &tail.value, rest, visit),
            Self::Branch(branch) => branch.find(rest, visit),
            Self::Deep(tails) => find_deep(tails, rest, visit),
        }
    }

    fn get(&self, rest: &str) -> Option<&V> {
        match self {
            Self::Tail(tail) => (tail.rest.as_str() == rest).then_some(&tail.value),
            Self::Branch(branch) => branch.get(rest),
            Self::Deep(tails) => tails.get(rest),
        }
    }

    /// Returns true if no filter is left, so that the link must be removed.
    fn update(
        &mut self,
        rest: &str,
        change: impl FnOnce(Option<V>) -> Option<V>,
        depth: usize,
    ) -> bool {
        let lone = match self {
            Self::Tail(tail) if tail.rest.as_str() == rest => {
                let Some(value) = change(Some(tail.value.clone())) else {
                    return true;
                };
                match Arc::get_mut(tail) {
                    Some(tail) => tail.value = value,
                    None => *self = Self::tail(rest, value),
                }
                None
            }
            Self::Tail(tail) => {
                if let Some(value) = change(None) {
                    *self = Self::pair(tail, rest, value, depth);
                }
                None
            }
            Self::Branch(branch) => {
                let branch = Arc::make_mut(branch);
                branch.update(rest, change, depth);
                branch.lone()
            }
            Self::Deep(tails) => {
                let tails = Arc::make_mut(tails);
                if let Some(value) = change(tails.remove(rest)) {
                    tails.insert(SmolStr::new(rest), value);
                }
                match tails.len() {
                    1 => tails.get_min().map(|(rest, value)| Tail {
                        rest: rest.clone(),
                        value: value.clone(),
                    }),
                    _ => None,
                }
            }
        };
        if let Some(tail) = lone {
            *self = Self::Tail(Arc::new(tail));
        }
        false
    }
}

#[inline]
fn find_tail<V>(tail: &SmolStr, value: &V, rest: &str, visit: &mut impl FnMut(&V)) -> usize {
    let (matches, levels) = rest_matches(tail.as_str(), rest);
    if matches {
        visit(value);
    }
    1 + levels
}

/// Searches the rests as if they were a trie: those that begin with the same levels are neighbors in the map.
#[cold]
fn find_deep<V>(tails: &OrdMap<SmolStr, V>, rest: &str, visit: &mut impl FnMut(&V)) -> usize {
    let (mut open, mut found, mut visits) = (vec![(String::new(), rest)], Vec::new(), 0);
    while let Some((levels, rest)) = open.pop() {
        visits += 1;
        found.extend(tails.get_key_value(format!("{levels}/#").as_str()));
        let Some((level, rest)) = descend(rest) else {
            found.extend(tails.get_key_value(levels.as_str()));
            continue;
        };
        for level in ["+", level] {
            let mut below = format!("{levels}/{level}/");
            let goes_on = tails
                .get_next(below.as_str())
                .is_some_and(|(tail, _)| tail.starts_with(&below));
            below.pop();
            if goes_on || tails.contains_key(below.as_str()) {
                open.push((below, rest));
            }
        }
    }
    // Apply appends to groups in this order, so it must not change between releases.
    found.sort_unstable_by_key(|(tail, _)| *tail);
    found.into_iter().for_each(|(_, value)| visit(value));
    visits
}

impl<V: Clone> Children<V> {
    fn len(&self) -> usize {
        match self {
            Self::Few(few) => few.len(),
            Self::Many(many) => many.len(),
        }
    }

    fn first(&self) -> Option<(&SmolStr, &Link<V>)> {
        match self {
            Self::Few(few) => few.first().map(|(name, link)| (name, link)),
            Self::Many(many) => many.get_min().map(|(name, link)| (name, link)),
        }
    }

    #[inline]
    fn get(&self, name: &str) -> Option<&Link<V>> {
        match self {
            Self::Few(few) => few
                .iter()
                .find(|(child, _)| child.as_str() == name)
                .map(|(_, link)| link),
            Self::Many(many) => many.get(name),
        }
    }

    fn get_mut(&mut self, name: &str) -> Option<&mut Link<V>> {
        match self {
            Self::Few(few) => few
                .iter_mut()
                .find(|(child, _)| child.as_str() == name)
                .map(|(_, link)| link),
            Self::Many(many) => many.get_mut(name),
        }
    }

    /// Adds a child that is not there.
    fn insert(&mut self, name: &str, link: Link<V>) {
        let name = SmolStr::new(name);
        match self {
            Self::Few(few) if few.len() < FEW => few.push((name, link)),
            Self::Few(few) => {
                let mut many: OrdMap<_, _> = few.drain(..).collect();
                many.insert(name, link);
                *self = Self::Many(many);
            }
            Self::Many(many) => {
                many.insert(name, link);
            }
        }
    }

    fn remove(&mut self, name: &str) {
        match self {
            Self::Few(few) => few.retain(|(child, _)| child.as_str() != name),
            Self::Many(many) => {
                many.remove(name);
                if many.len() <= FEW_AGAIN {
                    *self = Self::Few(std::mem::take(many).into_iter().collect());
                }
            }
        }
    }
}

//! Pages of a list in another order than the stored one, and the natural order and search of names.
//!
//! A page looks at every entry and keeps only its own, so callers run it on the blocking pool.

use prost::Message;
use tonic::Status;

use super::paging::PageRequest;

/// Entries beyond those of a page that are collected before the surplus is discarded.
const SLACK: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Ascending,
    Descending,
}

impl Direction {
    pub(crate) fn new(is_descending: bool) -> Self {
        if is_descending {
            Self::Descending
        } else {
            Self::Ascending
        }
    }
}

/// A part of a name, in any case. The empty one matches all.
#[derive(Clone, Debug, Default)]
pub(crate) struct Search(String);

impl Search {
    pub(crate) fn new(text: &str) -> Self {
        Self(text.to_lowercase())
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        self.0.is_empty() || name.to_lowercase().contains(&self.0)
    }
}

/// Sorts by each name in turn, ignoring case, with numbers by their value. `unique` orders equal names.
pub(crate) fn natural_key(names: &[&str], unique: &[u8]) -> Vec<u8> {
    let mut key = Vec::new();
    for name in names {
        let name = name.to_lowercase();
        for run in name
            .as_bytes()
            .chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit())
        {
            if run[0].is_ascii_digit() {
                let digits = &run[run.iter().take_while(|digit| **digit == b'0').count()..];
                key.extend([b'0', u8::try_from(digits.len()).unwrap_or(u8::MAX)]);
                key.extend(digits);
            } else {
                key.extend(run);
            }
        }
        key.push(0);
    }
    key.extend(unique);
    key
}

impl PageRequest<'_> {
    /// As [`Self::read`], for entries in any order, each with a unique key.
    pub(crate) fn read_sorted<E, M: Message>(
        self,
        direction: Direction,
        entries: impl Iterator<Item = (Vec<u8>, E)>,
        message: impl Fn(E) -> M,
    ) -> Result<(Vec<M>, String), Status> {
        let (page, token) = self.read(
            |place| Ok(place.to_vec()),
            |after| {
                let first = first_after(entries, after.as_deref(), direction, self.limit() + 1);
                first.into_iter().map(|(key, entry)| (key, message(entry)))
            },
            |(key, _)| key.clone(),
            |(_, message)| message.encoded_len(),
        )?;
        Ok((
            page.into_iter().map(|(_, message)| message).collect(),
            token,
        ))
    }
}

/// The first `count` entries behind a key, in order.
pub(crate) fn first_after<E>(
    entries: impl Iterator<Item = (Vec<u8>, E)>,
    after: Option<&[u8]>,
    direction: Direction,
    count: usize,
) -> Vec<(Vec<u8>, E)> {
    let order = |one: &[u8], other: &[u8]| match direction {
        Direction::Ascending => one.cmp(other),
        Direction::Descending => other.cmp(one),
    };
    let mut first: Vec<(Vec<u8>, E)> = Vec::new();
    for entry in entries.filter(|(key, _)| after.is_none_or(|after| order(key, after).is_gt())) {
        first.push(entry);
        if first.len() > count + SLACK {
            first.select_nth_unstable_by(count, |one, other| order(&one.0, &other.0));
            first.truncate(count);
        }
    }
    first.sort_unstable_by(|one, other| order(&one.0, &other.0));
    first.truncate(count);
    first
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_sort_by_value_and_case_is_ignored() {
        let names = [
            "", "9", "10", "a", "A1", "a02", "a3", "a3b", "a10", "ab", "Zoe", "Ärger",
        ];
        assert!(
            names
                .map(|name| natural_key(&[name], b""))
                .is_sorted_by(|one, next| one < next)
        );
        assert!(natural_key(&["a", "z"], b"") < natural_key(&["a1", "a"], b""));
    }

    #[test]
    fn a_long_list_keeps_only_the_next_page() {
        let entries = || {
            (0..5_000_u32)
                .map(|at| at * 7_919 % 5_000)
                .map(|n| (n.to_be_bytes().to_vec(), n))
        };
        let page = |direction| {
            let first = first_after(entries(), Some(&2_000_u32.to_be_bytes()), direction, 3);
            Vec::from_iter(first.into_iter().map(|(_, number)| number))
        };
        assert_eq!(page(Direction::Ascending), [2_001, 2_002, 2_003]);
        assert_eq!(page(Direction::Descending), [1_999, 1_998, 1_997]);
    }
}

//! What a command changes of labels or aliases, which the API replaces as a whole.

use std::collections::BTreeMap;

use mainstay_core::limits::labels::SETTING_PREFIX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MapChange {
    /// These and no others.
    Replace(BTreeMap<String, String>),
    /// Replaces the labels, but keeps the present ones that are settings.
    ReplaceLabels(BTreeMap<String, String>),
    /// Those of the same name are replaced.
    Add(BTreeMap<String, String>),
    /// Those of these names.
    Remove(Vec<String>),
}

impl MapChange {
    /// Whether the result depends on what is there.
    pub(super) fn needs_present(&self) -> bool {
        !matches!(self, Self::Replace(_))
    }

    pub(super) fn apply(&self, mut present: BTreeMap<String, String>) -> BTreeMap<String, String> {
        match self {
            Self::Replace(all) => return all.clone(),
            Self::ReplaceLabels(all) => {
                present.retain(|name, _| name.starts_with(SETTING_PREFIX));
                present.extend(all.clone());
            }
            Self::Add(more) => present.extend(more.clone()),
            Self::Remove(names) => present.retain(|name, _| !names.contains(name)),
        }
        present
    }

    /// The names that are to be removed and are not there.
    pub(super) fn missing(&self, present: &BTreeMap<String, String>) -> Vec<&str> {
        let Self::Remove(names) = self else {
            return Vec::new();
        };
        let missing = names.iter().filter(|name| !present.contains_key(*name));
        missing.map(String::as_str).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_named_stays_and_what_is_missing_is_told() {
        let map = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            let pairs = pairs.iter();
            pairs
                .map(|(name, value)| ((*name).into(), (*value).into()))
                .collect()
        };
        let present = map(&[("a", "1"), ("b", "2")]);
        let added = MapChange::Add(map(&[("b", "3"), ("c", "4")]));
        assert_eq!(
            added.apply(present.clone()),
            map(&[("a", "1"), ("b", "3"), ("c", "4")])
        );
        let removed = MapChange::Remove(vec!["a".into(), "x".into()]);
        assert_eq!(removed.missing(&present), ["x"]);
        assert_eq!(removed.apply(present.clone()), map(&[("b", "2")]));
        assert_eq!(MapChange::Replace(map(&[])).apply(present), map(&[]));
    }
}

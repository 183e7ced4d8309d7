//! How a subscription named its topics. Its messages carry topic names of the same form.

use serde::{Deserialize, Serialize};

/// How a filter was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum TopicForm {
    /// As the topic is named inside: `$devices/…`; and everything of a broker space.
    Canonical = 0,
    /// Without the leading `$`: `devices/…`.
    Plain = 1,
    /// By the built-in alias of the session's device: `$me/…`.
    Me = 2,
    /// By an alias of the registry: each alias name is a form of its own.
    Alias = 3,
}

impl TopicForm {
    pub const ALL: [Self; 4] = [Self::Canonical, Self::Plain, Self::Me, Self::Alias];

    /// Those in which a topic has a name by itself.
    pub(crate) const OWN: [Self; 3] = [Self::Canonical, Self::Plain, Self::Me];

    /// The name of a canonical topic in this form, in two parts to be written one behind the other. In that of an
    /// alias it has none by itself: see [`super::DeviceTopic::names`].
    #[inline(always)]
    pub fn name(self, canonical: &str) -> [&str; 2] {
        match self {
            Self::Canonical | Self::Alias => ["", canonical],
            Self::Plain => ["", canonical.strip_prefix('$').unwrap_or(canonical)],
            Self::Me => me(canonical).unwrap_or(["", canonical]),
        }
    }
}

/// `$devices/<own id>/state` is `$me/device/state`. That the ID is the session's own follows from the filter
/// that matched.
fn me(canonical: &str) -> Option<[&str; 2]> {
    const HEADS: [(&str, &str); 3] = [
        ("$devices/", "$me/device"),
        ("$registries/", "$me/registry"),
        ("$monitoring/", "$me/monitoring"),
    ];
    HEADS.iter().find_map(|(head, me)| {
        let rest = canonical.strip_prefix(head)?;
        Some([*me, rest.get(rest.find('/')?..)?])
    })
}

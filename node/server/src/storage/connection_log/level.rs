//! Levels of lines, numbered as `yandex.cloud.logging.v1.LogLevel`.

use std::fmt;

/// How much a line asks for attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    /// What is usual: connected, disconnected.
    Info,
    /// The client was refused something.
    Warn,
}

impl Level {
    pub const ALL: [Self; 2] = [Self::Info, Self::Warn];

    /// The number in the API.
    pub fn number(self) -> u8 {
        match self {
            Self::Info => 3,
            Self::Warn => 4,
        }
    }

    /// The level of a number in the API.
    pub(crate) fn of_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.number() == number)
    }

    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Info => "INFO",
            Self::Warn => "WARN",
        }
    }

    pub(super) fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.name() == name)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A set of levels of the API by number, those that no line has included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Levels(u8);

impl Levels {
    pub const ALL: Self = Self(u8::MAX);

    /// The set of these numbers; of none at all, every level. Numbers that the API does not have are none.
    pub fn of_numbers(numbers: impl IntoIterator<Item = i32>) -> Self {
        let mut set = None;
        for number in numbers {
            let bit = u32::try_from(number)
                .ok()
                .and_then(|number| 1_u8.checked_shl(number))
                .unwrap_or(0);
            set = Some(set.unwrap_or(0) | bit);
        }
        set.map_or(Self::ALL, Self)
    }

    /// Whether the level is in the set.
    pub fn contains(self, level: Level) -> bool {
        self.0 & (1 << level.number()) != 0
    }

    /// The set as bits.
    pub(crate) fn bits(self) -> u8 {
        self.0
    }

    /// The set of these bits.
    pub(crate) fn of_bits(bits: u8) -> Self {
        Self(bits)
    }
}

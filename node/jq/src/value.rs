//! The library's values with the operations of jq.

use std::{cmp::Ordering, fmt, ops};

use jaq_core::{
    Exn, ValR, ValT, ValX,
    box_iter::{BoxIter, box_once},
    ops::Math,
    path::Opt,
    val::Range,
};
use jaq_json::{Map, Rc, Val};

use crate::{arithmetic, json, number, paths};

pub(crate) type Error = jaq_core::Error<Value>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Value(pub(crate) Val);

pub(crate) fn outcome(result: Result<Val, String>) -> ValR<Value> {
    result.map(Value).map_err(Error::str)
}

impl Value {
    fn not_iterable<T: 'static>(self) -> BoxIter<'static, ValR<T, Self>> {
        box_once(Err(Error::typ(self, "iterable (array or object)")))
    }
}

/// [`crate::rewrite`] replaces every assignment, so the library updates nothing.
fn no_update<'a>() -> ValX<'a, Value> {
    Err(Exn::from(Error::str("this assignment is not supported")))
}

impl ValT for Value {
    fn from_num(text: &str) -> ValR<Self> {
        let refused = || format!("{text} is not a number");
        outcome(number::parse(text).map(Val::Num).ok_or_else(refused))
    }

    fn from_map<I: IntoIterator<Item = (Self, Self)>>(entries: I) -> ValR<Self> {
        let entries = entries.into_iter().map(|(key, value)| match key.0 {
            Val::TStr(_) => Ok((key.0, value.0)),
            _ => Err(format!("the key {key} of an object is not a string")),
        });
        outcome(entries.collect::<Result<Map, _>>().map(Val::obj))
    }

    fn key_values(self) -> BoxIter<'static, ValR<(Self, Self), Self>> {
        let pair = |(key, value)| Ok((Self(key), Self(value)));
        match self.0 {
            Val::Arr(items) => {
                let indexes = (0_usize..).map(Val::from);
                Box::new(indexes.zip(Rc::unwrap_or_clone(items)).map(pair))
            }
            Val::Obj(entries) => Box::new(Rc::unwrap_or_clone(entries).into_iter().map(pair)),
            _ => self.not_iterable(),
        }
    }

    fn values(self) -> Box<dyn Iterator<Item = ValR<Self>>> {
        let item = |value| Ok(Self(value));
        match self.0 {
            Val::Arr(items) => Box::new(Rc::unwrap_or_clone(items).into_iter().map(item)),
            Val::Obj(entries) => Box::new(Rc::unwrap_or_clone(entries).into_values().map(item)),
            _ => self.not_iterable(),
        }
    }

    fn index(self, index: &Self) -> ValR<Self> {
        outcome(paths::get(&self.0, &index.0))
    }

    fn range(self, range: Range<&Self>) -> ValR<Self> {
        self.index(&(range.start.cloned()..range.end.cloned()).into())
    }

    fn map_values<'a, I>(self, _: Opt, _: impl Fn(Self) -> I) -> ValX<'a, Self> {
        no_update()
    }

    fn map_index<'a, I>(self, _: &Self, _: Opt, _: impl Fn(Self) -> I) -> ValX<'a, Self> {
        no_update()
    }

    fn map_range<'a, I>(self, _: Range<&Self>, _: Opt, _: impl Fn(Self) -> I) -> ValX<'a, Self> {
        no_update()
    }

    fn as_bool(&self) -> bool {
        self.0.as_bool()
    }

    fn into_string(self) -> Self {
        match self.0 {
            Val::TStr(bytes) | Val::BStr(bytes) => Self(Val::TStr(bytes)),
            other => json::text(&other).into(),
        }
    }
}

impl jaq_std::ValT for Value {
    fn into_seq<S: FromIterator<Self>>(self) -> Result<S, Self> {
        match self.0 {
            Val::Arr(items) => Ok(Rc::unwrap_or_clone(items).into_iter().map(Self).collect()),
            _ => Err(self),
        }
    }

    fn is_int(&self) -> bool {
        self.as_isize().is_some()
    }

    fn as_isize(&self) -> Option<isize> {
        match &self.0 {
            Val::Num(number) => number::to_integer(number)?.try_into().ok(),
            _ => None,
        }
    }

    fn as_f64(&self) -> Option<f64> {
        self.0.as_f64()
    }

    fn is_utf8_str(&self) -> bool {
        self.0.is_utf8_str()
    }

    fn as_bytes(&self) -> Option<&[u8]> {
        self.0.as_bytes()
    }

    fn as_sub_str(&self, part: &[u8]) -> Self {
        Self(self.0.as_sub_str(part))
    }

    fn from_utf8_bytes(bytes: impl AsRef<[u8]> + Send + 'static) -> Self {
        Self(Val::from_utf8_bytes(bytes))
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&json::excerpt(&self.0))
    }
}

#[expect(
    clippy::non_canonical_partial_ord_impl,
    reason = "in jq, NaN is less than itself"
)]
impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.0.cmp(&other.0))
    }
}

impl Ord for Value {
    fn cmp(&self, other: &Self) -> Ordering {
        paths::compare(&self.0, &other.0)
    }
}

impl ops::Neg for Value {
    type Output = ValR<Self>;

    fn neg(self) -> ValR<Self> {
        outcome(match self.0 {
            Val::Num(number) => Ok(Val::Num(number::negate(number))),
            other => Err(format!("{} cannot be negated", json::describe(&other))),
        })
    }
}

macro_rules! operators {
    ($($operator:ident $method:ident),*) => {$(
        impl ops::$operator for Value {
            type Output = ValR<Self>;

            fn $method(self, right: Self) -> ValR<Self> {
                outcome(arithmetic::calculate(self.0, Math::$operator, right.0))
            }
        }
    )*};
}
operators!(Add add, Sub sub, Mul mul, Div div, Rem rem);

macro_rules! conversions {
    ($($source:ty),*) => {$(
        impl From<$source> for Value {
            fn from(value: $source) -> Self {
                Self(value.into())
            }
        }
    )*};
}
conversions!(bool, isize, usize, f64);

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self(Val::utf8_str(text))
    }
}

impl From<Range<Self>> for Value {
    fn from(Range { start, end }: Range<Self>) -> Self {
        let entry = |name: &'static str, bound: Option<Self>| {
            (Val::utf8_str(name), bound.map_or(Val::Null, |at| at.0))
        };
        Self(Val::obj(Map::from_iter([
            entry("start", start),
            entry("end", end),
        ])))
    }
}

impl FromIterator<Self> for Value {
    fn from_iter<I: IntoIterator<Item = Self>>(items: I) -> Self {
        Self(items.into_iter().map(|item| item.0).collect())
    }
}

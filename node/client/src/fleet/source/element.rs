//! One element of an array, and its fields with their positions.
//!
//! Names are taken in snake_case and in camelCase, as both formats of the service's tool have them. A field that is
//! not asked for is counted as unknown: the service adds fields, and an export of tomorrow must still move.

use std::{cell::Cell, collections::BTreeMap, fmt};

use prost_types::Timestamp;
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

use mainstay_files::code_page::CodePage;

use super::{Position, Problem};

/// An element's text and where it begins.
#[derive(Debug)]
pub(super) struct Element {
    pub(super) text: String,
    pub(super) at: Position,
    /// That in which the text is stored; `None` of Unicode.
    pub(super) page: Option<CodePage>,
}

/// A JSON object of an element.
#[derive(Debug)]
pub(super) struct Object<'a> {
    element: &'a Element,
    path: String,
    fields: Vec<Field<'a>>,
}

#[derive(Debug)]
struct Field<'a> {
    name: String,
    value: &'a RawValue,
    used: Cell<bool>,
}

impl Element {
    pub(super) fn object(&self) -> Result<Object<'_>, Problem> {
        self.object_of(&self.text, self.at.path.clone())
    }

    fn object_of<'a>(&'a self, text: &'a str, path: String) -> Result<Object<'a>, Problem> {
        let fields = serde_json::from_str::<Fields<'a>>(text).map_err(|error| {
            let offset = offset(&self.text, text);
            let from = self.position(offset, path.clone());
            let (line, column) = (to_u32(error.line()), to_u32(error.column()));
            let at = Position {
                line: from.line + line.saturating_sub(1),
                column: if line <= 1 {
                    from.column + column.saturating_sub(1)
                } else {
                    column
                },
                ..from
            };
            let why = error.to_string();
            let why = match error.is_data() {
                // The parser's message quotes the value, which may be a password.
                true => "expected an object",
                false => why.split(" at line ").next().unwrap_or_default(),
            };
            Problem::new(at, format!("invalid JSON: {why}"))
        })?;
        let fields = fields.0.into_iter().map(|(name, value)| Field {
            name,
            value,
            used: Cell::new(false),
        });
        Ok(Object {
            element: self,
            path,
            fields: fields.collect(),
        })
    }

    fn position(&self, offset: usize, path: String) -> Position {
        let before = self.text.get(..offset).unwrap_or_default();
        let lines = to_u32(before.matches('\n').count());
        let last = before.rsplit('\n').next().unwrap_or_default();
        let column = to_u32(last.chars().count());
        Position {
            line: self.at.line + lines,
            column: if lines == 0 {
                self.at.column + column
            } else {
                1 + column
            },
            path,
            file: self.at.file.clone(),
        }
    }
}

impl<'a> Object<'a> {
    /// Where a field stands; the object itself if it has none of that name.
    pub(super) fn at(&self, name: &str) -> Position {
        match self.fields.iter().find(|field| field.name == name) {
            Some(field) => {
                let offset = offset(&self.element.text, field.value.get());
                self.element
                    .position(offset, format!("{}.{name}", self.path))
            }
            None => self.start(),
        }
    }

    /// Where the object begins.
    pub(super) fn start(&self) -> Position {
        Position {
            path: self.path.clone(),
            ..self.element.at.clone()
        }
    }

    /// A problem of one field.
    pub(super) fn problem(&self, name: &str, why: impl Into<String>) -> Problem {
        Problem::new(self.at(name), why)
    }

    fn raw(&self, name: &str) -> Result<Option<&'a RawValue>, Problem> {
        let mut all = self.fields.iter().filter(|field| field.name == name);
        let Some(first) = all.next() else {
            return Ok(None);
        };
        first.used.set(true);
        if all.next().is_some() {
            return Err(self.problem(name, format!("the field {name} is given twice")));
        }
        Ok((first.value.get() != "null").then_some(first.value))
    }

    fn typed<T: Deserialize<'a>>(&self, name: &str, expected: &str) -> Result<Option<T>, Problem> {
        let Some(raw) = self.raw(name)? else {
            return Ok(None);
        };
        serde_json::from_str(raw.get())
            .map(Some)
            .map_err(|_| self.problem(name, format!("{name} must be {expected}")))
    }

    /// A text; empty if it is not there.
    pub(super) fn text(&self, name: &str) -> Result<String, Problem> {
        Ok(self.typed(name, "a string")?.unwrap_or_default())
    }

    /// A truth value; false if the field is missing.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Problem> {
        Ok(self.typed(name, "true or false")?.unwrap_or_default())
    }

    /// A time in RFC 3339.
    pub(super) fn time(&self, name: &str) -> Result<Option<Timestamp>, Problem> {
        let text = self.text(name)?;
        if text.is_empty() {
            return Ok(None);
        }
        text.parse().map(Some).map_err(|_| {
            self.problem(
                name,
                format!("{name} must be a time in RFC 3339, found {text:?}"),
            )
        })
    }

    /// A map of texts; a key that is given twice is a problem.
    pub(super) fn map(&self, name: &str) -> Result<BTreeMap<String, String>, Problem> {
        let Some(object) = self.object(name)? else {
            return Ok(BTreeMap::new());
        };
        let mut map = BTreeMap::new();
        for field in &object.fields {
            field.used.set(true);
            let value = serde_json::from_str(field.value.get())
                .map_err(|_| object.problem(&field.name, "the value must be a string"))?;
            if map.insert(field.name.clone(), value).is_some() {
                return Err(object.problem(&field.name, "the key is given twice"));
            }
        }
        Ok(map)
    }

    /// An object inside, keys as they are.
    pub(super) fn object(&self, name: &str) -> Result<Option<Object<'a>>, Problem> {
        let Some(raw) = self.raw(name)? else {
            return Ok(None);
        };
        let path = format!("{}.{name}", self.path);
        self.element.object_of(raw.get(), path).map(Some)
    }

    /// The same with its names in snake_case, as messages have them.
    pub(super) fn into_message(mut self) -> Self {
        for field in &mut self.fields {
            if field.name.contains(|c: char| c.is_ascii_uppercase()) {
                field.name = snake_case(&field.name);
            }
        }
        self
    }

    /// How many fields were not asked for.
    pub(super) fn unknown(&self) -> u64 {
        self.fields
            .iter()
            .map(|field| u64::from(!field.used.get()))
            .sum()
    }
}

fn snake_case(name: &str) -> String {
    let mut snake = String::with_capacity(name.len() + 4);
    for c in name.chars() {
        if c.is_ascii_uppercase() {
            snake.push('_');
        }
        snake.push(c.to_ascii_lowercase());
    }
    snake
}

/// Where a part of a text begins in it.
fn offset(whole: &str, part: &str) -> usize {
    (part.as_ptr() as usize).saturating_sub(whole.as_ptr() as usize)
}

fn to_u32(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// Names and values in their order, double ones too.
struct Fields<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Pairs;
        impl<'de> Visitor<'de> for Pairs {
            type Value = Fields<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields<'de>, A::Error> {
                let mut fields = Vec::new();
                while let Some(entry) = map.next_entry()? {
                    fields.push(entry);
                }
                Ok(Fields(fields))
            }
        }
        deserializer.deserialize_map(Pairs)
    }
}

//! Finds out whether a program can do without some fields of its input, so that the caller need not build them.

use jaq_core::{
    load::{
        lex::StrPart,
        parse::{BinaryOp, Term},
    },
    path::Part,
};

use crate::syntax::{Code, constant_key};

/// What a term does with an input that has the fields.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Use {
    /// Its results do not depend on them.
    None,
    /// A result may be the input, with other fields changed.
    Passes,
    /// A result may be a new object that has them unchanged, as that of `{topic, payload}`.
    Copies,
    /// Anything else.
    Reads,
}

/// The term is not [regrouped](crate::syntax::regrouped), which can only overstate its use.
pub(crate) fn use_of(term: &Code<'_>, fields: &[&str]) -> Use {
    // For a term whose results are inspected.
    let value = |term: &Code<'_>| match use_of(term, fields) {
        Use::None => Use::None,
        Use::Passes | Use::Copies | Use::Reads => Use::Reads,
    };
    let values =
        |terms: &mut dyn Iterator<Item = &Code<'_>>| terms.map(value).max().unwrap_or(Use::None);
    match term {
        Term::Id => Use::Passes,
        // Only values that do not depend on the fields are bound.
        Term::Num(_) | Term::Var(_) => Use::None,
        Term::Call("true" | "false" | "null" | "empty", arguments) if arguments.is_empty() => {
            Use::None
        }
        Term::Call("error", arguments) if arguments.len() == 1 => value(&arguments[0]),
        Term::Call("select", arguments) => values(&mut arguments.iter()).max(Use::Passes),
        Term::Arr(items) => values(&mut items.as_deref().into_iter()),
        Term::Str(_, parts) => values(&mut parts.iter().filter_map(|part| match part {
            StrPart::Term(term) => Some(term),
            _ => None,
        })),
        Term::Obj(entries) => {
            let uses = entries.iter().map(|(key, entry)| match entry {
                Some(entry) => value(key).max(value(entry)),
                None if is_other_field(key, fields) || matches!(key, Term::Var(_)) => Use::None,
                None if constant_key(key).is_some() => Use::Copies,
                None => Use::Reads,
            });
            uses.max().unwrap_or(Use::None)
        }
        Term::Path(of, path) => {
            let start = match (&**of, &path.0[..]) {
                (Term::Id, [(Part::Index(key), _), ..]) if is_other_field(key, fields) => Use::None,
                _ => value(of),
            };
            let mut keys = path
                .0
                .iter()
                .flat_map(|(part, _)| match part {
                    Part::Index(key) => [Some(key), None],
                    Part::Range(from, to) => [from.as_ref(), to.as_ref()],
                })
                .flatten();
            start.max(values(&mut keys))
        }
        Term::IfThenElse(branches, last) => {
            let last = last
                .as_ref()
                .map_or(Use::Passes, |last| use_of(last, fields));
            let uses = branches
                .iter()
                .map(|(test, then)| value(test).max(use_of(then, fields)));
            uses.fold(last, Use::max)
        }
        Term::BinOp(left, operator, right) => match operator {
            BinaryOp::Pipe(None) => match use_of(left, fields) {
                kept @ (Use::Passes | Use::Copies) => match use_of(right, fields) {
                    Use::Passes => kept,
                    other => other,
                },
                other => other,
            },
            BinaryOp::Pipe(Some(jaq_core::load::parse::Pattern::Var(_))) => {
                value(left).max(use_of(right, fields))
            }
            BinaryOp::Pipe(Some(_)) => Use::Reads,
            BinaryOp::Comma | BinaryOp::Alt => use_of(left, fields).max(use_of(right, fields)),
            // What follows `//` gets the whole input.
            BinaryOp::Update if matches!(**right, Term::BinOp(_, BinaryOp::Alt, _)) => Use::Reads,
            BinaryOp::Update => value(left).max(Use::Passes),
            BinaryOp::Assign | BinaryOp::UpdateMath(_) | BinaryOp::UpdateAlt => {
                value(left).max(value(right)).max(Use::Passes)
            }
            BinaryOp::Or | BinaryOp::And | BinaryOp::Math(_) | BinaryOp::Cmp(_) => {
                value(left).max(value(right))
            }
        },
        _ => Use::Reads,
    }
}

fn is_other_field(key: &Code<'_>, fields: &[&str]) -> bool {
    constant_key(key).is_some_and(|name| !fields.contains(&name))
}

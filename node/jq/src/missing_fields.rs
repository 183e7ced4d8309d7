//! Makes a transform observe that it reads a field that messages lack, such as `.temp` in place of `.payload.temp`.
//!
//! Only terms whose input is evidently the message are checked. A check of every lookup would also report
//! `del(.. | .pin?)`, which looks for the field in the message on its way to the payload.

use std::mem::take;

use jaq_core::{
    load::{
        lex::StrPart,
        parse::{BinaryOp, Term},
    },
    path::{Opt, Part, Path},
};

use crate::syntax::{Code, call, constant_key, first_field, piped};

/// A transform's input has these, so reading them needs no check.
const MESSAGE_FIELDS: [&str; 16] = [
    "id",
    "time",
    "timestamp",
    "timestamp_ns",
    "received_at",
    "event",
    "topic",
    "levels",
    "client_id",
    "device_id",
    "username",
    "qos",
    "retain",
    "user_properties",
    "payload_base64",
    "payload",
];

/// Adds the checks to a term whose input is the message. Returns whether each result is the message, with no field added.
pub(crate) fn add_checks(term: &mut Code<'_>) -> bool {
    match term {
        Term::Id => return true,
        Term::Call("select" | "del" | "empty" | "error", arguments) => {
            check_all(arguments);
            return true;
        }
        Term::Call("first" | "influx_line", arguments) => check_all(arguments),
        Term::Path(of, path) => {
            if add_checks(of)
                && let Some((Part::Index(key), _)) = path.0.first()
                && is_unknown(key)
            {
                **of = checked(take(of), key);
            }
            for (part, _) in &mut path.0 {
                match part {
                    Part::Index(key) => check_all([key]),
                    Part::Range(from, to) => check_all(from.iter_mut().chain(to)),
                }
            }
        }
        Term::Obj(entries) => {
            for (key, value) in entries {
                if value.is_none() && is_unknown(key) {
                    let path = Path(vec![(Part::Index(key.clone()), Opt::Essential)]);
                    *value = Some(Term::Path(Box::default(), path));
                }
                check_all([key].into_iter().chain(value));
            }
        }
        Term::Str(_, parts) => check_all(parts.iter_mut().filter_map(|part| match part {
            StrPart::Term(term) => Some(term),
            _ => None,
        })),
        Term::Arr(Some(inner)) | Term::Neg(inner) | Term::TryCatch(inner, Some(_)) => {
            add_checks(inner);
        }
        Term::Label(_, body) | Term::Def(_, body) | Term::TryCatch(body, None) => {
            return add_checks(body);
        }
        Term::Fold(_, source, _, parts) => {
            check_all([&mut **source].into_iter().chain(parts.first_mut()));
        }
        Term::IfThenElse(branches, last) => {
            let mut is_message = last.as_deref_mut().is_none_or(add_checks);
            for (test, then) in branches {
                add_checks(test);
                is_message &= add_checks(then);
            }
            return is_message;
        }
        Term::BinOp(left, operator, right) => return check_operation(left, operator, right),
        _ => {}
    }
    false
}

fn check_operation<'s>(
    left: &mut Code<'s>,
    operator: &BinaryOp<&str>,
    right: &mut Code<'s>,
) -> bool {
    match operator {
        BinaryOp::Pipe(None) => add_checks(left) && add_checks(right),
        BinaryOp::Pipe(Some(_)) => {
            add_checks(left);
            add_checks(right)
        }
        BinaryOp::Comma | BinaryOp::Alt => [add_checks(left), add_checks(right)] == [true; 2],
        BinaryOp::Assign => {
            add_checks(right);
            is_in_known_field(left)
        }
        // These read the field before they set it.
        BinaryOp::Update => {
            add_checks(left);
            is_in_known_field(left)
        }
        BinaryOp::UpdateMath(_) | BinaryOp::UpdateAlt => {
            check_all([&mut *left, right]);
            is_in_known_field(left)
        }
        BinaryOp::Or | BinaryOp::And | BinaryOp::Math(_) | BinaryOp::Cmp(_) => {
            check_all([left, right]);
            false
        }
    }
}

fn check_all<'a, 's: 'a>(terms: impl IntoIterator<Item = &'a mut Code<'s>>) {
    for term in terms {
        add_checks(term);
    }
}

/// `MESSAGE | select(_expect_field(KEY))`, which is a path if `MESSAGE` is one.
fn checked<'s>(message: Code<'s>, key: &Code<'s>) -> Code<'s> {
    let check = call("_expect_field", [key.clone()]);
    piped(message, call("select", [check]))
}

fn is_unknown(key: &Code<'_>) -> bool {
    constant_key(key).is_some_and(|name| !MESSAGE_FIELDS.contains(&name))
}

fn is_in_known_field(place: &Code<'_>) -> bool {
    first_field(place).is_some_and(|(name, _)| MESSAGE_FIELDS.contains(&name))
}

//! Rewrites a program of jq where the library means something else: assignments to what is not there, parts of null,
//! places with a fraction, and division.
//!
//! `.labels.site = "a"` makes the labels in jq, and is an error in the library. So an assignment that fails is done
//! again by the definitions `_assign` and `_update`, path by path. It yields one result at most, so none comes twice.
//!
//! `null | .[:2]` is null in jq, and `.[length / 2]` is an item if the length is odd too; both are errors in the library.
//! `6 / 2` is 3 in jq, and 3.0 in the library; `5.5 % 2` is 1, and 1.5 in the library.

use jaq_core::{
    load::{
        lex::StrPart,
        parse::{BinaryOp, Def, Pattern, Term},
    },
    ops::Math,
    path::{Opt, Part, Path},
};

type Code<'s> = Term<&'s str>;

/// The input of an assignment.
const INPUT: &str = "$__input";
/// What stands on the right of `=`, `+=` and their like.
const OPERAND: &str = "$__operand";
/// The bounds of `.[1:2]`.
const FROM: &str = "$__from";
const TO: &str = "$__to";

pub(super) fn rewritten(term: Code<'_>) -> Code<'_> {
    match term {
        Term::Id | Term::Recurse | Term::Num(_) | Term::Break(_) | Term::Var(_) => term,
        Term::Str(format, parts) => {
            let parts = parts.into_iter().map(|part| match part {
                StrPart::Term(term) => StrPart::Term(rewritten(term)),
                other => other,
            });
            Term::Str(format, parts.collect())
        }
        Term::Arr(items) => Term::Arr(items.map(boxed)),
        Term::Obj(entries) => {
            let entries = entries.into_iter();
            let entries = entries.map(|(key, value)| (rewritten(key), value.map(rewritten)));
            Term::Obj(entries.collect())
        }
        Term::Neg(term) => Term::Neg(boxed(term)),
        Term::BinOp(left, operator, right) => {
            operation(rewritten(*left), operator, rewritten(*right))
        }
        Term::Label(name, term) => Term::Label(name, boxed(term)),
        Term::Fold(name, over, pattern, parts) => {
            let parts = parts.into_iter().map(rewritten);
            Term::Fold(name, boxed(over), pattern, parts.collect())
        }
        Term::TryCatch(tried, caught) => Term::TryCatch(boxed(tried), caught.map(boxed)),
        Term::IfThenElse(branches, last) => {
            let branches = branches.into_iter();
            let branches = branches.map(|(if_, then)| (rewritten(if_), rewritten(then)));
            Term::IfThenElse(branches.collect(), last.map(boxed))
        }
        Term::Def(definitions, term) => {
            let definitions = definitions.into_iter().map(|definition| Def {
                body: rewritten(definition.body),
                ..definition
            });
            Term::Def(definitions.collect(), boxed(term))
        }
        Term::Call(name, arguments) => {
            Term::Call(name, arguments.into_iter().map(rewritten).collect())
        }
        Term::Path(term, path) => {
            let parts = path.0.into_iter();
            parts.fold(rewritten(*term), |term, (part, optional)| match part {
                Part::Index(index) => item(term, rewritten(index), optional),
                Part::Range(None, None) => Term::Path(Box::new(term), Path(vec![(part, optional)])),
                Part::Range(from, to) => {
                    slice(term, from.map(rewritten), to.map(rewritten), optional)
                }
            })
        }
    }
}

/// `TERM[INDEX]`
fn item<'s>(term: Code<'s>, index: Code<'s>, optional: Opt) -> Code<'s> {
    let index = match index {
        Term::Str(..) => index,
        // Rounding costs more than the rest of a typical program.
        Term::Num(text) if text.bytes().all(|byte| byte.is_ascii_digit()) => index,
        other => piped(other, "_floor"),
    };
    let (term, mut path) = match term {
        Term::Path(term, path) => (term, path),
        other => (Box::new(other), Path(Vec::new())),
    };
    path.0.push((Part::Index(index), optional));
    Term::Path(term, path)
}

/// `FROM as $__from | TO as $__to | TERM | if _is_null then _part_of_null($__from; $__to) else .[$__from:$__to] end`
fn slice<'s>(
    term: Code<'s>,
    from: Option<Code<'s>>,
    to: Option<Code<'s>>,
    optional: Opt,
) -> Code<'s> {
    let start = from.is_some().then_some(Term::Var(FROM));
    let end = to.is_some().then_some(Term::Var(TO));
    let of_null = [&start, &end].map(|bound| {
        let null = || Term::Call("null", Vec::new());
        bound.clone().unwrap_or_else(null)
    });
    let of_null = Term::Call("_part_of_null", of_null.into());
    let part = Path(vec![(Part::Range(start, end), optional)]);
    let part = Term::Path(Box::new(Term::Id), part);
    let is_null = Term::Call("_is_null", Vec::new());
    let part = Term::IfThenElse(vec![(is_null, of_null)], Some(Box::new(part)));
    let part = binary(term, BinaryOp::Pipe(None), part);
    let part = bound(to.map(|to| piped(to, "_ceil")), TO, part);
    bound(from.map(|from| piped(from, "_floor")), FROM, part)
}

// The box is the library's.
#[expect(clippy::boxed_local)]
fn boxed(term: Box<Code<'_>>) -> Box<Code<'_>> {
    Box::new(rewritten(*term))
}

fn operation<'s>(left: Code<'s>, operator: BinaryOp<&'s str>, right: Code<'s>) -> Code<'s> {
    let operand = Term::Var(OPERAND);
    match operator {
        BinaryOp::Math(Math::Div) => piped(binary(left, operator, right), "_quotient"),
        BinaryOp::Math(Math::Rem) => {
            let [left, right] = [left, right].map(|term| piped(term, "_truncate"));
            binary(left, operator, right)
        }
        BinaryOp::Assign => {
            let by_path = Term::Call("_assign", vec![left.clone(), operand.clone()]);
            let is_direct = is_field(&left);
            let tried = binary(left, operator, operand);
            let assigned = match is_direct {
                // Only null needs the retry, and a condition costs less than `try`.
                true => Term::IfThenElse(vec![(Term::Id, tried)], Some(Box::new(by_path))),
                false => or_by_path(tried, by_path),
            };
            bound(Some(right), OPERAND, assigned)
        }
        BinaryOp::Update => update(left, Term::Call("_first", vec![right])),
        BinaryOp::UpdateMath(math) => {
            let new = operation(Term::Id, BinaryOp::Math(math), operand);
            bound(Some(right), OPERAND, update(left, new))
        }
        BinaryOp::UpdateAlt => {
            let new = binary(Term::Id, BinaryOp::Alt, operand);
            bound(Some(right), OPERAND, update(left, new))
        }
        _ => binary(left, operator, right),
    }
}

/// Whether the term is `.NAME`.
fn is_field(term: &Code<'_>) -> bool {
    matches!(term, Term::Path(of, path)
        if matches!((&**of, &path.0[..]), (Term::Id, [(Part::Index(Term::Str(..)), _)])))
}

fn update<'s>(left: Code<'s>, new: Code<'s>) -> Code<'s> {
    let by_path = Term::Call("_update", vec![left.clone(), new.clone()]);
    or_by_path(binary(left, BinaryOp::Update, new), by_path)
}

/// `. as $__input | try TRIED catch ($__input | BY_PATH)`
fn or_by_path<'s>(tried: Code<'s>, by_path: Code<'s>) -> Code<'s> {
    let again = binary(Term::Var(INPUT), BinaryOp::Pipe(None), by_path);
    let tried = Term::TryCatch(Box::new(tried), Some(Box::new(again)));
    bound(Some(Term::Id), INPUT, tried)
}

/// `VALUE as NAME | TERM`
fn bound<'s>(value: Option<Code<'s>>, name: &'s str, term: Code<'s>) -> Code<'s> {
    match value {
        Some(value) => binary(value, BinaryOp::Pipe(Some(Pattern::Var(name))), term),
        None => term,
    }
}

/// `TERM | NAME`
fn piped<'s>(term: Code<'s>, name: &'s str) -> Code<'s> {
    binary(term, BinaryOp::Pipe(None), Term::Call(name, Vec::new()))
}

fn binary<'s>(left: Code<'s>, operator: BinaryOp<&'s str>, right: Code<'s>) -> Code<'s> {
    Term::BinOp(Box::new(left), operator, Box::new(right))
}

//! Rewrites the terms that the library evaluates differently from jq.
//!
//! - jq assigns path by path, and creates what is missing.
//! - It evaluates the right operand, the last interpolation and an index first. That orders the results of generators, and
//!   decides between an error and no result.
//! - `reduce` and `foreach` continue from the last result of their update, or from null.
//!
//! Rewritten terms cost more, so a term stays as it is if it has exactly one result.

use jaq_core::{
    load::{
        lex::StrPart,
        parse::{BinaryOp, Def, Pattern, Term},
    },
    ops::Math,
    path::{Opt, Part, Path},
};

use crate::syntax::{
    Code, alternatives, binary, call, constant_key, first_field, piped, regrouped,
};

/// Each is read only by the term that binds it, so a nested term can use the same name.
const OPERAND: &str = "$__operand";
const FROM: &str = "$__from";
const INPUT: &str = "$__input";

#[derive(Default)]
pub(crate) struct Rewriter<'s> {
    /// The functions that the terms so far call.
    called: Vec<&'s str>,
    /// The regular expressions that are constants, with their flags.
    pub(crate) patterns: Vec<(String, String)>,
    /// Whether a term so far [computes a payload](Self::payload).
    pub(crate) computes_payload: bool,
}

impl<'s> Rewriter<'s> {
    pub(crate) fn definition(&mut self, definition: Def<&'s str>) -> Def<&'s str> {
        let Def { name, args, body } = definition;
        let before = self.called.len();
        let body = self.term(body);
        // In jq, the parameter `$a` also defines the function `a`.
        let function = |name: &'s str| name.strip_prefix('$');
        let mut functions = args.iter().copied().filter_map(function);
        if !functions.any(|name| self.called[before..].contains(&name)) {
            return Def { name, args, body };
        }
        let body = args
            .iter()
            .rev()
            .fold(body, |body, variable| match function(variable) {
                Some(name) => bound(call(name, []), variable, body),
                None => body,
            });
        let args = args
            .iter()
            .map(|name| function(name).unwrap_or(name))
            .collect();
        Def { name, args, body }
    }

    pub(crate) fn term(&mut self, term: Code<'s>) -> Code<'s> {
        match regrouped(term) {
            term @ (Term::Id | Term::Recurse | Term::Num(_) | Term::Break(_) | Term::Var(_)) => {
                term
            }
            Term::Str(format, parts) => self.string(format, parts),
            Term::Arr(items) => Term::Arr(items.map(|items| self.boxed(*items))),
            Term::Obj(entries) => self.object(entries),
            Term::Neg(term) => Term::Neg(self.boxed(*term)),
            Term::BinOp(left, BinaryOp::Pipe(Some(pattern)), body) => {
                let (source, pattern, body) =
                    (self.term(*left), self.pattern(pattern), self.term(*body));
                destructure(source, pattern, body)
            }
            Term::BinOp(
                left,
                operator @ (BinaryOp::Assign | BinaryOp::Update | BinaryOp::UpdateMath(_)),
                right,
            ) if first_field(&left) == Some(("payload", 0)) => {
                operation(self.term(*left), operator, self.payload(*right))
            }
            Term::BinOp(left, operator, right) => {
                operation(self.term(*left), operator, self.term(*right))
            }
            Term::Label(name, term) => Term::Label(name, self.boxed(*term)),
            Term::Fold(name, source, pattern, parts) => {
                let parts = parts.into_iter().map(|part| self.term(part)).collect();
                Term::Fold(
                    name,
                    self.boxed(*source),
                    self.pattern(pattern),
                    fold(name, parts),
                )
            }
            Term::TryCatch(tried, caught) => {
                Term::TryCatch(self.boxed(*tried), caught.map(|caught| self.boxed(*caught)))
            }
            Term::IfThenElse(branches, last) => {
                let branches = branches
                    .into_iter()
                    .map(|(test, then)| (self.term(test), self.term(then)));
                Term::IfThenElse(branches.collect(), last.map(|last| self.boxed(*last)))
            }
            Term::Def(definitions, term) => {
                let definitions = definitions.into_iter().map(|one| self.definition(one));
                Term::Def(definitions.collect(), self.boxed(*term))
            }
            Term::Call(name, arguments) => {
                self.called.extend(arguments.is_empty().then_some(name));
                self.patterns.extend(constant_pattern(name, &arguments));
                Term::Call(
                    name,
                    arguments.into_iter().map(|one| self.term(one)).collect(),
                )
            }
            Term::Path(term, path) => {
                let start = self.term(*term);
                let parts = path.0.into_iter();
                parts.fold(start, |term, (part, optional)| {
                    self.step(term, part, optional)
                })
            }
        }
    }

    fn boxed(&mut self, term: Code<'s>) -> Box<Code<'s>> {
        Box::new(self.term(term))
    }

    /// The value of a field `payload`. A transform sends the original bytes for the very value that it got, so a computed one
    /// is copied: `ltrimstr` and others return their input if they change nothing, and equal results must give equal bytes.
    fn payload(&mut self, term: Code<'s>) -> Code<'s> {
        let is_passed_on = match &term {
            Term::Id | Term::Var(_) => true,
            Term::Path(_, path) => matches!(
                path.0.last(),
                Some((Part::Index(_) | Part::Range(None, None), _))
            ),
            _ => false,
        };
        self.computes_payload |= !is_passed_on;
        match is_passed_on {
            true => self.term(term),
            false => piped(self.term(term), call("_copy", [])),
        }
    }

    fn pattern(&mut self, pattern: Pattern<&'s str>) -> Pattern<&'s str> {
        match pattern {
            Pattern::Var(_) => pattern,
            Pattern::Arr(items) => {
                Pattern::Arr(items.into_iter().map(|one| self.pattern(one)).collect())
            }
            Pattern::Obj(entries) => {
                let entries = entries
                    .into_iter()
                    .map(|(key, one)| (self.term(key), self.pattern(one)));
                Pattern::Obj(entries.collect())
            }
        }
    }

    fn string(
        &mut self,
        format: Option<&'s str>,
        parts: Vec<StrPart<&'s str, Code<'s>>>,
    ) -> Code<'s> {
        let parts = parts.into_iter().map(|part| match part {
            StrPart::Term(term) => StrPart::Term(self.term(term)),
            other => other,
        });
        let parts: Vec<_> = parts.collect();
        if interpolations(&parts).rev().skip(1).all(has_one_result) {
            return Term::Str(format, parts);
        }
        let parts = parts.into_iter().map(|part| Term::Str(format, vec![part]));
        let sum = parts.reduce(|left, right| operation(left, BinaryOp::Math(Math::Add), right));
        sum.unwrap_or_default()
    }

    /// The library loses the error of a key or an entry if a later one has no result.
    fn object(&mut self, entries: Vec<(Code<'s>, Option<Code<'s>>)>) -> Code<'s> {
        let entries = entries.into_iter().map(|(key, value)| {
            let value = value.map(|value| match constant_key(&key) {
                Some("payload") => self.payload(value),
                _ => self.term(value),
            });
            (self.term(key), value)
        });
        let entries: Vec<_> = entries.collect();
        if entries.iter().all(has_one_entry) {
            return Term::Obj(entries);
        }
        let objects = entries.into_iter().map(|(key, value)| match value {
            _ if is_constant(&key) => Term::Obj(vec![(key, value)]),
            _ => bound(
                key,
                OPERAND,
                match value {
                    Some(value) => Term::Obj(vec![(Term::Var(OPERAND), Some(value))]),
                    None => Term::Obj(vec![(
                        Term::Var(OPERAND),
                        Some(index(Term::Id, Term::Var(OPERAND))),
                    )]),
                },
            ),
        });
        let sum = objects.reduce(|left, right| {
            bound(
                left,
                OPERAND,
                binary(Term::Var(OPERAND), BinaryOp::Math(Math::Add), right),
            )
        });
        sum.unwrap_or_default()
    }

    /// `TERM[INDEX]`, `TERM[FROM:TO]` or `TERM[]`
    fn step(&mut self, term: Code<'s>, part: Part<Code<'s>>, optional: Opt) -> Code<'s> {
        let mut bindings = Vec::new();
        let mut operand = |key: Code<'s>, name: &'s str| match self.term(key) {
            key if is_constant(&key) => key,
            key => {
                bindings.push((key, name));
                Term::Var(name)
            }
        };
        let part = match part {
            Part::Index(key) => Part::Index(operand(key, OPERAND)),
            Part::Range(from, to) => Part::Range(
                from.map(|from| operand(from, FROM)),
                to.map(|to| operand(to, OPERAND)),
            ),
        };
        let (term, mut path) = match term {
            Term::Path(term, path) => (term, path),
            other => (Box::new(other), Path(Vec::new())),
        };
        path.0.push((part, optional));
        let bindings = bindings.into_iter().rev();
        bindings.fold(Term::Path(term, path), |term, (key, name)| {
            bound(key, name, term)
        })
    }
}

fn operation<'s>(left: Code<'s>, operator: BinaryOp<&'s str>, right: Code<'s>) -> Code<'s> {
    let operand = Term::Var(OPERAND);
    match operator {
        BinaryOp::Pipe(None) if matches!(left, Term::Id) => right,
        BinaryOp::Math(_) | BinaryOp::Cmp(_) if !is_constant(&right) && !has_one_result(&left) => {
            bound(right, OPERAND, binary(left, operator, operand))
        }
        // The library would also follow the paths of null and false.
        BinaryOp::Alt if !has_one_result(&left) => {
            binary(piped(left, call("_if_true", [])), operator, right)
        }
        BinaryOp::Assign => call("_assign", [left, right]),
        BinaryOp::Update => call("_update", [left, right]),
        BinaryOp::UpdateMath(math) => {
            let new = binary(Term::Id, BinaryOp::Math(math), operand);
            bound(right, OPERAND, call("_update", [left, new]))
        }
        BinaryOp::UpdateAlt => {
            let new = binary(Term::Id, BinaryOp::Alt, operand);
            bound(right, OPERAND, call("_update", [left, new]))
        }
        _ => binary(left, operator, right),
    }
}

/// `parts`: the start, the update and, of `foreach`, the extraction.
fn fold<'s>(name: &str, parts: Vec<Code<'s>>) -> Vec<Code<'s>> {
    if parts.get(1).is_none_or(has_one_result) {
        return parts;
    }
    let mut parts = parts.into_iter();
    let [start, update] = [parts.next(), parts.next()].map(Option::unwrap_or_default);
    let rewritten = match name {
        "reduce" => vec![start, call("_last_or_null", [update])],
        _ => vec![
            piped(start, call("_first_step", [])),
            call("_steps", [update]),
            piped(call("_step_value", []), parts.next().unwrap_or_default()),
        ],
    };
    rewritten.into_iter().chain(parts).collect()
}

/// With `?//`, an error in a pattern or in the body starts the next pattern. The variables of the others are null.
fn destructure<'s>(source: Code<'s>, pattern: Pattern<&'s str>, body: Code<'s>) -> Code<'s> {
    fn flattened(pattern: Pattern<&str>) -> Vec<Pattern<&str>> {
        alternatives(&pattern).map_or(vec![pattern], |all| {
            all.into_iter().flat_map(flattened).collect()
        })
    }
    fn variables<'s>(pattern: &Pattern<&'s str>) -> Vec<&'s str> {
        match pattern {
            Pattern::Var(name) => vec![name],
            Pattern::Arr(items) => items.iter().flat_map(variables).collect(),
            Pattern::Obj(entries) => entries.iter().flat_map(|(_, one)| variables(one)).collect(),
        }
    }
    if alternatives(&pattern).is_none() {
        return binary(source, BinaryOp::Pipe(Some(pattern)), body);
    }
    let names = variables(&pattern);
    let attempts = flattened(pattern).into_iter().rev();
    let attempts =
        attempts.map(|one| binary(Term::Var(OPERAND), BinaryOp::Pipe(Some(one)), body.clone()));
    let attempts = attempts.reduce(|later, attempt| {
        Term::TryCatch(
            Box::new(attempt),
            Some(Box::new(piped(Term::Var(INPUT), later))),
        )
    });
    let body = names
        .into_iter()
        .fold(attempts.unwrap_or_default(), |body, name| {
            bound(call("null", []), name, body)
        });
    bound(source, OPERAND, bound(Term::Id, INPUT, body))
}

fn constant_pattern(function: &str, arguments: &[Code<'_>]) -> Option<(String, String)> {
    let text = |term: &Code<'_>| match term {
        Term::Str(None, parts) => {
            let parts = parts.iter().map(|part| match part {
                StrPart::Str(text) => Some((*text).to_owned()),
                StrPart::Char(character) => Some(character.to_string()),
                StrPart::Term(_) => None,
            });
            parts.collect::<Option<String>>()
        }
        _ => None,
    };
    match (function, arguments) {
        ("test" | "match" | "capture" | "scan" | "splits", [pattern])
        | ("sub" | "gsub", [pattern, _]) => Some((text(pattern)?, String::new())),
        ("test" | "match" | "capture" | "scan" | "splits" | "split", [pattern, flags])
        | ("sub" | "gsub", [pattern, _, flags]) => text(pattern).zip(text(flags)),
        _ => None,
    }
}

/// Whether it has one result, and never fails.
fn is_constant(term: &Code<'_>) -> bool {
    match term {
        Term::Id | Term::Num(_) | Term::Var(_) => true,
        Term::Neg(term) => matches!(**term, Term::Num(_)),
        Term::Str(_, parts) => interpolations(parts).next().is_none(),
        _ => false,
    }
}

/// Whether it certainly has exactly one result, unless it fails.
fn has_one_result(term: &Code<'_>) -> bool {
    match term {
        Term::Id
        | Term::Num(_)
        | Term::Var(_)
        | Term::Arr(_)
        | Term::Call("_update" | "_copy", _) => true,
        Term::Call("_assign", arguments) => arguments.iter().skip(1).all(has_one_result),
        Term::Neg(term) => has_one_result(term),
        Term::Str(_, parts) => interpolations(parts).all(has_one_result),
        Term::Obj(entries) => entries.iter().all(has_one_entry),
        Term::BinOp(_, BinaryOp::Comma, _) => false,
        Term::BinOp(_, BinaryOp::Pipe(Some(Pattern::Arr(_) | Pattern::Obj(_))), _) => false,
        Term::BinOp(left, _, right) => has_one_result(left) && has_one_result(right),
        Term::IfThenElse(branches, last) => {
            let mut terms = branches
                .iter()
                .flat_map(|(test, then)| [test, then])
                .chain(last.as_deref());
            terms.all(has_one_result)
        }
        // `Rewriter::step` leaves only constants in a path.
        Term::Path(term, path) => {
            let is_single = |(part, optional): &(Part<Code<'_>>, Opt)| {
                matches!(optional, Opt::Essential) && !matches!(part, Part::Range(None, None))
            };
            has_one_result(term) && path.0.iter().all(is_single)
        }
        _ => false,
    }
}

fn has_one_entry((key, value): &(Code<'_>, Option<Code<'_>>)) -> bool {
    has_one_result(key) && value.iter().all(has_one_result)
}

fn interpolations<'a, 's>(
    parts: &'a [StrPart<&'s str, Code<'s>>],
) -> impl DoubleEndedIterator<Item = &'a Code<'s>> {
    parts.iter().filter_map(|part| match part {
        StrPart::Term(term) => Some(term),
        _ => None,
    })
}

/// `VALUE as NAME | TERM`
fn bound<'s>(value: Code<'s>, name: &'s str, term: Code<'s>) -> Code<'s> {
    binary(value, BinaryOp::Pipe(Some(Pattern::Var(name))), term)
}

fn index<'s>(term: Code<'s>, key: Code<'s>) -> Code<'s> {
    Term::Path(
        Box::new(term),
        Path(vec![(Part::Index(key), Opt::Essential)]),
    )
}

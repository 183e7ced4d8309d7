//! Programs of `--jq`, as jq runs them.

use jaq_core::{
    Compiler, Ctx, ValT, Vars, data,
    load::{self, Arena, File, Loader, parse},
};
use jaq_json::{Num, Val, read};

use super::{Error, escape, jq_program};

/// What jq has beside the library's own definitions.
const DEFINITIONS: &str = include_str!("jq_defs.jq");
/// The definition that is the program.
const PROGRAM: &str = "_program";

/// Runs a program over JSON. What it yields goes to `lines`, also before an error; texts without quotes, so that scripts can
/// use them.
///
/// # Errors
/// If it is no program, or fails.
pub(super) fn run(program: &str, json: &[u8], lines: &mut Vec<String>) -> Result<(), Error> {
    let input = read::parse_single(json).map_err(|error| Error::Run {
        why: error.to_string(),
    })?;
    let defs = jaq_core::defs()
        .chain(jaq_std::defs())
        .chain(jaq_json::defs())
        .chain(parse(DEFINITIONS, |parser| parser.defs()).unwrap_or_default());
    let funs = jaq_core::funs()
        .chain(jaq_std::funs())
        .chain(jaq_json::funs());
    // What cannot be parsed is told below, as part of a file.
    let rewritten = parse(program, |parser| parser.term()).map(|term| parse::Def {
        name: PROGRAM,
        args: Vec::new(),
        body: jq_program::rewritten(term),
    });
    let code = match rewritten {
        Some(_) => PROGRAM,
        None if program.trim().is_empty() => ".",
        None => program,
    };
    if rewritten.is_none() && wants_modules(program) {
        return Err(Error::Program {
            why: "import, include and module cannot be used here".to_owned(),
        });
    }
    let arena = Arena::default();
    let defs: Vec<parse::Def<&'static str>> = defs.collect();
    let mut all: Vec<parse::Def<&str>> = defs;
    all.extend(rewritten);
    let modules = Loader::new(all)
        .load(&arena, File { code, path: () })
        .map_err(|errors| Error::Program {
            why: joined(errors.into_iter().map(|(_, error)| unreadable(error))),
        })?;
    let filter = Compiler::default()
        .with_funs(funs)
        .with_global_vars(["$ENV"])
        .compile(modules)
        .map_err(|errors| {
            let unknown = errors.iter().flat_map(|(_, errors)| errors);
            let unknown =
                unknown.map(|(name, what)| format!("{name} is not a known {}", what.as_str()));
            Error::Program {
                why: joined(unknown),
            }
        })?;
    let context = Ctx::<data::JustLut<Val>>::new(&filter.lut, Vars::new([environment()?]));
    for result in filter.id.run((context, input)) {
        let value = match result.map_err(|exception| exception.get_err()) {
            Ok(value) => value,
            Err(Ok(error)) => {
                let why = match error.into_val() {
                    Val::TStr(text) => String::from_utf8_lossy(&text).into_owned(),
                    other => other.to_string(),
                };
                return Err(Error::Run { why });
            }
            Err(Err(exception)) => match exception.get_halt() {
                Ok(0) => break,
                Ok(code) => {
                    return Err(Error::Run {
                        why: format!("the program halted with exit code {code}"),
                    });
                }
                // Nothing else leaves a program.
                Err(_) => break,
            },
        };
        lines.push(match &as_printed(value)? {
            Val::TStr(text) => String::from_utf8_lossy(text).into_owned(),
            other => escape::json(&other.to_string()),
        });
    }
    Ok(())
}

/// Whether the program begins as only files of jq do; the library panics at some of these.
fn wants_modules(program: &str) -> bool {
    let mut code = program.lines().map(str::trim_start);
    let first = code.find(|line| !line.is_empty() && !line.starts_with('#'));
    let word = first.and_then(|line| line.split(|c: char| !c.is_alphanumeric()).next());
    word.is_some_and(|word| ["import", "include", "module"].contains(&word))
}

fn joined(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join("; ")
}

/// What was expected in a program, and what stands there.
fn unreadable(error: load::Error<&str>) -> String {
    let at = |expected: &str, found: &str| match found {
        "" => format!("expected {expected} at the end"),
        found => format!("expected {expected}, found {found:?}"),
    };
    match error {
        load::Error::Io(modules) => joined(
            modules
                .iter()
                .map(|(name, why)| format!("module {name}: {why}")),
        ),
        load::Error::Lex(errors) => joined(
            errors
                .iter()
                .map(|(expected, found)| at(expected.as_str(), found)),
        ),
        load::Error::Parse(errors) => joined(
            errors
                .iter()
                .map(|(expected, found)| at(expected.as_str(), found)),
        ),
    }
}

/// What JSON has no form for, as jq prints it: a number without a fraction is whole, and keys are texts.
fn as_printed(value: Val) -> Result<Val, Error> {
    Ok(match value {
        Val::Num(Num::Float(number)) if number.is_nan() => Val::Null,
        Val::Num(Num::Float(number)) if number.is_infinite() => {
            Val::Num(Num::Float(f64::MAX.copysign(number)))
        }
        Val::Num(Num::Float(number)) if number.fract() == 0.0 && number.abs() < 1e17 => {
            Val::Num(Num::from_integral(number as i64))
        }
        Val::Arr(items) => {
            let items = items.iter().cloned().map(as_printed);
            items.collect::<Result<_, _>>()?
        }
        Val::Obj(entries) => {
            let entries = entries.iter().map(|(key, value)| match key {
                Val::TStr(_) => Ok((key.clone(), as_printed(value.clone())?)),
                other => Err(Error::Run {
                    why: format!("the key {other} of an object is not a string"),
                }),
            });
            Val::obj(entries.collect::<Result<_, _>>()?)
        }
        other => other,
    })
}

/// `$ENV`. A value that is no text is read as well as it can be.
fn environment() -> Result<Val, Error> {
    let text = |text: std::ffi::OsString| Val::from(text.to_string_lossy().into_owned());
    let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    Val::from_map(variables).map_err(|error| Error::Run {
        why: error.to_string(),
    })
}

//! Compiles and runs a program.

use std::fmt;

use jaq_core::{
    Compiler, Ctx, Filter, Vars, data,
    load::{self, Arena, File, Loader, parse},
};
use jaq_json::Val;

use crate::rewrite::rewritten;

/// What jq has beside the library's own definitions.
const DEFINITIONS: &str = include_str!("definitions.jq");
/// The definition that is the program.
const PROGRAM: &str = "_program";
const ENV: &str = "$ENV";
/// What [`Environment::Isolated`] lacks.
const IMPURE: [&str; 14] = [
    ENV,
    "env",
    "now",
    "localtime",
    "strflocaltime",
    "input",
    "inputs",
    "debug",
    "debug_empty",
    "stderr",
    "stderr_empty",
    "halt",
    "halt_error",
    "input_line_number",
];
/// Of the program, in an error.
const QUOTED_CHARS: usize = 20;

type Data = data::JustLut<Val>;

/// What a program can use beside its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Environment {
    /// The variables, clock and time zone of the process.
    Process,
    /// Nothing, so that the same input always gives the same results.
    Isolated,
}

pub struct Program {
    filter: Filter<Data>,
    variables: Option<Val>,
}

impl Program {
    /// # Errors
    /// What is wrong, with its line and column.
    pub fn compile(text: &str, environment: Environment) -> Result<Self, String> {
        let is_available =
            |name: &str| environment == Environment::Process || !IMPURE.contains(&name);
        let definitions = jaq_core::defs()
            .chain(jaq_std::defs())
            .chain(jaq_json::defs())
            .chain(parse(DEFINITIONS, |parser| parser.defs()).unwrap_or_default())
            .filter(|definition| is_available(definition.name));
        let functions = jaq_core::funs()
            .chain(jaq_std::funs())
            .chain(jaq_json::funs())
            .filter(|(name, ..)| is_available(name));
        // The loader reports what cannot be parsed.
        let program = parse(text, |parser| parser.term()).map(|term| parse::Def {
            name: PROGRAM,
            args: Vec::new(),
            body: rewritten(term),
        });
        let code = match program {
            Some(_) => PROGRAM,
            None if text.trim().is_empty() => ".",
            None => match module_keyword(text) {
                Some(word) => {
                    let problem = format_args!("import, include and module cannot be used here");
                    return Err(at(text, word, problem));
                }
                None => text,
            },
        };
        let arena = Arena::default();
        let definitions: Vec<parse::Def<&'static str>> = definitions.collect();
        let mut all: Vec<parse::Def<&str>> = definitions;
        all.extend(program);
        let modules = Loader::new(all)
            .load(&arena, File { code, path: () })
            .map_err(|errors| {
                let first = errors
                    .first()
                    .and_then(|(_, error)| syntax_error(text, error));
                first.unwrap_or_else(|| "the program cannot be parsed".to_owned())
            })?;
        let filter = Compiler::default()
            .with_funs(functions)
            .with_global_vars(is_available(ENV).then_some(ENV))
            .compile(modules)
            .map_err(|errors| {
                let unknown = errors.iter().flat_map(|(_, errors)| errors);
                let mut unknown: Vec<_> = unknown
                    .map(|(name, kind)| match is_available(name) {
                        true => at(
                            text,
                            name,
                            format_args!("{name} is not a known {}", kind.as_str()),
                        ),
                        false => at(
                            text,
                            name,
                            format_args!(
                                "{name} is not available: results may depend on the message alone"
                            ),
                        ),
                    })
                    .collect();
                // The rewriting repeats parts of the program.
                unknown.dedup();
                unknown.join("; ")
            })?;
        let variables = is_available(ENV).then(variables);
        Ok(Self { filter, variables })
    }

    /// Passes each result to `receive`, also those before an error.
    ///
    /// # Errors
    /// That of the program, or of `receive`.
    pub fn run(
        &self,
        input: Val,
        receive: &mut dyn FnMut(Val) -> Result<(), String>,
    ) -> Result<(), String> {
        let context = Ctx::<Data>::new(&self.filter.lut, Vars::new(self.variables.clone()));
        for result in self.filter.id.run((context, input)) {
            match result.map_err(|exception| exception.get_err()) {
                Ok(value) => receive(value)?,
                Err(Ok(error)) => {
                    return Err(match error.into_val() {
                        Val::TStr(text) => String::from_utf8_lossy(&text).into_owned(),
                        other => other.to_string(),
                    });
                }
                Err(Err(exception)) => match exception.get_halt() {
                    Ok(0) | Err(_) => break,
                    Ok(code) => return Err(format!("the program halted with exit code {code}")),
                },
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Program").finish_non_exhaustive()
    }
}

/// The library panics at some of these.
fn module_keyword(text: &str) -> Option<&str> {
    let mut code = text.lines().map(str::trim_start);
    let first = code.find(|line| !line.is_empty() && !line.starts_with('#'));
    let word = first.and_then(|line| line.split(|c: char| !c.is_alphanumeric()).next());
    word.filter(|word| ["import", "include", "module"].contains(word))
}

/// The first one: the others usually follow from it.
fn syntax_error(text: &str, error: &load::Error<&str>) -> Option<String> {
    let (expected, found) = match error {
        load::Error::Io(_) => return None,
        load::Error::Lex(errors) => errors.first().map(|(one, at)| (one.as_str(), *at))?,
        load::Error::Parse(errors) => errors.first().map(|(one, at)| (one.as_str(), *at))?,
    };
    let quoted: String = found.chars().take(QUOTED_CHARS).collect();
    Some(match found {
        "" => at(text, found, format_args!("expected {expected} at the end")),
        _ => at(
            text,
            found,
            format_args!("expected {expected}, found {quoted:?}"),
        ),
    })
}

/// `part` is a slice of `text`; anything else stands for its end.
fn at(text: &str, part: &str, problem: fmt::Arguments<'_>) -> String {
    let offset = part.as_ptr().addr().wrapping_sub(text.as_ptr().addr());
    let before = text.get(..offset).unwrap_or(text);
    let line = before.split('\n').count();
    let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
    format!("line {line}, column {column}: {problem}")
}

fn variables() -> Val {
    let text = |text: std::ffi::OsString| Val::from(text.to_string_lossy().into_owned());
    let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    Val::obj(variables.collect())
}

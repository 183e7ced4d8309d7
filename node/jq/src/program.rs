//! Compiles and runs a program.

use std::fmt;

use jaq_core::{
    Compiler, Ctx, Filter, Vars,
    load::{
        self, Arena, File, Loader,
        parse::{self, BinaryOp, Term},
    },
};
use jaq_json::Val;

use crate::{
    field_use::{Use, use_of},
    functions::{self, Data},
    json, missing_fields, regex,
    rewrite::Rewriter,
    syntax,
    value::Value,
};

/// What jq has beside the library's own definitions.
const DEFINITIONS: &str = include_str!("definitions.jq");
/// The definition that is the program.
const PROGRAM: &str = "_program";
const STRICT: &str = "strict";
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
const UNPARSABLE: &str = "the program cannot be parsed";
const PAYLOAD_FIELDS: [&str; 2] = ["payload", "payload_base64"];

/// What a program can use beside its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Environment {
    /// The variables, clock and time zone of the process.
    Process,
    /// Nothing, so that the same input always gives the same results. The input is the message of a transform.
    Isolated,
}

pub struct Program {
    filter: Filter<Data>,
    variables: Option<Value>,
    reads_payload: bool,
    reads_received_at: bool,
    examines_payload: bool,
    computes_payload: bool,
    is_strict: bool,
    /// The regular expressions that are constants, with their flags.
    patterns: Vec<(String, String)>,
}

impl Program {
    /// # Errors
    /// What is wrong, with its line and column.
    pub fn compile(text: &str, environment: Environment) -> Result<Self, String> {
        let is_available =
            |name: &str| environment == Environment::Process || !IMPURE.contains(&name);
        let program = syntax::parse(text).map_err(|error| match module_keyword(text) {
            Some(word) => at(
                text,
                word,
                format_args!("import, include and module cannot be used here"),
            ),
            None => syntax_error(text, &error).unwrap_or_else(|| UNPARSABLE.to_owned()),
        })?;
        let (is_strict, mut program) = match program {
            Term::BinOp(first, BinaryOp::Pipe(None), rest) if matches!(&*first, Term::Call(STRICT, arguments) if arguments.is_empty()) => {
                (true, *rest)
            }
            other => (false, other),
        };
        let payload_use = use_of(&program, &PAYLOAD_FIELDS);
        let examines_payload =
            payload_use == Use::Reads && use_of(&program, &["payload"]) != Use::None;
        let reads_received_at = use_of(&program, &["received_at"]) > Use::Passes;
        if environment == Environment::Isolated {
            missing_fields::add_checks(&mut program);
        }
        let own: Vec<_> = functions::all().collect();
        let is_replaced = |definition: &parse::Def| {
            own.iter().any(|(name, arguments, _)| {
                (*name, arguments.len()) == (definition.name, definition.args.len())
            })
        };
        let mut rewriter = Rewriter::default();
        let library = jaq_core::defs()
            .chain(jaq_std::defs())
            .chain(jaq_json::defs());
        let mut definitions: Vec<parse::Def<&str>> =
            library.filter(|one| !is_replaced(one)).collect();
        let replacements = load::parse(DEFINITIONS, |parser| parser.defs()).unwrap_or_default();
        definitions.extend(replacements.into_iter().map(|one| rewriter.definition(one)));
        definitions.retain(|definition| is_available(definition.name));
        rewriter.patterns.clear();
        definitions.push(parse::Def {
            name: PROGRAM,
            args: Vec::new(),
            body: rewriter.term(program),
        });
        // The first function of a name counts.
        let functions = own
            .into_iter()
            .chain(jaq_core::funs())
            .chain(jaq_std::funs());
        let functions = functions.filter(|(name, ..)| is_available(name));
        let arena = Arena::default();
        let modules = Loader::new(definitions)
            .load(
                &arena,
                File {
                    code: PROGRAM,
                    path: (),
                },
            )
            .map_err(|_| UNPARSABLE)?;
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
        Ok(Self {
            filter,
            variables,
            reads_payload: payload_use > Use::Passes,
            reads_received_at,
            examines_payload,
            computes_payload: rewriter.computes_payload,
            is_strict,
            patterns: rewriter.patterns,
        })
    }

    /// Whether it begins with `strict |`.
    pub fn is_strict(&self) -> bool {
        self.is_strict
    }

    /// Describes its constant regular expressions that do not compile. Each call compiles them.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.patterns.iter().filter_map(|(pattern, flags)| {
            let [pattern, flags] = [pattern, flags].map(|text| Val::from(text.clone()));
            let error = regex::test(&Val::utf8_str(""), &pattern, &flags).err()?;
            let pattern = json::excerpt(&pattern);
            Some(format!(
                "every message that reaches {pattern} fails: {error}"
            ))
        })
    }

    /// `false` only if no result depends on `.payload` or `.payload_base64`, and one that is the input has both unchanged.
    pub fn reads_payload(&self) -> bool {
        self.reads_payload
    }

    /// `false` only if no result depends on `.received_at`.
    pub fn reads_received_at(&self) -> bool {
        self.reads_received_at
    }

    /// `false` only if it at most passes `.payload` on, or builds its results without that field.
    pub fn examines_payload(&self) -> bool {
        self.examines_payload
    }

    /// Whether it has a term such as `.payload |= round` or `{payload: 0}`.
    pub fn computes_payload(&self) -> bool {
        self.computes_payload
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
        for result in self.filter.id.run((context, Value(input))) {
            match result.map_err(|exception| exception.get_err()) {
                Ok(Value(value)) => receive(value)?,
                Err(Ok(error)) => {
                    return Err(match error.into_val().0 {
                        Val::TStr(text) => String::from_utf8_lossy(&text).into_owned(),
                        other => json::text(&other),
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

fn variables() -> Value {
    let text = |text: std::ffi::OsString| Val::from(text.to_string_lossy().into_owned());
    let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    Value(Val::obj(variables.collect()))
}

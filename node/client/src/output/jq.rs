//! Programs of `--jq`.

use mainstay_jq::{Environment, Program, Val, parse_json, to_json};

use super::{Error, escape};

/// Runs a program over JSON. Its results go to `lines`, also before an error; strings without quotes, so that scripts can
/// use them.
///
/// # Errors
/// The program does not compile, or fails.
pub(super) fn run(program: &str, json: &[u8], lines: &mut Vec<String>) -> Result<(), Error> {
    let program =
        Program::compile(program, Environment::Process).map_err(|why| Error::Program { why })?;
    let input = std::str::from_utf8(json).ok().and_then(parse_json);
    let input = input.ok_or_else(|| Error::Run {
        why: "the input is not JSON".to_owned(),
    })?;
    let mut print = |value: Val| {
        lines.push(match &value {
            Val::TStr(text) => String::from_utf8_lossy(text).into_owned(),
            _ => escape::json(&to_json(value)?),
        });
        Ok(())
    };
    program
        .run(input, &mut print)
        .map_err(|why| Error::Run { why })
}

//! Where a password comes from: a flag, a file, the terminal without echo, a line of standard input, or chance.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, IsTerminal, Read, Write},
    os::fd::AsFd,
    path::Path,
};

use http::HeaderName;
use mainstay_files::text;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use super::{Error, args::PasswordFrom};
use crate::{api::Secret, random};

/// Of a password that is made here: 24 of 64 characters are 144 bits.
const MADE: usize = 24;
/// The longest line that is read as a password; the API's own bound on a request is higher.
const LONGEST: usize = 4_096;

/// A password, and whether it was made here and must be told.
#[derive(Debug)]
pub(crate) struct ChosenPassword {
    pub(crate) secret: Secret,
    pub(crate) made: bool,
}

/// The password that the flags name; `None` if they name none. To be called before anything else can fail: in a list on
/// standard input each command then takes its own line.
pub(crate) fn choose(from: &PasswordFrom) -> Result<Option<ChosenPassword>, Error> {
    if from.generate_password {
        let secret = make().map_err(Error::Secret)?.into();
        return Ok(Some(ChosenPassword { secret, made: true }));
    }
    if from.read_password {
        return read().map(Some);
    }
    let given = from.password.clone();
    Ok(given.map(|secret| ChosenPassword {
        secret,
        made: false,
    }))
}

/// As [`choose`]; a person who has given no flag is asked.
pub(super) fn choose_or_ask(from: &PasswordFrom) -> Result<ChosenPassword, Error> {
    match choose(from)? {
        Some(chosen) => Ok(chosen),
        None if io::stdin().is_terminal() => read(),
        None => Err(Error::Usage(
            "standard input is not a terminal, so there is no password prompt: use --read-password to read one line of standard input, or --generate-password"
                .into(),
        )),
    }
}

/// Asks at the terminal, or reads a line of standard input.
pub(crate) fn read() -> Result<ChosenPassword, Error> {
    let stdin = io::stdin();
    // Not through the buffer of the standard library: what follows the line belongs to others.
    let mut input = File::from(stdin.as_fd().try_clone_to_owned().map_err(Error::Secret)?);
    let line = if stdin.is_terminal() {
        let _ = write!(io::stderr(), "Password: ");
        let quiet = HiddenInput::begin().map_err(Error::Secret)?;
        let line = read_line(&mut input);
        drop(quiet);
        let _ = writeln!(io::stderr());
        line
    } else {
        read_line(&mut input)
    };
    Ok(ChosenPassword {
        secret: line?.into(),
        made: false,
    })
}

/// The one line of the file that `flag` names, without the white space around it.
pub(crate) fn of_file(flag: &'static str, path: &Path) -> Result<Secret, Error> {
    let unusable = |why: String| Error::FlagFile { flag, why };
    let text = text::read(path).map_err(|error| unusable(error.to_string()))?;
    let why = match text.trim() {
        "" => "it is empty; expected the secret",
        line if line.contains(['\n', '\r']) => "it has several lines; expected the secret alone",
        line if line.contains(char::is_control) => {
            "it has a control character; expected the secret alone"
        }
        line => return Ok(line.to_owned().into()),
    };
    Err(unusable(why.to_owned()))
}

/// The values of `--header`, also as curl takes them: `NAME: VALUE`. Of two with the same name the last counts.
pub(crate) fn headers(given: &[Secret]) -> Result<BTreeMap<String, String>, Error> {
    let mut headers = BTreeMap::<String, String>::new();
    for (header, number) in given.iter().zip(1..) {
        let parts = header.reveal().split_once(['=', ':']);
        let parts = parts.map(|(name, value)| (name.trim(), value.trim()));
        let (name, value) = parts
            .filter(|(name, value)| name.parse::<HeaderName>().is_ok() && !value.is_empty())
            .ok_or_else(|| {
                Error::Usage(format!(
                    "--header number {number}: expected NAME=VALUE, with the name of an HTTP header and a value"
                ))
            })?;
        headers.retain(|other, _| !other.eq_ignore_ascii_case(name));
        headers.insert(name.to_owned(), value.to_owned());
    }
    Ok(headers)
}

/// Takes one line and not a byte more.
fn read_line(from: &mut impl Read) -> Result<String, Error> {
    let mut line = Vec::new();
    let mut byte = [0];
    loop {
        match from.read(&mut byte) {
            Ok(0) => break,
            Ok(_) if byte == *b"\n" => break,
            // The rest of a longer line is taken too, and thrown away.
            Ok(_) if line.len() <= LONGEST => line.extend(byte),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(Error::Secret(error)),
        }
    }
    let usage = |why: &str| Err(Error::Usage(why.into()));
    if line.len() > LONGEST {
        return usage("the line of the password is too long");
    }
    let line = String::from_utf8(line).ok();
    let Some(line) = line.filter(|line| !line.contains('\0')) else {
        return usage("the line of the password is not UTF-8");
    };
    // A file that a program of Windows has saved may begin with a mark that nobody sees.
    let password = line.trim_start_matches('\u{feff}').trim_end_matches('\r');
    if password.is_empty() {
        return usage("no password was given: the line is empty, or standard input has ended");
    }
    Ok(password.to_owned())
}

/// A password that the service's rule takes: three of four kinds of characters, at least 14.
pub(crate) fn make() -> io::Result<String> {
    loop {
        let text = random::text::<MADE>()?;
        let has = |kind: fn(&char) -> bool| text.chars().any(|c| kind(&c));
        if has(char::is_ascii_lowercase)
            && has(char::is_ascii_uppercase)
            && has(char::is_ascii_digit)
        {
            return Ok(text);
        }
    }
}

/// The terminal shows nothing while this lives.
struct HiddenInput(Termios);

impl HiddenInput {
    fn begin() -> io::Result<Self> {
        let stdin = io::stdin();
        let before = tcgetattr(&stdin)?;
        let mut quiet = before.clone();
        quiet.local_modes.remove(LocalModes::ECHO);
        quiet
            .local_modes
            .insert(LocalModes::ECHONL & before.local_modes);
        tcsetattr(&stdin, OptionalActions::Flush, &quiet)?;
        Ok(Self(before))
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), OptionalActions::Flush, &self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_made_password_fits_the_rule() {
        for _ in 0..100 {
            let made = make().unwrap();
            assert_eq!(made.len(), MADE);
            assert!(made.chars().any(|c| c.is_ascii_digit()));
        }
    }

    #[test]
    fn a_line_is_read_without_its_end_and_the_next_one_stays() {
        let long = "x".repeat(LONGEST + 1);
        let text = format!("secret word\r\n\u{feff}second\n\n{long}\nA\0\0\n\u{e9}last");
        let mut input = text.as_bytes();
        assert_eq!(read_line(&mut input).unwrap(), "secret word");
        assert_eq!(read_line(&mut input).unwrap(), "second");
        for part in ["empty", "too long", "UTF-8"] {
            let error = read_line(&mut input).unwrap_err();
            assert!(
                error.is_usage() && error.to_string().contains(part),
                "{error}"
            );
        }
        assert_eq!(input, "\u{e9}last".as_bytes());
        assert_eq!(read_line(&mut input).unwrap(), "\u{e9}last");
        assert!(read_line(&mut input).is_err());
    }
}

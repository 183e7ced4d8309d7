//! The syntax of password hashes: Mainstay's own, and those that `mosquitto_passwd` writes.
//!
//! The API and the import validate a hash here, and a login reads its parameters. Nothing here hashes, and no error
//! repeats the text.

use std::{fmt, num::NonZeroU32, ops::RangeInclusive};

use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};

/// All tenants share the hashing threads, so one hash may not cost more than the usual recommendations: OWASP's 210,000
/// rounds, and the 64 MiB in three passes of RFC 9106.
const MAX_ROUNDS: u32 = 250_000;
const MAX_MEMORY_KIB: u32 = 64 * 1024;
const MAX_TOTAL_KIB: u32 = 4 * MAX_MEMORY_KIB;
const MAX_LANES: u32 = 16;
/// Mosquitto's salts have 12 or 64 bytes. Argon2 needs 8.
const SALT_BYTES: RangeInclusive<usize> = 8..=64;
const SHA512_BYTES: usize = 64;

/// Mosquitto pads its base64, and PHC strings do not.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// A hash whose cost is within the limits.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash {
    pub scheme: Scheme,
    pub salt: Vec<u8>,
    pub output: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// `$6$SALT$HASH`: one SHA-512 of the password followed by the salt. It is not the `$6$` of crypt(3).
    Sha512,
    /// `$7$ROUNDS$SALT$HASH`: PBKDF2-HMAC-SHA512.
    Pbkdf2 { rounds: NonZeroU32 },
    /// `$argon2id$v=19$m=KIB,t=PASSES,p=LANES$SALT$HASH`.
    Argon2id {
        memory_kib: u32,
        passes: u32,
        lanes: u32,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("not a supported password hash: expected one that begins with $6$, $7$ or $argon2id$")]
    Unsupported,
    #[error("malformed password hash: expected {0}")]
    Malformed(&'static str),
    #[error(
        "the {part} of the password hash is not base64 of {} bytes, as mosquitto_passwd writes it",
        describe(.bytes)
    )]
    Part {
        part: &'static str,
        bytes: RangeInclusive<usize>,
    },
    #[error("the password hash has {found} {unit}; expected {}", describe(.allowed))]
    Cost {
        unit: &'static str,
        found: u32,
        allowed: RangeInclusive<u32>,
    },
}

impl PasswordHash {
    /// # Errors
    ///
    /// The text is not one of the forms of [`Scheme`], or verifying it would cost too much.
    pub fn parse(text: &str) -> Result<Self, Error> {
        const SHA512: &str = "$6$SALT$HASH";
        const PBKDF2: &str = "$7$ROUNDS$SALT$HASH";
        let parts: Vec<&str> = text.splitn(7, '$').collect();
        let (scheme, salt, output) = match parts[..] {
            ["", "6", salt, output] => (Scheme::Sha512, salt, output),
            ["", "6", ..] => return Err(Error::Malformed(SHA512)),
            ["", "7", rounds, salt, output] => {
                let rounds: NonZeroU32 = rounds.parse().map_err(|_| Error::Malformed(PBKDF2))?;
                check_cost("rounds", rounds.get(), 1..=MAX_ROUNDS)?;
                (Scheme::Pbkdf2 { rounds }, salt, output)
            }
            ["", "7", ..] => return Err(Error::Malformed(PBKDF2)),
            ["", "argon2id", "v=19", costs, salt, output] => (argon2id(costs)?, salt, output),
            ["", "argon2id", ..] => return Err(Error::Malformed(ARGON2ID)),
            _ => return Err(Error::Unsupported),
        };
        let output_bytes = match scheme {
            Scheme::Sha512 | Scheme::Pbkdf2 { .. } => SHA512_BYTES..=SHA512_BYTES,
            Scheme::Argon2id { .. } => 16..=64,
        };
        Ok(Self {
            scheme,
            salt: decode("salt", salt, SALT_BYTES)?,
            output: decode("last part", output, output_bytes)?,
        })
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PasswordHash({:?})", self.scheme)
    }
}

const ARGON2ID: &str = "$argon2id$v=19$m=KIB,t=PASSES,p=LANES$SALT$HASH";

fn argon2id(costs: &str) -> Result<Scheme, Error> {
    let mut costs = costs.splitn(3, ',');
    let mut next = |name| costs.next()?.strip_prefix(name)?.parse::<u32>().ok();
    let (Some(memory_kib), Some(passes), Some(lanes)) = (next("m="), next("t="), next("p=")) else {
        return Err(Error::Malformed(ARGON2ID));
    };
    check_cost("lanes", lanes, 1..=MAX_LANES)?;
    check_cost("KiB of memory", memory_kib, 8 * lanes..=MAX_MEMORY_KIB)?;
    check_cost("passes", passes, 1..=MAX_TOTAL_KIB / memory_kib)?;
    Ok(Scheme::Argon2id {
        memory_kib,
        passes,
        lanes,
    })
}

fn check_cost(unit: &'static str, found: u32, allowed: RangeInclusive<u32>) -> Result<(), Error> {
    if allowed.contains(&found) {
        return Ok(());
    }
    Err(Error::Cost {
        unit,
        found,
        allowed,
    })
}

fn decode(part: &'static str, text: &str, bytes: RangeInclusive<usize>) -> Result<Vec<u8>, Error> {
    match BASE64.decode(text) {
        Ok(decoded) if bytes.contains(&decoded.len()) => Ok(decoded),
        _ => Err(Error::Part { part, bytes }),
    }
}

fn describe<T: fmt::Display + PartialEq>(range: &RangeInclusive<T>) -> String {
    match (range.start(), range.end()) {
        (start, end) if start == end => start.to_string(),
        (start, end) => format!("{start} to {end}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Scheme, String> {
        let text = text.replace("SALT", &BASE64.encode([1; 12]));
        let parsed = PasswordHash::parse(&text.replace("HASH", &BASE64.encode([2; 64])));
        parsed.map(|hash| hash.scheme).map_err(|e| e.to_string())
    }

    #[test]
    fn each_scheme_is_recognized() {
        assert_eq!(parse("$6$SALT$HASH"), Ok(Scheme::Sha512));
        let rounds = NonZeroU32::new(101).unwrap();
        assert_eq!(parse("$7$101$SALT$HASH"), Ok(Scheme::Pbkdf2 { rounds }));
        let argon2id = Scheme::Argon2id {
            memory_kib: 47_104,
            passes: 1,
            lanes: 1,
        };
        let long_salt = "$argon2id$v=19$m=47104,t=1,p=1$HASH$HASH";
        assert_eq!(parse(long_salt), Ok(argon2id));
    }

    #[test]
    fn an_error_says_what_was_expected() {
        for (text, expected) in [
            ("", "begins with $6$, $7$ or $argon2id$"),
            ("secret", "begins with"),
            ("$2b$10$SALT", "begins with"),
            ("$6$SALT", "expected $6$SALT$HASH"),
            ("$6$rounds=5000$SALT$HASH", "expected $6$SALT$HASH"),
            ("$6$SALT$a.b/c", "last part of the password hash is not"),
            ("$6$SALT$SALT", "base64 of 64 bytes"),
            ("$6$$HASH", "base64 of 8 to 64 bytes"),
            ("$7$0$SALT$HASH", "expected $7$ROUNDS$SALT$HASH"),
            ("$7$101$SALT$HASH$", "expected $7$ROUNDS$SALT$HASH"),
            ("$7$250001$SALT$HASH", "250001 rounds; expected 1 to 250000"),
            ("$argon2id$v=16$m=8,t=1,p=1$SALT$HASH", "$argon2id$v=19$"),
            ("$argon2id$v=19$m=8,t=1$SALT$HASH", "p=LANES"),
            ("$argon2id$v=19$m=0,t=1,p=0$SALT$HASH", "0 lanes"),
            ("$argon2id$v=19$m=65537,t=1,p=1$SALT$HASH", "8 to 65536"),
            ("$argon2id$v=19$m=65536,t=5,p=1$SALT$HASH", "1 to 4"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}

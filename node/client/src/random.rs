//! Randomness of the operating system, for client IDs, passwords and idempotency keys.

use std::io;

use ring::rand::{SecureRandom, SystemRandom};

/// Letters and digits; two come twice, so that each byte chooses one of 64.
const ALPHABET: &[u8; 64] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789xX";

/// Random letters and digits.
pub(crate) fn text<const LENGTH: usize>() -> io::Result<String> {
    let bytes = bytes::<LENGTH>()?;
    let letters = bytes
        .iter()
        .map(|byte| char::from(ALPHABET[usize::from(byte % 64)]));
    Ok(letters.collect())
}

/// Random bytes.
pub(crate) fn bytes<const LENGTH: usize>() -> io::Result<[u8; LENGTH]> {
    let mut bytes = [0; LENGTH];
    let system = SystemRandom::new();
    system
        .fill(&mut bytes)
        .map_err(|_| io::Error::other("the system's random number generator failed"))?;
    Ok(bytes)
}

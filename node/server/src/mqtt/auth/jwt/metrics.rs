//! The metrics of JWKS fetches.

use metrics::{Unit, counter, describe_counter};

const FETCHES: &str = "mainstay_jwks_fetches_total";

pub fn describe() {
    describe_counter!(
        FETCHES,
        Unit::Count,
        "Fetches of the JWKS URLs of issuers by this node, by result"
    );
    for result in ["ok", "error"] {
        counter!(FETCHES, "result" => result).absolute(0);
    }
}

pub(super) fn fetched<T, E>(result: &Result<T, E>) {
    let result = if result.is_ok() { "ok" } else { "error" };
    counter!(FETCHES, "result" => result).increment(1);
}

//! Finds what in trusted CA certificates makes a node refuse chains that OpenSSL accepts.
//!
//! These are the limits of rustls-webpki, which validates the chains. The API, the imports and the seed command warn of them.

use std::collections::BTreeSet;

use crate::{
    pem,
    x509::{DNS_NAME, Fields},
};

/// Tags of GeneralName (RFC 5280, section 4.2.1.6).
const EMAIL: u8 = 0x81;
const DIRECTORY_NAME: u8 = 0xa4;
const URI: u8 = 0x86;
const IP_ADDRESS: u8 = 0x87;

/// One warning per problem; it names the certificate by its position, from 1.
pub fn warnings(certificates: &[impl AsRef<[u8]>]) -> Vec<String> {
    let all: Vec<_> = certificates
        .iter()
        .map(|der| Fields::of(der.as_ref()))
        .collect();
    let mut warnings = Vec::new();
    for (number, ca) in (1..).zip(&all) {
        let Some(ca) = ca else { continue };
        let mut problems: BTreeSet<_> = ca
            .constrained_name_tags()
            .filter_map(constraint_problem)
            .collect();
        // The critical extensions of a trust anchor are ignored.
        if ca.issuer != ca.subject && all.iter().flatten().any(|other| other.subject == ca.issuer) {
            problems.extend(ca.critical_extensions().filter_map(extension_problem));
        }
        warnings.extend(
            problems
                .iter()
                .map(|problem| format!("CA certificate {number} {problem}")),
        );
    }
    warnings
}

/// As [`warnings`]; none for a text that is not PEM, which the API refuses.
pub fn warnings_of_pem(text: &str) -> Vec<String> {
    warnings(&pem::certificates(text.as_bytes()).unwrap_or_default())
}

fn constraint_problem(tag: u8) -> Option<&'static str> {
    Some(match tag {
        DNS_NAME | IP_ADDRESS => return None,
        DIRECTORY_NAME => {
            "has a directory name constraint, which is not supported: every certificate below it is refused"
        }
        URI => {
            "has a URI name constraint, which is not supported: a certificate below it that has a URI name is refused"
        }
        EMAIL => {
            "has an email name constraint, which is not supported: a certificate below it that has an email name is refused"
        }
        _ => {
            "has a name constraint of an unsupported type: a certificate below it that has a name of that type is refused"
        }
    })
}

fn extension_problem(id: &[u8]) -> Option<&'static str> {
    Some(match id {
        // Key usage, alternative names, basic and name constraints, CRL distribution points and extended key usage.
        [0x55, 0x1d, 15 | 17 | 19 | 30 | 31 | 37] => return None,
        // Certificate policies, policy mappings, policy constraints and inhibitAnyPolicy.
        [0x55, 0x1d, 32 | 33 | 36 | 54] => {
            "has a critical policy extension, which is not supported: every certificate below it is refused, unless \
             this CA is trusted without its signer"
        }
        _ => {
            "has an unsupported critical extension: every certificate below it is refused, unless this CA is trusted \
             without its signer"
        }
    })
}

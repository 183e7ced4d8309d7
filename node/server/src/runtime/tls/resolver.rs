//! Which server certificate a client is shown: by the name that it asks for, and what it can verify.

use std::{
    cell::Cell,
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use arc_swap::ArcSwap;
use rustls::{
    NamedGroup, SignatureAlgorithm, SignatureScheme,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use super::key_pair::KeyPair;
use crate::runtime::logging;

thread_local! {
    /// rustls shows the server name only to the resolver: its unbuffered connection has no accessor.
    static SERVER_NAME: Cell<Option<Box<str>>> = const { Cell::new(None) };
}

/// Runs a step of a handshake, and returns the server name if that step read a ClientHello with one.
pub(super) fn with_server_name<T>(step: impl FnOnce() -> T) -> (T, Option<Box<str>>) {
    // The API's handshakes on this thread leave theirs.
    SERVER_NAME.set(None);
    (step(), SERVER_NAME.take())
}

/// A server name as routes store it.
pub fn canonical_server_name(name: &str) -> Box<str> {
    name.trim_end_matches('.').to_ascii_lowercase().into()
}

/// Certificates by name. Whole tables are swapped; a handshake sees one.
#[derive(Debug)]
pub(super) struct Resolver(pub(super) ArcSwap<Table>);

/// The certificates of one point in time.
#[derive(Debug, Default)]
pub(super) struct Table {
    by_name: HashMap<String, Vec<Arc<CertifiedKey>>>,
    /// For clients that name no server (old ones do not), or one that is not known.
    fallback: Vec<Arc<CertifiedKey>>,
    /// The earliest end of all, in seconds since 1970.
    pub(super) not_after: Option<i64>,
}

impl Table {
    /// Of the pairs in the order of the configuration. The fallback is the first, and with it whatever shares a
    /// name with it (its twin of another kind of key) or has no name by which it could be asked for.
    pub(super) fn new(mut pairs: Vec<KeyPair>) -> Self {
        let first = pairs.first().map_or(Vec::new(), |pair| pair.names.clone());
        let not_after = pairs.iter().filter_map(|pair| pair.not_after).min();
        // The cheapest signature first: an ECDSA one costs a tenth of RSA's.
        pairs.sort_by_key(|pair| pair.certified.key.algorithm() == SignatureAlgorithm::RSA);
        let mut table = Self {
            not_after,
            ..Self::default()
        };
        for pair in &pairs {
            for name in &pair.names {
                let same = table.by_name.entry(name.clone()).or_default();
                same.push(pair.certified.clone());
            }
        }
        let twins = pairs.into_iter().filter(|pair| {
            first.is_empty()
                || pair.names.is_empty()
                || pair.names.iter().any(|name| first.contains(name))
        });
        table.fallback = twins.map(|pair| pair.certified).collect();
        table
    }

    /// The certificate for a server name, if there is one, that one of the schemes can verify.
    pub(super) fn choose(
        &self,
        name: Option<&str>,
        schemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        self.candidates(name)
            .find(|pair| pair.key.choose_scheme(schemes).is_some())
            .cloned()
    }

    pub(super) fn key_types(&self) -> String {
        let all = self.by_name.values().flatten().chain(&self.fallback);
        key_types(all.map(|pair| pair.key.algorithm()))
    }

    fn candidates(&self, name: Option<&str>) -> impl Iterator<Item = &Arc<CertifiedKey>> {
        let named = name.and_then(|name| self.named(&name.to_ascii_lowercase()));
        named.into_iter().flatten().chain(&self.fallback)
    }

    /// Explains a failed [`Self::choose`]; rustls reports only that no certificate was resolved.
    fn log_mismatch(&self, name: Option<&str>, schemes: &[SignatureScheme]) {
        // rustls has removed the schemes that no shared cipher suite can use. If none is left, no key would help.
        let client_key_types = key_types(schemes.iter().filter_map(|one| algorithm(*one)));
        if client_key_types.is_empty() {
            return;
        }
        if let Some(left_out) = logging::client_line() {
            tracing::info!(
                server_name = name,
                client_key_types,
                server_key_types =
                    key_types(self.candidates(name).map(|pair| pair.key.algorithm())),
                left_out,
                "no server certificate has a key type that the client supports; see --key-type of `mainstay config certs`"
            );
        }
    }

    fn named(&self, name: &str) -> Option<&Vec<Arc<CertifiedKey>>> {
        self.by_name.get(name).or_else(|| {
            let (_, parent) = name.split_once('.')?;
            self.by_name.get(&format!("*.{parent}"))
        })
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let (name, schemes) = (hello.server_name(), hello.signature_schemes());
        SERVER_NAME.set(name.map(canonical_server_name));
        let table = self.0.load();
        // In TLS 1.2, the curves also limit the certificate's key (RFC 8422, 5.3).
        let lacks_p256 =
            tls12_curves(&hello).is_some_and(|all| !all.contains(&NamedGroup::secp256r1));
        let other = lacks_p256.then(|| {
            let others = schemes
                .iter()
                .filter(|one| **one != SignatureScheme::ECDSA_NISTP256_SHA256);
            table.choose(name, &Vec::from_iter(others.copied()))
        });
        let chosen = other.flatten().or_else(|| table.choose(name, schemes));
        if chosen.is_none() {
            table.log_mismatch(name, schemes);
        }
        chosen
    }
}

/// The curves that a client lists, unless it offers TLS 1.3.
fn tls12_curves<'a>(hello: &ClientHello<'a>) -> Option<&'a [NamedGroup]> {
    let is_tls13 = mainstay_files::crypto::offers_tls13(hello);
    hello.named_groups().filter(|_| !is_tls13)
}

/// The type of key that signs with a scheme, for the schemes that a node supports.
fn algorithm(scheme: SignatureScheme) -> Option<SignatureAlgorithm> {
    use SignatureScheme as S;
    match scheme {
        S::RSA_PKCS1_SHA256
        | S::RSA_PKCS1_SHA384
        | S::RSA_PKCS1_SHA512
        | S::RSA_PSS_SHA256
        | S::RSA_PSS_SHA384
        | S::RSA_PSS_SHA512 => Some(SignatureAlgorithm::RSA),
        S::ECDSA_NISTP256_SHA256 | S::ECDSA_NISTP384_SHA384 => Some(SignatureAlgorithm::ECDSA),
        S::ED25519 => Some(SignatureAlgorithm::ED25519),
        _ => None,
    }
}

/// Such as `ECDSA, RSA`.
fn key_types(algorithms: impl Iterator<Item = SignatureAlgorithm>) -> String {
    let names: BTreeSet<_> = algorithms.filter_map(|one| one.as_str()).collect();
    Vec::from_iter(names).join(", ")
}

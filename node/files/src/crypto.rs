//! The cryptography that all crates share.

use rustls::{
    NamedGroup,
    crypto::{CryptoProvider, ring::kx_group},
    server::ClientHello,
};

/// The algorithms of all TLS connections. A client proposes the cheapest key exchange.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but the alternative, AWS-LC, is a large C library"
)]
pub fn provider() -> CryptoProvider {
    CryptoProvider {
        kx_groups: vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1],
        ..rustls::crypto::ring::default_provider()
    }
}

/// For servers, unless the client [needs P-384](needs_p384). A rustls server chooses that curve whenever both sides
/// support it. It costs several times the CPU, and most clients of TLS 1.3 another round trip.
pub fn provider_without_p384() -> CryptoProvider {
    let mut provider = provider();
    provider
        .kx_groups
        .retain(|group| group.name() != NamedGroup::secp384r1);
    provider
}

/// Whether a client offers no cheaper curve, or lists P-384 before them in TLS 1.3, usually with a key share for it.
pub fn needs_p384(hello: &ClientHello<'_>) -> bool {
    let is_cheap = |group: &NamedGroup| matches!(group, NamedGroup::X25519 | NamedGroup::secp256r1);
    let has_share = |group: &NamedGroup| *group == NamedGroup::secp384r1 && offers_tls13(hello);
    let mut groups = hello.named_groups().unwrap_or_default().iter();
    let first = groups.find(|group| is_cheap(group) || has_share(group));
    !first.is_some_and(is_cheap)
}

/// Whether a client lists a cipher suite of TLS 1.3.
pub fn offers_tls13(hello: &ClientHello<'_>) -> bool {
    let mut suites = hello.cipher_suites().iter();
    suites.any(|suite| u16::from(*suite) >> 8 == 0x13)
}

/// Generates an RSA key, which ring cannot. It is not generic, so that callers without optimization get optimized code.
///
/// # Errors
/// If the system has no randomness.
pub fn generate_rsa_key(bits: usize) -> rsa::Result<rsa::PrivateKey> {
    rsa::PrivateKey::new(&mut getrandom::SysRng, bits)
}

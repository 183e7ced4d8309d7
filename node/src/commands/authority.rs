//! A CA and the certificates that it issues, for `dev`, `config certs` and nodes without peers. Which names a folder's
//! certificate needs is in `certify`.

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use rsa::pkcs8::EncodePrivateKey;
use rustls::{
    SignatureAlgorithm,
    crypto::ring::sign::any_supported_type,
    pki_types::{CertificateDer, UnixTime, pem::PemObject},
};
use webpki::{EndEntityCert, KeyUsage};

use mainstay_files::{
    atomic::{self, Durability, PRIVATE, PUBLIC},
    pem,
};

/// The smallest size that current clients accept, and the largest that small TLS libraries support by default.
const RSA_BITS: usize = 2048;
/// A device without a real-time clock starts in 1970, and would reject a certificate that is valid only later.
const FIRST_YEAR: i32 = 1970;

/// The algorithm of a new key: ECDSA on P-256, or RSA for clients that support nothing else.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum KeyType {
    #[default]
    Ecdsa,
    Rsa,
}

impl KeyType {
    /// The type of the private key in a file; `None` for any other algorithm.
    ///
    /// # Errors
    /// If the file cannot be read or holds no key.
    pub(crate) fn of_file(path: &Path) -> Result<Option<Self>, Error> {
        let key = pem::key_of_file(path).map_err(|source| Error::Key {
            path: path.to_owned(),
            source,
        })?;
        Ok(match any_supported_type(&key).map(|key| key.algorithm()) {
            Ok(SignatureAlgorithm::ECDSA) => Some(Self::Ecdsa),
            Ok(SignatureAlgorithm::RSA) => Some(Self::Rsa),
            _ => None,
        })
    }

    fn name(self) -> &'static str {
        match self {
            Self::Ecdsa => "ECDSA",
            Self::Rsa => "RSA",
        }
    }

    fn generate(self) -> Result<KeyPair, rcgen::Error> {
        if self == Self::Ecdsa {
            // rcgen's default is P-384, which costs more and which small devices lack.
            return KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
        }
        let key = mainstay_files::crypto::generate_rsa_key(RSA_BITS).ok();
        let der = key.and_then(|key| key.to_pkcs8_der().ok());
        let der = der.ok_or(rcgen::Error::KeyGenerationUnavailable)?;
        KeyPair::try_from(der.as_bytes())
    }
}

/// What can go wrong when certificates are made.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot generate certificate {name}")]
    Make {
        name: String,
        #[source]
        source: rcgen::Error,
    },
    /// The file of the CA's certificate has none.
    #[error("cannot read the certificate from {}", path.display())]
    Certificate {
        path: PathBuf,
        #[source]
        source: pem::Error,
    },
    /// The file of the CA's key has none.
    #[error("cannot read the private key from {}", path.display())]
    Key {
        path: PathBuf,
        #[source]
        source: pem::Error,
    },
    /// A certificate was made for other names.
    #[error(
        "{} lacks {}: delete tls.crt and tls.key in {} and run the same command again; the same CA will sign the new certificate",
        folder.join("tls.crt").display(),
        names.join(", "),
        folder.display()
    )]
    Names { folder: PathBuf, names: Vec<String> },
    /// A certificate was made for other names, and a new one would need a new CA.
    #[error(
        "{} lacks {}, and a new certificate needs the key of the CA: put ca.key beside {} and run the same command again",
        folder.join("tls.crt").display(),
        names.join(", "),
        folder.join("ca.crt").display()
    )]
    NamesWithoutCaKey { folder: PathBuf, names: Vec<String> },
    /// An existing certificate has another type of key than the one requested.
    #[error(
        "{} is not an {} key: use another directory with --out, or delete tls.crt and tls.key there and run the command again",
        folder.join("tls.key").display(),
        wanted.name()
    )]
    OtherKeyType { folder: PathBuf, wanted: KeyType },
    /// A name that no certificate can have.
    #[error(
        "{name:?} contains characters that a certificate cannot hold; use the name's Punycode form (xn--)"
    )]
    Name { name: String },
    /// A new certificate would need a new CA.
    #[error(
        "the CA key is missing: put ca.key beside {}, or delete ca.crt to create a new CA, which all nodes and clients must then trust",
        folder.join("ca.crt").display()
    )]
    NoCaKey { folder: PathBuf },
    /// A file cannot be read or written.
    #[error("certificate file {}", path.display())]
    File {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
}

/// A certificate authority with its key.
#[derive(Debug)]
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
}

/// A certificate and its key, PEM.
#[derive(Debug)]
pub(crate) struct IssuedCertificate {
    pub certificate: String,
    pub key: String,
}

impl Authority {
    /// Opens the CA of a directory (`ca.crt`, `ca.key`), or creates one there with a key of `key_type`.
    ///
    /// # Errors
    /// If a file cannot be read or written, or is not a valid CA.
    pub(crate) fn open_or_make(folder: &Path, key_type: KeyType) -> Result<Self, Error> {
        let (certificate_file, key_file) = (folder.join("ca.crt"), folder.join("ca.key"));
        if certificate_file.exists() && key_file.exists() {
            let certificates = pem::certificates_of_file(&certificate_file);
            let certificates = certificates.map_err(|source| Error::Certificate {
                path: certificate_file,
                source,
            })?;
            let make = |source| Error::Make {
                name: "ca".into(),
                source,
            };
            let key = pem::key_of_file(&key_file).map_err(|source| Error::Key {
                path: key_file.clone(),
                source,
            })?;
            let key = KeyPair::try_from(&key).map_err(make)?;
            // The issuer's name is all that is taken from a CA, and every CA of ours has the same.
            return Ok(Self {
                issuer: Issuer::new(params(), key),
                certificate: pem::write_certificates(&certificates),
            });
        }
        Self::make(folder, key_type)
    }

    /// Makes a CA in a folder, in place of one that is there.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub(crate) fn make(folder: &Path, key_type: KeyType) -> Result<Self, Error> {
        let make = |source| Error::Make {
            name: "ca".into(),
            source,
        };
        let key = key_type.generate().map_err(make)?;
        let certificate = params().self_signed(&key).map_err(make)?.pem();
        write(folder, "ca.key", &key.serialize_pem(), PRIVATE)?;
        write(folder, "ca.crt", &certificate, PUBLIC)?;
        Ok(Self {
            issuer: Issuer::new(params(), key),
            certificate,
        })
    }

    /// The CA's certificate, PEM.
    pub(crate) fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Issues a certificate for server and client use that names hosts and addresses.
    ///
    /// # Errors
    /// If a name is no DNS name.
    pub(crate) fn issue(
        &self,
        names: &[String],
        addresses: &[IpAddr],
        key_type: KeyType,
    ) -> Result<IssuedCertificate, Error> {
        let label = names.first().cloned().unwrap_or_default();
        let make = |source| Error::Make {
            name: label.clone(),
            source,
        };
        let mut params = CertificateParams::new(names.to_vec()).map_err(make)?;
        params.not_before = rcgen::date_time_ymd(FIRST_YEAR, 1, 1);
        params
            .subject_alt_names
            .extend(addresses.iter().copied().map(SanType::IpAddress));
        params
            .distinguished_name
            .push(DnType::CommonName, label.as_str());
        params.use_authority_key_identifier_extension = true;
        params.key_usages.push(KeyUsagePurpose::DigitalSignature);
        if key_type == KeyType::Rsa {
            // For RSA key exchange, which a proxy for legacy TLS offers with this certificate.
            params.key_usages.push(KeyUsagePurpose::KeyEncipherment);
        }
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = key_type.generate().map_err(make)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(make)?;
        Ok(IssuedCertificate {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        })
    }
}

impl IssuedCertificate {
    /// Whether those who trust this CA accept the certificate. [`Authority`] signs under the name of its own CAs, so that it
    /// cannot sign for one that was made by another program.
    pub(crate) fn is_trusted_by(&self, authority: &Authority) -> bool {
        let [own, ca] = [&self.certificate, &authority.certificate]
            .map(|text| CertificateDer::from_pem_slice(text.as_bytes()));
        let (Ok(own), Ok(ca)) = (own, ca) else {
            return false;
        };
        let (Ok(own), Ok(anchor)) = (
            EndEntityCert::try_from(&own),
            webpki::anchor_from_trusted_cert(&ca),
        ) else {
            return false;
        };
        let algorithms = mainstay_files::crypto::provider().signature_verification_algorithms;
        own.verify_for_usage(
            algorithms.all,
            &[anchor],
            &[],
            UnixTime::now(),
            KeyUsage::client_auth(),
            None,
            None,
        )
        .is_ok()
    }

    /// Writes `<stem>.crt` and, readable by the owner only, `<stem>.key`.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub(crate) fn write(&self, folder: &Path, stem: &str) -> Result<(), Error> {
        write(folder, &format!("{stem}.key"), &self.key, PRIVATE)?;
        write(folder, &format!("{stem}.crt"), &self.certificate, PUBLIC)
    }
}

fn params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = rcgen::date_time_ymd(FIRST_YEAR, 1, 1);
    params
        .distinguished_name
        .push(DnType::CommonName, "Mainstay development CA");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::CrlSign,
        KeyUsagePurpose::DigitalSignature,
    ];
    params
}

/// Writes a file so that its name leads to the old text or to the new one at any time, also after a power cut.
fn write(folder: &Path, name: &str, text: &str, mode: u32) -> Result<(), Error> {
    let path = folder.join(name);
    // Behind a link stands the file that is meant.
    let path = fs::canonicalize(&path).unwrap_or(path);
    atomic::write(&path, text, mode, Durability::Synced)
        .map_err(|source| Error::File { path, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ecdsa_keys_are_on_p256() {
        let key = KeyType::Ecdsa.generate().unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }

    #[test]
    fn a_ca_is_read_as_any_editor_saved_it() {
        let folder = std::env::temp_dir().join(format!("mainstay-ca-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let made = Authority::make(&folder, KeyType::default()).unwrap();
        for name in ["ca.crt", "ca.key"] {
            let path = folder.join(name);
            let text = fs::read_to_string(&path).unwrap();
            let units = format!("\u{feff}{text}");
            let units = units.encode_utf16().flat_map(u16::to_le_bytes);
            fs::write(&path, units.collect::<Vec<u8>>()).unwrap();
        }
        let read = Authority::open_or_make(&folder, KeyType::default()).unwrap();
        let certificates = |ca: &Authority| pem::certificates(ca.certificate().as_bytes()).unwrap();
        assert_eq!(certificates(&read), certificates(&made));
        fs::remove_dir_all(&folder).unwrap();
    }
}

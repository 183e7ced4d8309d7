//! Whom the client believes: the CA that is named, else the system's.

use std::path::Path;

use mainstay_files::pem;
use mainstay_outbound::tls::system_bundle;
use rustls::pki_types::CertificateDer;

use super::Error;

/// The CAs of a file, or of the system.
///
/// # Errors
/// If the file cannot be read, or there is none.
pub fn authorities(file: Option<&Path>) -> Result<Vec<CertificateDer<'static>>, Error> {
    let path = file.or(system_bundle());
    let path = path.ok_or(Error::NoSystemAuthorities)?.to_owned();
    pem::certificates_of_file(&path).map_err(|source| Error::Authorities { path, source })
}

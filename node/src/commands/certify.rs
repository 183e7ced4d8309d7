//! The certificate of a folder for given names: kept if it has them, or made by the folder's CA.

use std::{
    fs,
    net::{Ipv4Addr, Ipv6Addr},
    path::Path,
};

use mainstay_files::pem;
use mainstay_server::runtime::tls;
use rustls::pki_types::{CertificateDer, ServerName};
use webpki::EndEntityCert;

use crate::commands::authority::{Authority, Error, KeyType};

/// What [`certify`] did.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NewCertificates {
    /// Whether there is a new certificate.
    pub is_new: bool,
    /// A sentence for each name that no client can connect to (earlier releases accepted them), and for a CA that RSA-only
    /// clients cannot verify.
    pub warnings: Vec<String>,
}

/// Makes a CA and a certificate for names in a folder, for this machine too. What is there already is kept. Without
/// `key_type`, new keys are ECDSA and an existing key may be of any type.
///
/// # Errors
/// If a file cannot be read or written, a name for a new certificate is not ASCII, or the certificate that is there lacks
/// one of the names or has another type of key.
pub(crate) fn certify(
    folder: &Path,
    names: &[String],
    key_type: Option<KeyType>,
) -> Result<NewCertificates, Error> {
    let names = names.iter().map(|name| name.trim());
    let names: Vec<_> = names.filter(|name| !name.is_empty()).collect();
    let exists = |file: &str| folder.join(file).exists();
    let is_kept = exists("tls.crt") && exists("tls.key");
    let impossible = names.iter().find(|name| !name.is_ascii());
    if let Some(name) = impossible.filter(|_| !is_kept) {
        return Err(Error::Name {
            name: (*name).to_owned(),
        });
    }
    let (names, unusable): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| {
        let host = name.strip_prefix("*.").unwrap_or(name);
        ServerName::try_from(host).is_ok()
    });
    let unusable = unusable.iter().map(|name| {
        format!(
            "{name:?} is ignored: expected a host name or an IP address, without scheme and port"
        )
    });
    let mut warnings: Vec<_> = unusable.collect();

    fs::create_dir_all(folder).map_err(|source| Error::File {
        path: folder.to_owned(),
        source,
    })?;
    if exists("ca.crt") && !exists("ca.key") && !is_kept {
        return Err(Error::NoCaKey {
            folder: folder.to_owned(),
        });
    }
    if let Some(wanted) = key_type
        && is_kept
        && KeyType::of_file(&folder.join("tls.key"))? != key_type
    {
        let folder = folder.to_owned();
        return Err(Error::OtherKeyType { folder, wanted });
    }
    if !is_kept || !exists("ca.crt") {
        let key_type = key_type.unwrap_or_default();
        let authority = Authority::open_or_make(folder, key_type)?;
        if key_type == KeyType::Rsa && KeyType::of_file(&folder.join("ca.key"))? != Some(key_type) {
            warnings.push(format!(
                "{} is not an RSA CA, so clients that support only RSA cannot verify the certificate: use another directory with --out",
                folder.join("ca.crt").display()
            ));
        }
        if !is_kept {
            let all = ["localhost"].into_iter().chain(names);
            let all: Vec<_> = all.map(str::to_owned).collect();
            let loopback = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
            let issued = authority.issue(&all, &loopback, key_type)?;
            issued.write(folder, "tls")?;
            return Ok(NewCertificates {
                is_new: true,
                warnings,
            });
        }
    }
    let path = folder.join("tls.crt");
    let chain = pem::certificates_of_file(&path).map_err(|source| Error::Certificate {
        path: path.clone(),
        source,
    })?;
    let own = chain.first();
    let lacks = |name: &&str| !own.is_some_and(|own| has_name(own, name));
    let missing = names.into_iter().filter(lacks);
    // Earlier releases wrote the names of a list with the blanks between them.
    let stated = own.map(|own| tls::dns_names(own)).unwrap_or_default();
    let has_blanks = |name: &&str| {
        stated
            .iter()
            .any(|one| one.trim().eq_ignore_ascii_case(name))
    };
    let (blank, missing): (Vec<_>, Vec<_>) = missing.partition(has_blanks);
    if !blank.is_empty() {
        let advice = if exists("ca.key") {
            ": delete tls.crt and tls.key there to generate a new one"
        } else {
            ""
        };
        warnings.push(format!(
            "{} has {} with surrounding whitespace, so no client can connect to that name{advice}",
            path.display(),
            blank.join(", ")
        ));
    }
    if missing.is_empty() {
        return Ok(NewCertificates {
            is_new: false,
            warnings,
        });
    }
    let names = missing.into_iter().map(str::to_owned).collect();
    let folder = folder.to_owned();
    Err(if exists("ca.key") {
        Error::Names { folder, names }
    } else {
        Error::NamesWithoutCaKey { folder, names }
    })
}

/// Whether clients that connect to this name accept the certificate.
fn has_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    // A name with `*` is nobody's to connect to.
    tls::dns_names(certificate).contains(&name.to_ascii_lowercase())
        || ServerName::try_from(name).is_ok_and(|name| {
            EndEntityCert::try_from(certificate)
                .is_ok_and(|own| own.verify_is_valid_for_subject_name(&name).is_ok())
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_kept_only_for_names_that_it_has() {
        let folder = tempfile::TempDir::new().unwrap();
        let folder = folder.path().join("server");
        let certify = |names: &[&str]| {
            let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
            let certified = certify(&folder, &names, None).map_err(|error| error.to_string())?;
            assert_eq!(certified.warnings, [""; 0]);
            Ok::<_, String>(certified.is_new)
        };
        assert_eq!(certify(&["n0", "*.example.org", "10.0.0.5"]), Ok(true));
        let files = ["ca.crt", "ca.key", "tls.crt", "tls.key"];
        let read = || files.map(|file| fs::read(folder.join(file)).ok());
        let before = read();
        for kept in [
            &["n0", "*.example.org", "10.0.0.5"][..],
            &["N0", "mqtt.example.org"],
            &["localhost", "127.0.0.1", "::1"],
        ] {
            assert_eq!(certify(kept), Ok(false), "{kept:?}");
        }
        let lacks = certify(&["n0", "n3", "10.0.0.6", "a.b.example.org"]).unwrap_err();
        assert!(
            lacks.contains("tls.crt lacks n3, 10.0.0.6, a.b.example.org: delete tls.crt"),
            "{lacks}"
        );

        // As on the nodes, which do not get the key of the CA.
        fs::remove_file(folder.join("ca.key")).unwrap();
        assert_eq!(certify(&["n0"]), Ok(false));
        assert_eq!(read()[0], before[0]);
        let no_key = certify(&["n3"]).unwrap_err();
        assert!(no_key.contains("tls.crt lacks n3, and a new"), "{no_key}");
        assert!(!no_key.contains("delete"), "{no_key}");
        fs::remove_file(folder.join("tls.crt")).unwrap();
        let no_key = certify(&["n0"]).unwrap_err();
        assert!(no_key.contains("the CA key is missing"), "{no_key}");
        assert_eq!(read()[0], before[0]);
        fs::write(folder.join("ca.key"), before[1].as_ref().unwrap()).unwrap();
        assert_eq!(certify(&["n0", "n3"]), Ok(true));
        let (ours, theirs) = (
            Authority::open_or_make(&folder, KeyType::default()),
            tempfile::TempDir::new(),
        );
        let (ours, theirs) = (
            ours.unwrap(),
            Authority::make(theirs.unwrap().path(), KeyType::default()),
        );
        let issued = ours
            .issue(&["n4".to_owned()], &[], KeyType::default())
            .unwrap();
        assert!(issued.is_trusted_by(&ours));
        assert!(!issued.is_trusted_by(&theirs.unwrap()));
        assert_eq!(read()[..2], before[..2]);
    }

    #[test]
    fn an_existing_key_of_another_type_is_reported_and_kept() {
        let folder = tempfile::TempDir::new().unwrap();
        let certify = |key_type| certify(folder.path(), &["n0".to_owned()], key_type);
        let type_of = |file| KeyType::of_file(&folder.path().join(file)).unwrap();
        let (ecdsa, rsa) = (Some(KeyType::Ecdsa), Some(KeyType::Rsa));
        assert!(certify(None).unwrap().is_new);
        assert!(!certify(ecdsa).unwrap().is_new);
        let refused = certify(rsa).unwrap_err().to_string();
        assert!(refused.contains("tls.key is not an RSA key"), "{refused}");
        assert_eq!(type_of("tls.key"), ecdsa);

        fs::remove_file(folder.path().join("tls.crt")).unwrap();
        let warnings = certify(rsa).unwrap().warnings;
        assert!(warnings[0].contains("is not an RSA CA"), "{warnings:?}");
        assert_eq!((type_of("ca.key"), type_of("tls.key")), (ecdsa, rsa));
        assert!(!certify(None).unwrap().is_new);
        assert!(certify(ecdsa).is_err());
    }

    #[test]
    fn the_same_names_are_taken_again_however_they_are_written() {
        for (names, warned) in [
            (&["n0", "n1", ""][..], &[][..]),
            (&[""], &[]),
            (&["n0", " n1"], &[]),
            (&["*.local", "n0.", "n_0"], &[]),
            (
                &["n0", "h:8883", "[::1]", "https://x", "*"],
                &["\"h:8883\"", "\"[::1]\"", "\"https://x\"", "\"*\""],
            ),
        ] {
            let folder = tempfile::TempDir::new().unwrap();
            let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
            for is_new in [true, false] {
                let certified = certify(folder.path(), &names, None).unwrap();
                assert_eq!(certified.is_new, is_new, "{names:?}");
                let warnings = certified.warnings;
                assert_eq!(warnings.len(), warned.len(), "{warnings:?}");
                for (warning, name) in warnings.iter().zip(warned) {
                    assert!(warning.starts_with(name), "{warning}");
                }
            }
        }
    }

    #[test]
    fn a_certificate_of_an_earlier_release_with_blanks_in_names_is_kept() {
        let folder = tempfile::TempDir::new().unwrap();
        let names = ["n0", " n1", ""].map(str::to_owned);
        let authority = Authority::make(folder.path(), KeyType::default()).unwrap();
        let issued = authority.issue(&names, &[], KeyType::default()).unwrap();
        issued.write(folder.path(), "tls").unwrap();
        let certified = certify(folder.path(), &names, None).unwrap();
        assert!(!certified.is_new);
        let [warning] = &certified.warnings[..] else {
            panic!("{certified:?}")
        };
        assert!(
            warning.contains("has n1 with surrounding whitespace"),
            "{warning}"
        );
        assert!(warning.contains("delete"), "{warning}");

        fs::remove_file(folder.path().join("ca.key")).unwrap();
        let certified =
            certify(folder.path(), &["n1".to_owned(), "насос".to_owned()], None).unwrap();
        let [unusable, blank] = &certified.warnings[..] else {
            panic!("{certified:?}")
        };
        assert!(unusable.starts_with("\"насос\" is ignored"), "{unusable}");
        assert!(!blank.contains("delete"), "{blank}");
    }

    #[test]
    fn a_name_that_no_certificate_can_have_is_refused_before_anything_is_written() {
        let folder = tempfile::TempDir::new().unwrap();
        let refused = certify(folder.path(), &["насос".to_owned()], None).unwrap_err();
        assert!(
            refused
                .to_string()
                .starts_with("\"насос\" contains characters")
        );
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}

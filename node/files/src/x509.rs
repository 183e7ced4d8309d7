//! The fields of an X.509 certificate, and the parts that CRLs share with it.
//!
//! Fields are found by their position alone, so that version 1, unusual names and serial numbers, unknown or broken
//! extensions and impossible dates do no harm. Nothing here verifies a signature or decides what is trusted.

use crate::der::{BIT_STRING, BOOLEAN, Element, OBJECT_ID, OCTET_STRING, Reader, SEQUENCE};

/// The explicit tags of a certificate's optional fields.
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
/// Extensions, by the last arc of 2.5.29.
const KEY_USAGE: u8 = 15;
const SUBJECT_ALT_NAME: u8 = 17;
const BASIC_CONSTRAINTS: u8 = 19;
const NAME_CONSTRAINTS: u8 = 30;
/// The bit `keyCertSign` in the first byte of keyUsage.
const KEY_CERT_SIGN: u8 = 0x04;
/// The tag of a DNS name in subjectAltName.
pub const DNS_NAME: u8 = 0x82;
pub const UTC_TIME: u8 = 0x17;
pub const GENERALIZED_TIME: u8 = 0x18;

/// A certificate's fields, borrowed from its DER.
#[derive(Clone, Copy, Debug)]
pub struct Fields<'a> {
    /// Version 1 has no version field.
    pub is_version_1: bool,
    pub serial: &'a [u8],
    /// With tag and length, like the next two.
    pub issuer: &'a [u8],
    pub subject: &'a [u8],
    /// SubjectPublicKeyInfo.
    pub key: &'a [u8],
    validity: &'a [u8],
    /// What follows the key.
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    /// `None` if this is not a certificate, or something follows it.
    pub fn of(der: &'a [u8]) -> Option<Self> {
        let mut outer = Reader(der);
        let certificate = outer.body(SEQUENCE)?;
        if !outer.0.is_empty() {
            return None;
        }
        let mut fields = Reader(Reader(certificate).body(SEQUENCE)?);
        let is_version_1 = fields.optional(VERSION).is_none();
        let (serial, _algorithm) = (fields.element()?.body, fields.element()?);
        let issuer = fields.element()?.whole;
        let validity = fields.body(SEQUENCE)?;
        let subject = fields.element()?.whole;
        let key = fields.optional(SEQUENCE)?.whole;
        Some(Self {
            is_version_1,
            serial,
            issuer,
            subject,
            key,
            validity,
            rest: fields.0,
        })
    }

    /// The first second of its validity, since 1970; `None` if it cannot be read.
    pub fn not_before(&self) -> Option<i64> {
        time(Reader(self.validity).element()?)
    }

    /// The last second of its validity, since 1970; `None` if it cannot be read.
    pub fn not_after(&self) -> Option<i64> {
        time(Reader(self.validity).elements().nth(1)?)
    }

    /// The DNS names of subjectAltName, lower case.
    pub fn dns_names(&self) -> Vec<String> {
        self.alt_names(DNS_NAME)
            .filter_map(|name| std::str::from_utf8(name.body).ok())
            .map(str::to_ascii_lowercase)
            .collect()
    }

    /// The entries of subjectAltName that have this tag.
    pub fn alt_names(&self, tag: u8) -> impl Iterator<Item = Element<'a>> + use<'a> {
        let names = self.extension(SUBJECT_ALT_NAME);
        let names = names.and_then(|value| Reader(value).body(SEQUENCE));
        let names = Reader(names.unwrap_or_default()).elements();
        names.filter(move |name| name.tag == tag)
    }

    /// `cA` of basicConstraints; `None` without that extension.
    pub fn is_ca(&self) -> Option<bool> {
        let constraints = Reader(self.extension(BASIC_CONSTRAINTS)?).body(SEQUENCE);
        let flag = constraints.and_then(|fields| Reader(fields).body(BOOLEAN));
        Some(matches!(flag, Some([1..=0xff])))
    }

    /// Whether it has a keyUsage that includes signing certificates.
    pub fn has_key_cert_sign(&self) -> bool {
        let usage = self.extension(KEY_USAGE);
        let bits = usage.and_then(|value| Reader(value).body(BIT_STRING));
        matches!(bits, Some([_unused, first, ..]) if first & KEY_CERT_SIGN != 0)
    }

    pub fn has_name_constraints(&self) -> bool {
        self.extension(NAME_CONSTRAINTS).is_some()
    }

    /// The tags of the names in its permitted and excluded subtrees.
    pub(crate) fn constrained_name_tags(&self) -> impl Iterator<Item = u8> + use<'a> {
        let lists = self.extension(NAME_CONSTRAINTS);
        let lists = lists.and_then(|value| Reader(value).body(SEQUENCE));
        let lists = Reader(lists.unwrap_or_default()).elements();
        let subtrees = lists.flat_map(|list| Reader(list.body).elements());
        subtrees.filter_map(|subtree| Some(Reader(subtree.body).element()?.tag))
    }

    /// The encoded object IDs of its critical extensions.
    pub(crate) fn critical_extensions(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let all = Reader(self.extensions().unwrap_or_default()).elements();
        all.filter_map(|extension| {
            let mut parts = Reader(extension.body);
            let id = parts.body(OBJECT_ID)?;
            matches!(parts.body(BOOLEAN)?, [1..=0xff]).then_some(id)
        })
    }

    fn extension(&self, arc: u8) -> Option<&'a [u8]> {
        extension(self.extensions()?, arc)
    }

    fn extensions(&self) -> Option<&'a [u8]> {
        let mut rest = Reader(self.rest).elements();
        let tagged = rest.find(|field| field.tag == EXTENSIONS)?;
        Reader(tagged.body).body(SEQUENCE)
    }
}

/// The DNS names that a certificate is for, lower case, whether or not a client could connect to them.
pub fn dns_names(der: &[u8]) -> Vec<String> {
    Fields::of(der).map_or_else(Vec::new, |fields| fields.dns_names())
}

/// The last second of a certificate's validity, since 1970; `None` if it cannot be read.
pub fn not_after(der: &[u8]) -> Option<i64> {
    Fields::of(der)?.not_after()
}

/// The value of the extension 2.5.29.`arc` in the body of a list of extensions.
pub fn extension(extensions: &[u8], arc: u8) -> Option<&[u8]> {
    Reader(extensions).elements().find_map(|extension| {
        let mut parts = Reader(extension.body);
        if parts.body(OBJECT_ID)? != [0x55, 0x1d, arc] {
            return None;
        }
        let _critical = parts.optional(BOOLEAN);
        parts.body(OCTET_STRING)
    })
}

/// A UTCTime or GeneralizedTime as seconds since 1970.
pub fn time(element: Element<'_>) -> Option<i64> {
    let text = std::str::from_utf8(element.body).ok()?;
    match element.tag {
        // RFC 5280, section 4.1.2.5.1: two digits are a year from 1950 to 2049.
        UTC_TIME => {
            let year: i64 = digits(text, 0, 2)?;
            seconds(year + if year < 50 { 2000 } else { 1900 }, text.get(2..)?)
        }
        GENERALIZED_TIME => seconds(digits(text, 0, 4)?, text.get(4..)?),
        _ => None,
    }
}

fn digits(text: &str, from: usize, count: usize) -> Option<i64> {
    let digits = text.get(from..from + count)?;
    digits
        .bytes()
        .all(|byte| byte.is_ascii_digit())
        .then(|| digits.parse().ok())?
}

/// Seconds since 1970 of a year and `MMDDHHMM[SS]`, in UTC whatever follows.
fn seconds(year: i64, rest: &str) -> Option<i64> {
    let part = |at| digits(rest, at, 2);
    let (month, day, hour, minute) = (part(0)?, part(2)?, part(4)?, part(6)?);
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) || hour > 24 || minute > 59 {
        return None;
    }
    let second = part(8).unwrap_or(0);
    // Days by the civil calendar, counted from March so that the leap day is the last of its year.
    let shifted = if month > 2 { year } else { year - 1 };
    let (era, of_era) = (shifted.div_euclid(400), shifted.rem_euclid(400));
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let days = era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468;
    Some(((days * 24 + hour) * 60 + minute) * 60 + second)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_read_in_both_forms() {
        assert_eq!(seconds(1970, "0101000000Z"), Some(0));
        assert_eq!(seconds(2000, "0229235959Z"), Some(951_868_799));
        assert_eq!(seconds(9999, "1231235959Z"), Some(253_402_300_799));
        assert_eq!(seconds(2026, "07311200Z"), Some(1_785_499_200));
        for bad in ["", "1301000000Z", "0001000000Z", "01010x0000Z", "0101"] {
            assert_eq!(seconds(2020, bad), None, "{bad}");
        }
    }

    #[test]
    fn names_and_end_of_a_certificate_are_found() {
        let mut params =
            rcgen::CertificateParams::new(vec!["A.example".to_owned(), "*.b.example".to_owned()])
                .unwrap();
        params.not_after = rcgen::date_time_ymd(2031, 2, 3);
        let key = rcgen::KeyPair::generate().unwrap();
        let made = params.self_signed(&key).unwrap();
        let fields = Fields::of(made.der()).unwrap();
        assert_eq!(fields.dns_names(), ["a.example", "*.b.example"]);
        assert_eq!(fields.not_after(), Some(1_927_843_200));
        for length in 0..made.der().len() {
            assert!(Fields::of(&made.der()[..length]).is_none());
        }
        assert!(Fields::of(&[made.der(), &[0][..]].concat()).is_none());
    }
}

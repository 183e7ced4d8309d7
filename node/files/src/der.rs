//! Reads DER by tag and length, as far as certificates, keys and CRLs need it.
//!
//! Used on bytes from the network: it never panics and never copies. It is lenient on purpose: certificates of real
//! devices have lengths and values that a strict parser refuses.

pub(crate) const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub const OBJECT_ID: u8 = 0x06;
pub const SEQUENCE: u8 = 0x30;

/// Bytes of a length field beyond its first: four count to 4 GiB.
const LENGTH_BYTES: usize = 4;

#[derive(Clone, Copy, Debug)]
pub struct Element<'a> {
    pub tag: u8,
    pub body: &'a [u8],
    /// With tag and length.
    pub whole: &'a [u8],
}

/// Reads one element after the other.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    /// The next element; `None` at the end, or if what follows is none.
    pub fn element(&mut self) -> Option<Element<'a>> {
        let (&tag, rest) = self.0.split_first()?;
        // Certificates, keys and CRLs have no multi-byte tags.
        if tag & 0x1f == 0x1f {
            return None;
        }
        let (&first, rest) = rest.split_first()?;
        let (length, rest) = match usize::from(first) {
            short @ 0..=0x7f => (short, rest),
            long => {
                let count = long & 0x7f;
                if !(1..=LENGTH_BYTES).contains(&count) {
                    return None;
                }
                let (bytes, rest) = rest.split_at_checked(count)?;
                let length = bytes.iter().fold(0, |sum, &b| sum << 8 | u64::from(b));
                (usize::try_from(length).ok()?, rest)
            }
        };
        let (body, rest) = rest.split_at_checked(length)?;
        let whole = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        Some(Element { tag, body, whole })
    }

    /// The body of the next element, which must have this tag.
    pub fn body(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.element()
            .filter(|element| element.tag == tag)
            .map(|element| element.body)
    }

    /// The next element if it has this tag; otherwise nothing is consumed.
    pub fn optional(&mut self, tag: u8) -> Option<Element<'a>> {
        (self.0.first() == Some(&tag)).then(|| self.element())?
    }

    /// The remaining elements, up to the first malformed one.
    pub fn elements(mut self) -> impl Iterator<Item = Element<'a>> {
        std::iter::from_fn(move || self.element())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_are_read_in_turn_with_lengths_of_any_form() {
        let mut reader = Reader(&[2, 1, 7, 4, 0x81, 2, 8, 9, 0x30, 0x84, 0, 0, 0, 0]);
        assert_eq!(reader.body(INTEGER), Some(&[7][..]));
        let octets = reader.element().unwrap();
        assert_eq!(
            (octets.body, octets.whole),
            (&[8, 9][..], &[4, 0x81, 2, 8, 9][..])
        );
        assert_eq!(reader.body(SEQUENCE), Some(&[][..]));
        assert!(reader.element().is_none());
    }

    #[test]
    fn what_is_cut_off_or_no_der_ends_the_reading() {
        for bytes in [
            &[2][..],
            &[2, 2, 1],
            &[2, 0x80, 1],
            &[2, 0x85, 0, 0, 0, 0, 1, 1],
            &[2, 0x84, 0xff, 0xff, 0xff, 0xff],
            &[0x1f, 1, 1],
            &[2, 0x82, 1],
        ] {
            assert!(Reader(bytes).element().is_none(), "{bytes:x?}");
        }
    }
}

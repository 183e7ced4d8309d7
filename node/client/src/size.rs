//! Sizes as people write and read them.

/// Reads bytes: `1048576`, `100MiB`, `1.5GiB` or `500MB`.
pub(crate) fn parse(text: &str) -> Option<u64> {
    mainstay_core::limits::parse_size(text)
}

/// A size such as `1.5 MiB`.
pub fn text(bytes: f64) -> String {
    let mut count = bytes;
    for unit in ["B", "KiB", "MiB", "GiB"] {
        if count < 1024.0 {
            return match unit {
                "B" => format!("{count:.0} B"),
                _ => format!("{count:.1} {unit}"),
            };
        }
        count /= 1024.0;
    }
    format!("{count:.1} TiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_and_decimal_units_are_read() {
        assert_eq!(parse("1048576"), Some(1 << 20));
        assert_eq!(parse("100MiB"), Some(100 << 20));
        assert_eq!(parse("500mb"), Some(500_000_000));
        assert_eq!(parse(&text(1_536.0)), Some(1_536));
        for bad in [
            "",
            "MiB",
            "1M",
            "-1",
            "1,5GiB",
            "1e3",
            "1..2",
            "99999999TiB",
        ] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}

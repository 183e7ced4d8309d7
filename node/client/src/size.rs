//! Sizes as people write and read them.

/// Reads bytes: `1048576`, `100MiB`, `1.5GiB` or `500MB`.
pub fn parse(text: &str) -> Option<u64> {
    let unit = text.find(|c: char| !c.is_ascii_digit() && c != '.');
    let (count, unit) = text.split_at(unit.unwrap_or(text.len()));
    let unit: u64 = match unit.trim_start().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kib" => 1 << 10,
        "mib" => 1 << 20,
        "gib" => 1 << 30,
        "tib" => 1 << 40,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        _ => return None,
    };
    let bytes = count.parse::<f64>().ok()? * unit as f64;
    (bytes < u64::MAX as f64).then(|| bytes.round() as u64)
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

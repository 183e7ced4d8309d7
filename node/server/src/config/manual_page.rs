//! For tests: pages of the manual that are made from the code.

use std::{fs, path::PathBuf};

/// Compares a file of `node/docs` with what it must be, which may depend on what is there. With the variable
/// `MAINSTAY_WRITE` it is written instead.
pub fn compare(file: &str, expected: impl FnOnce(&str) -> String) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("../docs")
        .join(file);
    let found = fs::read_to_string(&path).unwrap_or_default();
    let expected = expected(&found);
    if std::env::var_os("MAINSTAY_WRITE").is_some() {
        fs::write(&path, expected).expect("the manual is writable");
    } else {
        assert!(
            found == expected,
            "{file} is stale: MAINSTAY_WRITE=1 cargo test --workspace --lib manual"
        );
    }
}

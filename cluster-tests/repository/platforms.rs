//! A target that cannot run Mainstay is refused before anything is compiled.

use std::process::Command;

use crate::root;

#[test]
fn a_32_bit_target_is_refused_at_once_with_a_reason() {
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO"))
        .args([
            "check",
            "--offline",
            "--target",
            "armv7-unknown-linux-gnueabihf",
            "--target-dir",
        ])
        .arg(directory.path())
        .current_dir(root())
        .env_remove("RUSTFLAGS")
        .env_remove("CARGO_ENCODED_RUSTFLAGS")
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        said.contains("Mainstay needs 64-bit Linux or macOS, because"),
        "{said}"
    );
    assert!(
        !output.status.success() && !said.contains("Compiling"),
        "{said}"
    );
}

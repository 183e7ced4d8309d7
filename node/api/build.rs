//! Lists the console's files for `src/console`, which embeds them.

use std::{
    env,
    error::Error,
    fs,
    path::{Path, PathBuf},
};

const ASSETS: &str = "src/console/assets";

/// Files with other extensions, such as type declarations, are not embedded.
const CONTENT_TYPES: [(&str, &str); 7] = [
    ("css", "text/css; charset=utf-8"),
    ("html", "text/html; charset=utf-8"),
    ("ico", "image/x-icon"),
    ("js", "text/javascript; charset=utf-8"),
    ("json", "application/json"),
    ("png", "image/png"),
    ("svg", "image/svg+xml"),
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={ASSETS}");
    let mut rows = Vec::new();
    collect(Path::new(ASSETS), &mut rows)?;
    rows.sort();
    let file = PathBuf::from(env::var("OUT_DIR")?).join("console_assets.rs");
    Ok(fs::write(file, format!("&[\n{}]\n", rows.concat()))?)
}

fn collect(directory: &Path, rows: &mut Vec<String>) -> Result<(), Box<dyn Error>> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_name().to_string_lossy().starts_with('.') {
            continue;
        }
        let extension = path.extension().unwrap_or_default();
        if path.is_dir() {
            collect(&path, rows)?;
        } else if let Some((_, kind)) = CONTENT_TYPES.iter().find(|(known, _)| extension == *known)
        {
            let name = path.strip_prefix(ASSETS)?;
            rows.push(format!(
                "({name:?}, {kind:?}, include_bytes!(concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/\", {path:?}))),\n"
            ));
        }
    }
    Ok(())
}

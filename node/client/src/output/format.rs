//! The formats of `--format`.

use clap::ValueEnum;

/// The output format. `Text` is a table, or YAML for one resource; `Json` has snake_case field names, `JsonRest` camelCase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    // No doc comments on the values: clap would switch every `--help` to its long layout.
    #[default]
    Text,
    Yaml,
    Json,
    JsonRest,
}

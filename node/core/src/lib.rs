//! The decisions of the broker, without input and output.
//!
//! Time and randomness are arguments, and outputs are returned or go into an outbox, so that the simulation runs a
//! whole cluster of these cores in one thread. A module imports only modules that are listed above it, here and inside
//! each group; `cluster-tests/repository/imports` checks that.

// `.cargo/config.toml` refuses these earlier, but `cargo install --git` and `RUSTFLAGS` bypass it.
#[cfg(not(target_pointer_width = "64"))]
compile_error!(
    "Mainstay needs a 64-bit target, because it keeps 64-bit times and tokens in a usize"
);

// In unit tests, `imbl` names this crate, so every table of the state is a map that counts its visits, whichever file declares it.
#[cfg(test)]
extern crate imbl as uncounted;
#[cfg(test)]
extern crate self as imbl;
#[cfg(test)]
mod counted_maps;
#[cfg(test)]
use {
    counted_maps::{OrdMap, OrdSet},
    uncounted::{ordmap, ordset},
};

pub mod ids;
pub mod limits;
pub mod plural;
pub mod time;

pub mod protocol;

pub mod state;

pub mod access;

pub mod session;

pub mod forwarding;

pub mod cluster;

pub mod shard;

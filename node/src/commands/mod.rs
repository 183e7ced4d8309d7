//! What the program can do. Only `cli` and `socket` know the client crate, and no other module imports this one.

pub mod authority;

pub mod certify;

pub mod socket;

pub mod console_proxy;

pub mod serve;

pub mod backup;

pub mod dev;

pub mod cli;

//! Files as people save them: text in any form of Unicode, and PEM. Also atomic writes.
//!
//! The broker and its client read what a person has written or saved by this alone, so that both take the same files.

pub mod atomic;

pub mod text;

pub mod code_page;

pub mod der;

mod der_form;

pub mod x509;

pub mod pem;

pub mod ca_limits;

pub mod password_hash;

pub mod secret;

pub mod crypto;

//! What the options of a `set` command change in a role, an issuer or a route.
//!
//! A command sends the complete object, and a mask of what its options name. The node takes only those fields, so it undoes no
//! concurrent change. A node of 0.6.0 ignores the mask, and still loses no setting.

use prost_types::FieldMask;

use super::Error;

#[derive(Debug)]
pub(super) struct Changes {
    /// The values of `--clear` that have not been applied yet.
    cleared: Vec<String>,
    paths: Vec<String>,
}

impl Changes {
    pub(super) fn new(cleared: &[String]) -> Self {
        Self {
            cleared: cleared.to_vec(),
            paths: Vec::new(),
        }
    }

    /// Gives `field` the value of `--OPTION`, or its default for `--clear OPTION`. `path` is that of the field in the mask.
    pub(super) fn set<T: Default>(
        &mut self,
        (option, path): (&str, &str),
        field: &mut T,
        given: Option<T>,
    ) -> Result<(), Error> {
        *field = match (given, self.take_cleared(option)) {
            (Some(_), true) => {
                return Err(Error::Usage(format!(
                    "--clear {option} cannot be used with an option that sets it"
                )));
            }
            (Some(value), false) => value,
            (None, true) => T::default(),
            (None, false) => return Ok(()),
        };
        self.add_path(path);
        Ok(())
    }

    pub(super) fn add_path(&mut self, path: &str) {
        self.paths.push(path.to_owned());
    }

    /// Whether `--clear` names the option. The caller applies that.
    pub(super) fn take_cleared(&mut self, option: &str) -> bool {
        self.cleared.extract_if(.., |one| one == option).count() > 0
    }

    pub(super) fn into_mask(self) -> Result<FieldMask, Error> {
        if let Some(option) = self.cleared.first() {
            return Err(Error::Usage(format!(
                "--clear {option} does not apply to an issuer of this kind"
            )));
        }
        if self.paths.is_empty() {
            return Err(Error::Usage("no changes were specified".into()));
        }
        Ok(FieldMask { paths: self.paths })
    }
}

/// The values of an option that can be repeated, if it was given.
pub(super) fn list<T: Clone, C: FromIterator<T>>(values: &[T]) -> Option<C> {
    (!values.is_empty()).then(|| values.iter().cloned().collect())
}

/// `true` if the switch was given.
pub(super) fn switch(is_given: bool) -> Option<bool> {
    is_given.then_some(true)
}

//! What the flags of one command set and clear, as parts of a request.

use prost_reflect::{DynamicMessage, Value};

use super::{
    field::{self, Field, Place},
    target_kind::TargetKind,
};
use crate::{
    api::{self, Dynamic},
    iot::{Error, fields},
};

/// Fields in the order in which they are applied; one without a value is cleared. No `Debug`: values are secrets.
#[derive(Default)]
pub(super) struct Changes(Vec<(Field, Option<Value>)>);

impl Changes {
    /// Does nothing without a value, as for a flag that was not given.
    pub(super) fn set(&mut self, field: Field, value: Option<Value>) {
        self.0.extend(value.map(|value| (field, Some(value))));
    }

    pub(super) fn set_text(&mut self, field: Field, text: Option<&str>) {
        self.set(field, text.map(fields::text));
    }

    pub(super) fn set_list(&mut self, field: Field, texts: &[String]) {
        self.set(field, (!texts.is_empty()).then(|| fields::texts(texts)));
    }

    pub(super) fn set_switch(&mut self, field: Field, is_given: bool) {
        self.set(field, is_given.then_some(Value::Bool(true)));
    }

    pub(super) fn clear(&mut self, field: Field) {
        self.0.push((field, None));
    }

    /// Clears a field for `--clear`, unless another option sets it.
    pub(super) fn clear_unless_given(&mut self, field: Field) -> Result<(), Error> {
        // With --clear header, the given headers replace all others.
        if let Some(given) = self.given(field).filter(|_| field != field::HEADERS) {
            let (cleared, given) = (field.flag, given.flag);
            return Err(Error::Usage(format!(
                "--clear {cleared} cannot be used with --{given}"
            )));
        }
        self.clear(field);
        Ok(())
    }

    /// Sets and clears the fields in a request that has its Kafka target in `kafka`. Returns their paths.
    pub(super) fn apply_to_connection(
        &self,
        request: &mut DynamicMessage,
    ) -> Result<Vec<String>, Error> {
        let mut paths = Vec::new();
        let (set, cleared): (Vec<_>, Vec<_>) =
            self.0.iter().partition(|(_, value)| value.is_some());
        for (field, value) in cleared.into_iter().chain(set) {
            let path = match field.place {
                Place::Delivery => format!("delivery.{}", field.path),
                Place::Integration | Place::Target(_) => format!("kafka.{}", field.path),
            };
            set_path(request, &path, value.clone())
                .ok_or_else(|| api::Error::Unknown { name: path.clone() })?;
            paths.push(path);
        }
        Ok(paths)
    }

    pub(super) fn remove(&mut self, field: Field) {
        self.0.retain(|(own, _)| *own != field);
    }

    /// The field as its flag named it, if it has a value.
    pub(super) fn given(&self, field: Field) -> Option<Field> {
        let mut given = self.values().map(|(given, _)| given);
        given.find(|given| given.is_same(field))
    }

    /// All that are set or cleared.
    pub(super) fn fields(&self) -> impl Iterator<Item = Field> {
        self.0.iter().map(|(field, _)| *field)
    }

    /// The kind whose address was given.
    pub(super) fn target_kind(&self) -> Option<TargetKind> {
        let mut addresses = field::ADDRESSES.into_iter();
        addresses.find_map(|(kind, address)| self.given(address).map(|_| kind))
    }

    /// The fields of the request itself, with its delivery policy.
    pub(super) fn request(&self) -> Result<Dynamic<'static>, Error> {
        let of = |place| -> Dynamic<'static> {
            let own = self.values().filter(|(field, _)| field.place == place);
            own.map(|(field, value)| (field.path, value.clone()))
                .collect()
        };
        let mut request = of(Place::Integration);
        let delivery = fields::message("mainstay.v1.DeliveryPolicy", of(Place::Delivery))?;
        request.push(("delivery", delivery));
        Ok(request)
    }

    /// The message of this kind of target. A flag of another kind is an error.
    pub(super) fn target(&self, kind: TargetKind) -> Result<Value, Error> {
        let mut target = fields::message(kind.message(), Vec::new())?;
        for (field, value) in &self.0 {
            let Place::Target(kinds) = field.place else {
                continue;
            };
            if !kinds.contains(&kind) {
                return Err(wrong_kind(field.flag, kinds, kind));
            }
            if *field == field::REPUBLISH {
                continue;
            }
            if let (Some(value), Some(target)) = (value, target.as_message_mut()) {
                set_path(target, field.path, Some(value.clone())).ok_or_else(|| {
                    api::Error::Unknown {
                        name: format!("{}.{}", kind.message(), field.path),
                    }
                })?;
            }
        }
        Ok(target)
    }

    fn values(&self) -> impl Iterator<Item = (Field, &Value)> {
        let all = self.0.iter();
        all.filter_map(|(field, value)| Some((*field, value.as_ref()?)))
    }
}

/// Clears the field if there is no value.
fn set_path(message: &mut DynamicMessage, path: &str, value: Option<Value>) -> Option<()> {
    let Some((first, rest)) = path.split_once('.') else {
        message.clear_field_by_name(path);
        return value.map_or(Some(()), |value| {
            message.try_set_field_by_name(path, value).ok()
        });
    };
    // An empty `tls` would turn on TLS.
    if value.is_none() && !message.has_field_by_name(first) {
        return Some(());
    }
    set_path(
        message.get_field_by_name_mut(first)?.as_message_mut()?,
        rest,
        value,
    )
}

fn wrong_kind(flag: &str, fits: &[TargetKind], kind: TargetKind) -> Error {
    let fits: Vec<_> = fits
        .iter()
        .map(|kind| format!("--{}", kind.name()))
        .collect();
    Error::Usage(format!(
        "--{flag} does not apply to a --{} target; it is for {}",
        kind.name(),
        fits.join(", ")
    ))
}

//! Values for reports whose JSON is not the protobuf mapping: empty fields stay, and 64-bit integers are numbers.

use super::Value;

/// A [`Value::Map`] in the given order. `record!(node => name, id = hex)` has `node.name` and `hex`; without `node =>`,
/// every key needs a value.
#[macro_export]
macro_rules! record {
    (@value $of:ident $key:ident) => { $of.$key };
    (@value $of:ident $key:ident $value:expr) => { $value };
    ($of:ident => $($key:ident $(= $value:expr)?),+ $(,)?) => {
        $crate::record!($($key = $crate::record!(@value $of $key $($value)?)),+)
    };
    ($($key:ident = $value:expr),+ $(,)?) => {
        $crate::output::Value::Map(vec![$(
            (stringify!($key).to_owned(), $crate::output::ToValue::to_value(&$value))
        ),+])
    };
}

/// What can be a field of a [`record!`].
pub trait ToValue {
    fn to_value(&self) -> Value;
}

macro_rules! to_value {
    ($variant:ident: $($type:ty),+) => {$(
        impl ToValue for $type {
            fn to_value(&self) -> Value {
                Value::$variant(self.to_owned().into())
            }
        }
    )+};
}

to_value!(Bool: bool);
to_value!(Number: u32, u64, usize, i64, serde_json::Number);
to_value!(Text: str, String);

impl ToValue for Value {
    fn to_value(&self) -> Value {
        self.clone()
    }
}

impl<T: ToValue + ?Sized> ToValue for &T {
    fn to_value(&self) -> Value {
        T::to_value(self)
    }
}

impl<T: ToValue> ToValue for Option<T> {
    fn to_value(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::to_value)
    }
}

impl<T: ToValue> ToValue for Vec<T> {
    fn to_value(&self) -> Value {
        Value::list(self, T::to_value)
    }
}

/// `None` for an empty string, so that it is printed as null.
pub fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// Renames the keys at every depth from snake_case to camelCase.
pub(super) fn use_camel_case(value: &mut Value) {
    match value {
        Value::List(items) => items.iter_mut().for_each(use_camel_case),
        Value::Map(entries) => {
            for (key, value) in entries {
                while let Some(at) = key.find('_') {
                    key.remove(at);
                    if let Some(letter) = key.get_mut(at..=at) {
                        letter.make_ascii_uppercase();
                    }
                }
                use_camel_case(value);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use mainstay_proto::mainstay::v1::ClusterMember;

    use super::*;
    use crate::output::{Format, Printer};

    #[test]
    fn a_report_keeps_order_and_empty_fields_and_follows_the_format() {
        let member = ClusterMember {
            name: "n_0".into(),
            applied_index: 7,
            ..ClusterMember::default()
        };
        let printed = |format| {
            let member =
                record!(member => name, applied_index, lag, zone = non_empty(&member.zone));
            let printer = Printer::capturing(format, None);
            let value = record!(all_up_members = vec![member]);
            printer.report(value, "text").unwrap();
            let printed = String::from_utf8(printer.captured()).unwrap();
            printed.split_whitespace().collect::<String>()
        };
        assert_eq!(printed(Format::Text), "text");
        assert_eq!(
            printed(Format::Json),
            r#"{"all_up_members":[{"name":"n_0","applied_index":7,"lag":null,"zone":null}]}"#
        );
        assert_eq!(
            printed(Format::JsonRest),
            r#"{"allUpMembers":[{"name":"n_0","appliedIndex":7,"lag":null,"zone":null}]}"#
        );
    }
}

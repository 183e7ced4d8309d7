//! Every limit of every field of every request, at its edge and one past it, through both bindings; made from the
//! descriptors, so that a new field is tested without a line here.

use http::Method as Verb;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use proptest::prelude::*;
use prost::Message;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, OneofDescriptor,
    ReflectMessage, Value,
};
use tonic::{Code, Status};

use super::{
    Validator,
    range::Range,
    rules::{Field, Shape, Table},
    violation::is_secret,
};
use crate::transport::{
    bindings::ApiBindings,
    descriptors::{Descriptors, Method, extension},
    test_services,
};

/// One request, and the field whose rule it breaks, if it does.
struct Case {
    message: DynamicMessage,
    broken: Option<(String, &'static str)>,
}

/// Makes messages that keep all rules, and ones that break one.
struct Maker {
    descriptors: Descriptors,
    table: Table,
}

impl Maker {
    fn new() -> Self {
        let descriptors = Descriptors::public().unwrap();
        let inputs = descriptors.methods().map(|method| &method.input);
        let table = Table::build(&descriptors.pool, inputs).unwrap();
        Self { descriptors, table }
    }

    fn rules(&self, field: &FieldDescriptor) -> &Field {
        let index = self.table.index(field.parent_message().full_name());
        let message = &self.table.messages[index.unwrap()];
        let mut fields = message.fields.iter();
        fields.find(|one| one.number == field.number()).unwrap()
    }

    /// A text of `length` characters that the field takes.
    fn text(&self, field: &FieldDescriptor, length: usize) -> String {
        let rules = self.rules(field);
        let fill = if rules.text.pattern.is_some() {
            "a"
        } else {
            "é"
        };
        fill.repeat(length)
    }

    /// Keeps every rule, with as little as that takes.
    fn base(&self, descriptor: &MessageDescriptor) -> DynamicMessage {
        let mut message = DynamicMessage::new(descriptor.clone());
        for field in descriptor.fields() {
            let rules = self.rules(&field);
            let least = rules
                .text
                .length
                .as_ref()
                .map_or(0, |range| range.low.max(0));
            let needed = rules.required || (least > 0 && field.kind() == Kind::String);
            if needed && !field.is_map() {
                let length = usize::try_from(least.max(1)).unwrap();
                let value = match field.kind() {
                    Kind::Message(_) => self.value(&field),
                    _ => Value::String(self.text(&field, length)),
                };
                message.set_field(&field, value);
            }
        }
        for oneof in self.choices(descriptor) {
            let field = oneof.fields().next().unwrap();
            let value = self.value(&field);
            message.set_field(&field, value);
        }
        message
    }

    fn choices(&self, descriptor: &MessageDescriptor) -> Vec<OneofDescriptor> {
        let exactly_one = extension(&self.descriptors.pool, "yandex.cloud.exactly_one").unwrap();
        let oneofs = descriptor.oneofs();
        let chosen = oneofs.filter(|oneof| oneof.options().has_extension(&exactly_one));
        chosen.collect()
    }

    fn value(&self, field: &FieldDescriptor) -> Value {
        match field.kind() {
            Kind::Message(message) => Value::Message(self.base(&message)),
            Kind::Int64 => Value::I64(1),
            _ => Value::String("a".to_owned()),
        }
    }

    /// All cases of a message.
    fn cases(&self, descriptor: &MessageDescriptor) -> Vec<Case> {
        let mut cases = vec![Case {
            message: self.base(descriptor),
            broken: None,
        }];
        for field in descriptor.fields() {
            self.field_cases(descriptor, &field, &mut cases);
        }
        for oneof in self.choices(descriptor) {
            let mut message = self.base(descriptor);
            for field in oneof.fields() {
                message.clear_field(&field);
            }
            cases.push(Case {
                message,
                broken: Some((oneof.name().to_owned(), "exactly one of")),
            });
        }
        cases
    }

    fn field_cases(
        &self,
        descriptor: &MessageDescriptor,
        field: &FieldDescriptor,
        cases: &mut Vec<Case>,
    ) {
        let rules = self.rules(field);
        let name = field.name().to_owned();
        let mut add = |value: Option<Value>, broken: Option<&'static str>| {
            let mut message = self.base(descriptor);
            match value {
                Some(one) if field.is_list() && one.as_list().is_none() => {
                    message.set_field(field, Value::List(vec![one]));
                }
                Some(value) => message.set_field(field, value),
                None => message.clear_field(field),
            }
            let broken = broken.map(|rule| (name.clone(), rule));
            cases.push(Case { message, broken });
        };
        if rules.required {
            add(None, Some("required, but not given"));
        }
        if let Some(range) = &rules.size {
            for (length, broken) in edges(range) {
                let rule = broken.then_some("number of elements must be");
                add(Some(self.many(field, length)), rule);
            }
        }
        if let Some(range) = &rules.value {
            for (number, broken) in edges(range) {
                let rule = broken.then_some("must be");
                let value = match field.kind() {
                    Kind::Int32 => Value::I32(i32::try_from(number).unwrap()),
                    _ => Value::I64(number),
                };
                add(Some(value), rule);
            }
        }
        match &rules.shape {
            Shape::Text => self.text_cases(field, &mut add),
            Shape::Map => self.map_cases(field, &mut add),
            Shape::Bytes => {
                for (length, broken) in rules.text.length.iter().flat_map(edges) {
                    let bytes = vec![7; usize::try_from(length).unwrap()];
                    let rule = broken.then_some("length must be");
                    add(Some(Value::Bytes(bytes.into())), rule);
                }
            }
            Shape::Enum(_) if !field.is_list() => {
                add(Some(Value::EnumNumber(1)), None);
                add(Some(Value::EnumNumber(99)), Some("is not a value of"));
            }
            Shape::Message(_) => self.nested_cases(descriptor, field, cases),
            _ => {}
        }
    }

    fn text_cases(
        &self,
        field: &FieldDescriptor,
        add: &mut impl FnMut(Option<Value>, Option<&'static str>),
    ) {
        let rules = self.rules(field);
        let exactly_one = field
            .containing_oneof()
            .is_some_and(|oneof| self.choices(field.parent_message()).contains(&oneof));
        for (length, broken) in rules.text.length.iter().flat_map(edges) {
            let text = self.text(field, usize::try_from(length).unwrap());
            // Of a choice the empty text is no choice; that is a case of its own.
            if !(text.is_empty() && (exactly_one || rules.required)) {
                let rule = broken.then_some("length must be");
                add(Some(Value::String(text)), rule);
            }
        }
        if let Some(pattern) = &rules.text.pattern {
            for wrong in ["!", "é", "a\n", "\na", "a a"] {
                assert!(!pattern.whole.is_match(wrong), "{wrong:?}");
                add(Some(Value::String(wrong.to_owned())), Some("must match"));
            }
            if pattern.text.contains("{0,63}") {
                add(Some(Value::String("a".repeat(64))), None);
                add(Some(Value::String("a".repeat(65))), Some("must match"));
            }
        }
    }

    fn map_cases(
        &self,
        field: &FieldDescriptor,
        add: &mut impl FnMut(Option<Value>, Option<&'static str>),
    ) {
        let rules = self.rules(field);
        let map = |key: String, value: String| {
            let entry = (MapKey::String(key), Value::String(value));
            Some(Value::Map([entry].into()))
        };
        for (length, broken) in rules.text.length.iter().flat_map(edges) {
            let value = self.text(field, usize::try_from(length).unwrap());
            add(
                map("a".to_owned(), value),
                broken.then_some("length must be"),
            );
        }
        for (length, broken) in rules.key.length.iter().flat_map(edges) {
            let key = "a".repeat(usize::try_from(length).unwrap());
            let rule = broken.then_some("key length must be");
            add(map(key, String::new()), rule);
        }
        if rules.text.pattern.is_some() {
            add(
                map("a".to_owned(), "A".to_owned()),
                Some("must match [-_0-9a-z]*"),
            );
        }
        if rules.key.pattern.is_some() {
            add(map("1".to_owned(), String::new()), Some("key must match"));
        }
    }

    /// The cases of a message inside, each in an outer one that is right.
    fn nested_cases(
        &self,
        descriptor: &MessageDescriptor,
        field: &FieldDescriptor,
        cases: &mut Vec<Case>,
    ) {
        let Kind::Message(inner) = field.kind() else {
            return;
        };
        for case in self.cases(&inner) {
            let mut message = self.base(descriptor);
            let value = Value::Message(case.message);
            let (value, at) = if field.is_list() {
                (Value::List(vec![value]), "[0]")
            } else {
                (value, "")
            };
            message.set_field(field, value);
            let broken = case.broken.map(|(name, rule)| {
                let place = format!("{}{at}.{name}", field.name());
                (place, rule)
            });
            cases.push(Case { message, broken });
        }
    }

    fn many(&self, field: &FieldDescriptor, count: i64) -> Value {
        let count = usize::try_from(count).unwrap();
        if field.is_map() {
            let entry = |at| {
                (
                    MapKey::String(format!("k{at}")),
                    Value::String(String::new()),
                )
            };
            return Value::Map((0..count).map(entry).collect());
        }
        let one = match field.kind() {
            Kind::Enum(_) => Value::EnumNumber(1),
            _ => self.value(field),
        };
        Value::List(vec![one; count])
    }
}

/// The numbers at the edges of a range, and those one past them that can be.
fn edges(range: &Range) -> Vec<(i64, bool)> {
    let mut edges = Vec::new();
    if range.low > 0 {
        edges.extend([(range.low, false), (range.low - 1, true)]);
    }
    if range.high < i64::MAX {
        edges.extend([(range.high, false), (range.high + 1, true)]);
    }
    edges
}

/// The same request as HTTP sends it; none where a field of the path is empty.
fn as_http(method: &Method, message: &DynamicMessage) -> Option<(Verb, String, String)> {
    let binding = method.bindings.first()?;
    let mut rest = message.clone();
    let mut target = String::new();
    for part in binding.template.split_inclusive(['{', '}']) {
        let Some(name) = part.strip_suffix('}') else {
            target.push_str(part.strip_suffix('{').unwrap_or(part));
            continue;
        };
        let value = rest.take_field_by_name(name)?;
        let value = value.as_str().filter(|value| !value.is_empty())?;
        target.push_str(&escaped(value));
    }
    let json = serde_json::to_value(&rest).unwrap();
    if binding.has_body {
        return Some((binding.verb.clone(), target, json.to_string()));
    }
    let mut mark = '?';
    for (name, value) in json.as_object().unwrap() {
        let values = match value {
            serde_json::Value::Array(values) => values.clone(),
            value => vec![value.clone()],
        };
        for value in values {
            let text = value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned);
            target.push_str(&format!("{mark}{name}={}", escaped(&text)));
            mark = '&';
        }
    }
    Some((binding.verb.clone(), target, String::new()))
}

fn escaped(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

async fn check(api: &ApiBindings, method: &Method, case: &Case) -> bool {
    let bytes = case.message.encode_to_vec();
    let status = match test_services::grpc(api, &method.path, &bytes).await {
        Ok(_) => Status::ok(""),
        Err(status) => status,
    };
    match &case.broken {
        None => assert_eq!(status.code(), Code::Unimplemented, "{status:?}"),
        Some((field, rule)) => {
            assert_eq!(
                status.code(),
                Code::InvalidArgument,
                "{} {field} {rule}",
                method.path
            );
            let told = status.message();
            assert!(
                told.contains(field.as_str()) && told.contains(rule),
                "{told}"
            );
            assert!(!status.details().is_empty());
            let name = field.rsplit('.').next().unwrap();
            assert!(!is_secret(name) || !told.contains("value"), "{told}");
        }
    }
    let Some((verb, target, body)) = as_http(method, &case.message) else {
        return false;
    };
    let (code, json) = test_services::json(api, verb, &target, &body).await;
    assert_eq!(json["code"], status.code() as i32, "{target} {json}");
    // An enum's number that is unknown does not come as far as the limits.
    if case
        .broken
        .as_ref()
        .is_none_or(|(_, rule)| !rule.contains("not a value"))
    {
        assert_eq!(json["message"], status.message(), "{target}");
    }
    let http = if case.broken.is_some() { 400 } else { 501 };
    assert_eq!(code.as_u16(), http, "{target} {json}");
    true
}

#[tokio::test]
async fn each_limit_holds_at_its_edge_and_not_past_it_in_both_bindings() {
    let maker = Maker::new();
    let api = test_services::builder().await.build().unwrap();
    let (mut right, mut wrong, mut as_json) = (0, 0, 0);
    let methods: Vec<_> = maker.descriptors.methods().cloned().collect();
    for method in methods {
        for case in maker.cases(&method.input) {
            as_json += usize::from(check(&api, &method, &case).await);
            if case.broken.is_some() {
                wrong += 1;
            } else {
                right += 1;
            }
        }
    }
    // So that a generator that finds nothing is seen.
    assert!(right > 200 && wrong > 300, "{right} {wrong}");
    assert!(as_json > 400, "{as_json}");
}

/// Bytes that are often nearly a message: parts of good ones, put together and with some bytes changed.
fn nearly_a_message() -> impl Strategy<Value = (usize, Vec<u8>)> {
    let maker = Maker::new();
    let mut good = Vec::new();
    for (index, method) in maker.descriptors.methods().enumerate() {
        for case in maker.cases(&method.input) {
            let bytes = case.message.encode_to_vec();
            if bytes.len() < 4_096 {
                good.push((index, bytes));
            }
        }
    }
    let changes = prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4);
    let more = prop::collection::vec(any::<u8>(), 0..8);
    let cut = any::<prop::sample::Index>();
    (
        prop::sample::select(good),
        changes,
        more,
        cut,
        any::<bool>(),
    )
        .prop_map(|((index, mut bytes), changes, more, cut, is_cut)| {
            if is_cut && !bytes.is_empty() {
                bytes.truncate(cut.index(bytes.len()));
            }
            bytes.extend(more);
            for (at, byte) in changes {
                if !bytes.is_empty() {
                    let at = at.index(bytes.len());
                    bytes[at] = byte;
                }
            }
            (index, bytes)
        })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20_000))]

    #[test]
    fn what_passes_the_walk_decodes((index, bytes) in nearly_a_message()) {
        thread_local! {
            static WORLD: (Descriptors, Validator) = {
                let descriptors = Descriptors::public().unwrap();
                let validator = Validator::new(&descriptors).unwrap();
                (descriptors, validator)
            };
        }
        WORLD.with(|(descriptors, validator)| {
            let method = descriptors.methods().nth(index).unwrap();
            let checked = validator.check(method, &bytes);
            let decoded = DynamicMessage::decode(method.input.clone(), bytes.as_slice());
            if let Err(status) = checked {
                assert_eq!(status.code(), Code::InvalidArgument);
            } else {
                let decoded = decoded.unwrap();
                assert_eq!(decoded.descriptor(), method.input);
            }
        });
    }
}

#[test]
fn many_small_elements_are_refused_before_they_become_large() {
    let descriptors = Descriptors::public().unwrap();
    let validator = Validator::new(&descriptors).unwrap();
    let path = "/yandex.cloud.iot.devices.v1.DeviceService/Create";
    let method = descriptors.method(path).unwrap();
    let mut bytes = b"\x0a\x01a".to_vec();
    bytes.extend([0x22, 0].repeat(super::ELEMENTS));
    validator.check(method, &bytes).unwrap();
    bytes.extend([0x22, 0]);
    let refused = validator.check(method, &bytes).unwrap_err();
    assert!(refused.message().contains("list elements"), "{refused:?}");
}

#[test]
fn messages_inside_each_other_without_end_are_refused() {
    // No message of ours holds itself; the depth is a bound on what a later one could.
    let descriptors = Descriptors::public().unwrap();
    let validator = Validator::new(&descriptors).unwrap();
    let method = descriptors
        .method("/mainstay.v1.FleetService/Import")
        .unwrap();
    let mut bytes = Vec::new();
    for _ in 0..2_000 {
        let mut outer = vec![0x12];
        prost::encoding::encode_varint(bytes.len() as u64, &mut outer);
        outer.extend(&bytes);
        bytes = outer;
    }
    let refused = validator.check(method, &bytes).unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
}

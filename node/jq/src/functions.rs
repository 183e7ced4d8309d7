//! The functions that are written in Rust. Each replaces the library's function of the same name and arity.
//!
//! Names that begin with `_` serve `definitions.jq`, [`crate::rewrite`] and [`crate::missing_fields`].

use jaq_core::{
    Bind, Cv, Exn, Native, ValX, ValXs,
    box_iter::box_once,
    data::JustLut,
    native::{Fun, bome, v},
    ops::Math,
};
use jaq_json::{Map, Num, Rc, Val};

use crate::{
    arithmetic,
    json::{self, describe, type_name},
    line_protocol, number,
    observations::Observations,
    paths, regex, strings,
    value::{Error, Value, outcome},
};

pub(crate) type Data = JustLut<Value>;

/// A function of its input and its arguments' values, with one result.
macro_rules! function {
    ($name:expr, |$input:pat_param $(, $argument:ident)*| $body:expr) => {{
        const ARITY: usize = <[&str]>::len(&[$(stringify!($argument)),*]);
        fn apply(($input, [$($argument),*]): (Val, [Val; ARITY])) -> Result<Val, String> {
            $body
        }
        let native = Native::<Data>::new(|cv| bome(outcome(apply(arguments(cv)))));
        ($name, v(ARITY), native)
    }};
}

/// These use the C library, as jq does. The library's own implementations can differ in the last digit.
macro_rules! of_doubles {
    ($($name:literal $method:ident),*) => {
        [$(function!($name, |x| Ok(double(&x)?.$method().into()))),*]
    };
}

pub(crate) fn all() -> impl Iterator<Item = Fun<Data>> {
    let simple = values().into_iter().chain(numbers()).chain(texts());
    simple.chain(generators())
}

fn values() -> Vec<Fun<Data>> {
    vec![
        function!("null", |_| Ok(Val::Null)),
        function!("true", |_| Ok(true.into())),
        function!("false", |_| Ok(false.into())),
        function!("type", |x| Ok(Val::utf8_str(type_name(&x)))),
        function!("isnumber", |x| Ok(matches!(x, Val::Num(_)).into())),
        function!("isstring", |x| Ok((type_name(&x) == "string").into())),
        function!("isarray", |x| Ok(matches!(x, Val::Arr(_)).into())),
        function!("isobject", |x| Ok(matches!(x, Val::Obj(_)).into())),
        function!("length", |x| length(x)),
        function!("has", |x, key| paths::has(&x, &key).map(Val::from)),
        function!("contains", |x, part| checked_contains(&x, &part)),
        function!("bsearch", |x, item| Ok(search(items(&x)?, &item).into())),
        function!("to_entries", |x| to_entries(&x)),
        function!("_copy", |x| Ok(copied(x))),
        function!("_expect_field", |x, key| {
            if paths::has(&x, &key) == Ok(false) {
                let name = strings::text(&key)?.to_string();
                Observations::update(|run| _ = run.missing_field.get_or_insert(name));
            }
            Ok(true.into())
        }),
        function!("_merged", |x| merged(items(&x)?)),
        function!("_set_path", |mut x, path, new| {
            paths::set_path(&mut x, items(&path)?, new).map(|()| x)
        }),
        function!("delpaths", |mut x, all| {
            let all: Result<Vec<_>, _> = items(&all)?.iter().map(items).collect();
            paths::delete_paths(&mut x, &mut all?).map(|()| x)
        }),
    ]
}

fn numbers() -> Vec<Fun<Data>> {
    let mut all = vec![
        function!("nan", |_| Ok(f64::NAN.into())),
        function!("infinite", |_| Ok(f64::INFINITY.into())),
        function!("isnormal", |x| Ok(double(&x)
            .is_ok_and(f64::is_normal)
            .into())),
        function!("floor", |x| round(x, f64::floor)),
        function!("ceil", |x| round(x, f64::ceil)),
        function!("round", |x| round(x, f64::round)),
        function!("trunc", |x| round(x, f64::trunc)),
        function!("nearbyint", |x| round(x, f64::round_ties_even)),
        function!("pow", |_, x, y| Ok(double(&x)?.powf(double(&y)?).into())),
        function!("atan2", |_, x, y| Ok(double(&x)?.atan2(double(&y)?).into())),
        function!("hypot", |_, x, y| Ok(double(&x)?.hypot(double(&y)?).into())),
    ];
    all.extend(of_doubles!(
        "exp" exp, "exp2" exp2, "expm1" exp_m1, "log" ln, "log2" log2, "log10" log10, "log1p" ln_1p, "sin" sin, "cos" cos,
        "tan" tan, "asin" asin, "acos" acos, "atan" atan, "sinh" sinh, "cosh" cosh, "tanh" tanh
    ));
    all
}

fn texts() -> Vec<Fun<Data>> {
    vec![
        function!("tojson", |x| Ok(Val::utf8_str(json::text(&x)))),
        function!("fromjson", |x| strings::from_json(&x)),
        function!("tonumber", |x| strings::to_number(&x)),
        function!("tobytes", |x| strings::to_bytes(&x)),
        function!("explode", |x| strings::explode(&x)),
        function!("implode", |x| strings::implode(&x)),
        function!("decode_base64", |x| strings::decode_base64(&x)),
        function!("decode_uri", |x| strings::decode_uri(&x)),
        function!("indices", |x, part| strings::indices(&x, &part)),
        function!("_test", |x, re, flags| regex::test(&x, &re, &flags)),
        function!("_search", |x, re, flags| regex::search(&x, &re, &flags)),
        function!("_join", |x, separator| join(items(&x)?, &separator)),
        function!("_microseconds", |x| line_protocol::nanoseconds(&x)
            .map(|nanos| ((nanos / 1_000) as isize).into())),
        function!("_influx_line", |_, name, tags, fields, time, options| {
            line_protocol::line(&name, &tags, &fields, &time, &options)
        }),
    ]
}

/// Those that run an argument, or that `path` can follow.
fn generators() -> Vec<Fun<Data>> {
    let (value, filter) = (Bind::Var(()), Bind::Fun(()));
    let empty = Native::<Data>::new(|_| Box::new(std::iter::empty()));
    let (_, _, get_path) = function!("getpath", |x, path| paths::get_path(&x, items(&path)?));
    let get_path = get_path.with_paths(|(mut context, (Value(x), before))| {
        let Value(path) = context.pop_var();
        let found = items(&path).and_then(|keys| {
            let path = before.extend(keys.iter().cloned().map(Value));
            Ok((Value(paths::get_path(&x, keys)?), path))
        });
        box_once(found.map_err(exception))
    });
    vec![
        (
            "empty",
            v(0),
            empty.with_paths(|_| Box::new(std::iter::empty())),
        ),
        ("getpath", v(1), get_path),
        (
            "_assign",
            [filter.clone(), value].into(),
            Native::new(|cv| box_once(assign(cv))),
        ),
        (
            "_update",
            [filter.clone(), filter.clone()].into(),
            Native::new(|cv| box_once(update(cv))),
        ),
        (
            "del",
            [filter.clone()].into(),
            Native::new(|cv| box_once(delete(cv))),
        ),
        (
            "_steps",
            [filter.clone()].into(),
            Native::new(|cv| steps(cv)),
        ),
        (
            "fromstream",
            [filter].into(),
            Native::new(|cv| from_stream(cv)),
        ),
    ]
}

/// `PATHS = $value`
fn assign<'a>((mut context, input): Cv<'a, Data>) -> ValX<'a, Value> {
    let Value(new) = context.pop_var();
    let all = paths_of(&mut context, &input)?;
    let Value(mut value) = input;
    for path in all {
        paths::set_path(&mut value, &path, new.clone()).map_err(exception)?;
    }
    Ok(Value(value))
}

/// `PATHS |= NEW`: each path gets the first result, and is deleted at the end if there is none.
fn update<'a>((mut context, input): Cv<'a, Data>) -> ValX<'a, Value> {
    let (new, new_context) = context.pop_fun();
    let all = paths_of(&mut context, &input)?;
    let (Value(mut value), mut deleted) = (input, Vec::new());
    for (at, path) in all.iter().enumerate() {
        // A later path may still read what is deleted at the end.
        let old = match at + 1 == all.len() {
            true => paths::take_path(&mut value, path),
            false => paths::get_path(&value, path),
        };
        let old = old.map_err(exception)?;
        match new.run((new_context.clone(), Value(old))).next() {
            Some(new) => paths::set_path(&mut value, path, new?.0).map_err(exception)?,
            None => deleted.push(&path[..]),
        }
    }
    paths::delete_paths(&mut value, &mut deleted).map_err(exception)?;
    Ok(Value(value))
}

fn delete<'a>((mut context, input): Cv<'a, Data>) -> ValX<'a, Value> {
    let all = paths_of(&mut context, &input)?;
    let (Value(mut value), mut all) = (input, Vec::from_iter(all.iter().map(Vec::as_slice)));
    paths::delete_paths(&mut value, &mut all).map_err(exception)?;
    Ok(Value(value))
}

/// Of the last argument.
fn paths_of<'a>(
    context: &mut jaq_core::Ctx<'a, Data>,
    input: &Value,
) -> ValX<'a, Vec<Vec<Val>>, Value> {
    let (filter, context) = context.pop_fun();
    Observations::update(|run| run.has_indexed_bytes = false);
    let found = filter.paths((context, (input.clone(), Default::default())));
    let paths = found.map(|found| {
        let mut path: Vec<Val> = found?.1.iter().map(|key| key.0.clone()).collect();
        path.reverse();
        Ok(path)
    });
    let paths = paths.collect::<ValX<'a, _, Value>>();
    // Also after an error, which the program can catch.
    Observations::update(|run| run.has_skipped_bytes |= run.has_indexed_bytes);
    paths
}

/// The update of a `foreach`. jq continues only from its last result, or from null, but the library from each.
///
/// A state is `[VALUE, IS_LAST]`, or `[]` after an update without a result. One that is not the last has no successor.
fn steps<'a>((mut context, Value(state)): Cv<'a, Data>) -> ValXs<'a, Value> {
    let (update, context) = context.pop_fun();
    let mut state = match state {
        Val::Arr(state) => Rc::unwrap_or_clone(state),
        _ => Vec::new(),
    };
    if state.pop() == Some(Val::Bool(false)) {
        return Box::new(std::iter::empty());
    }
    let value = Value(state.pop().unwrap_or_default());
    let mut results = update.run((context, value)).peekable();
    if results.peek().is_none() {
        return box_once(Ok(Value::from_iter([])));
    }
    Box::new(std::iter::from_fn(move || {
        let result = results.next()?;
        Some(result.map(|value| Value::from_iter([value, results.peek().is_none().into()])))
    }))
}

fn from_stream<'a>((mut context, input): Cv<'a, Data>) -> ValXs<'a, Value> {
    let (events, context) = context.pop_fun();
    let mut built = Val::Null;
    Box::new(events.run((context, input)).filter_map(move |event| {
        let whole = event.and_then(|Value(event)| add_event(&mut built, &event).map_err(exception));
        whole.map(|whole| whole.map(Value)).transpose()
    }))
}

/// Returns the value if the event completes it.
fn add_event(built: &mut Val, event: &Val) -> Result<Option<Val>, String> {
    let count = |value: &Val| double(&length(value.clone())?);
    let (parts, path) = (count(event)?, paths::get(event, &0_usize.into())?);
    if parts == 2.0 {
        paths::set_path(built, items(&path)?, paths::get(event, &1_usize.into())?)?;
    }
    // An event without a value ends what is around its path, and a value without a path is alone.
    Ok((count(&path)? + parts == 2.0).then(|| std::mem::take(built)))
}

fn to_entries(value: &Val) -> Result<Val, String> {
    let entry = |key, value: &Val| {
        let fields = [("key", key), ("value", value.clone())];
        Val::obj(Map::from_iter(
            fields.map(|(name, part)| (Val::utf8_str(name), part)),
        ))
    };
    match value {
        Val::Arr(items) => Ok(items
            .iter()
            .enumerate()
            .map(|(at, item)| entry(at.into(), item))
            .collect()),
        Val::Obj(entries) => Ok(entries
            .iter()
            .map(|(name, value)| entry(name.clone(), value))
            .collect()),
        other => Err(format!("{} has no keys", describe(other))),
    }
}

/// An equal value at an address of its own.
fn copied(mut value: Val) -> Val {
    match &mut value {
        Val::TStr(bytes) | Val::BStr(bytes) => **bytes = bytes.to_vec().into(),
        Val::Arr(items) => _ = Rc::make_mut(items),
        Val::Obj(entries) => _ = Rc::make_mut(entries),
        _ => {}
    }
    value
}

/// The sum of objects.
fn merged(objects: &[Val]) -> Result<Val, String> {
    let all = Map::with_capacity_and_hasher(objects.len(), Default::default());
    let add = |all, one: &Val| arithmetic::calculate(all, Math::Add, one.clone());
    objects.iter().try_fold(Val::obj(all), add)
}

fn join(texts: &[Val], separator: &Val) -> Result<Val, String> {
    let parts = texts.iter().flat_map(|text| [separator, text]).skip(1);
    let add = |all, part| arithmetic::calculate(all, Math::Add, part);
    parts.cloned().try_fold(Val::utf8_str(""), add)
}

fn arguments<const N: usize>((mut context, Value(input)): Cv<'_, Data>) -> (Val, [Val; N]) {
    let mut arguments = std::array::from_fn(|_| context.pop_var().0);
    arguments.reverse();
    (input, arguments)
}

fn exception<'a>(error: String) -> Exn<'a, Value> {
    Error::str(error).into()
}

fn items(value: &Val) -> Result<&[Val], String> {
    match value {
        Val::Arr(items) => Ok(items),
        other => Err(format!("{} is not an array", describe(other))),
    }
}

fn number(value: Val) -> Result<Num, String> {
    match value {
        Val::Num(number) => Ok(number),
        other => Err(format!("{} is not a number", describe(&other))),
    }
}

fn double(value: &Val) -> Result<f64, String> {
    Ok(number::to_double(&number(value.clone())?))
}

fn round(value: Val, rounding: fn(f64) -> f64) -> Result<Val, String> {
    Ok(Val::Num(number::round(number(value)?, rounding)))
}

fn length(value: Val) -> Result<Val, String> {
    let length = match value {
        Val::Null => 0,
        Val::Bool(_) => return Err(format!("{} has no length", describe(&value))),
        Val::Num(number) => return Ok(Val::Num(number::absolute(number))),
        Val::TStr(_) => strings::text(&value)?.chars().count(),
        Val::BStr(bytes) => bytes.len(),
        Val::Arr(items) => items.len(),
        Val::Obj(entries) => entries.len(),
    };
    Ok((length as f64).into())
}

/// For jq, true and false are of different types here.
fn checked_contains(whole: &Val, part: &Val) -> Result<Val, String> {
    if type_name(whole) != type_name(part) || matches!(whole, Val::Bool(_)) && whole != part {
        let (whole, part) = (describe(whole), describe(part));
        return Err(format!("cannot check whether {whole} contains {part}"));
    }
    Ok(contains(whole, part).into())
}

fn contains(whole: &Val, part: &Val) -> bool {
    match (whole, part) {
        (Val::TStr(whole) | Val::BStr(whole), Val::TStr(part) | Val::BStr(part)) => {
            part.is_empty() || whole.windows(part.len()).any(|one| one == **part)
        }
        (Val::Arr(whole), Val::Arr(parts)) => {
            let mut parts = parts.iter();
            parts.all(|part| whole.iter().any(|item| contains(item, part)))
        }
        (Val::Obj(whole), Val::Obj(parts)) => {
            let mut parts = parts.iter();
            parts.all(|(key, part)| whole.get(key).is_some_and(|item| contains(item, part)))
        }
        _ => whole == part,
    }
}

/// Unlike the standard library's search, it finds the same one of equal items as jq.
fn search(sorted: &[Val], item: &Val) -> isize {
    let (mut start, mut end) = (0, sorted.len());
    while start < end {
        let middle = start.midpoint(end);
        match item.cmp(&sorted[middle]) {
            std::cmp::Ordering::Equal => return middle as isize,
            std::cmp::Ordering::Less => end = middle,
            std::cmp::Ordering::Greater => start = middle + 1,
        }
    }
    -1 - start as isize
}

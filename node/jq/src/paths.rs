//! Reads, sets and deletes parts of a value. A slice is the key `{"start": FROM, "end": TO}`.

use std::ops::Range;

use jaq_json::{Map, Rc, Val};

use crate::{
    json::{describe, excerpt, type_name},
    number::to_double,
    observations::Observations,
};

/// jq has no such limit, but one wrong index would exhaust the memory.
const MAX_GROWTH: usize = 1_000_000;

pub(crate) fn get(value: &Val, key: &Val) -> Result<Val, String> {
    Ok(match (value, key) {
        (Val::Obj(entries), Val::TStr(_) | Val::BStr(_)) => {
            entries.get(key).cloned().unwrap_or_default()
        }
        (Val::Arr(items), Val::Num(index)) => {
            let item = position(to_double(index), items.len()).and_then(|at| items.get(at));
            item.cloned().unwrap_or_default()
        }
        (Val::BStr(bytes), Val::Num(index)) => {
            let byte = position(to_double(index), bytes.len()).and_then(|at| bytes.get(at));
            byte.map_or(Val::Null, |byte| usize::from(*byte).into())
        }
        (Val::Arr(items), Val::Obj(slice)) => {
            items[range(slice, items.len())?].iter().cloned().collect()
        }
        (Val::BStr(bytes), Val::Obj(slice)) => {
            Val::byte_str(bytes.slice(range(slice, bytes.len())?))
        }
        (Val::TStr(bytes), Val::Obj(slice)) if bytes.is_ascii() => {
            Val::utf8_str(bytes.slice(range(slice, bytes.len())?))
        }
        (Val::TStr(bytes), Val::Obj(slice)) => {
            let text = String::from_utf8_lossy(bytes);
            let range = range(slice, text.chars().count())?;
            let part = text.chars().skip(range.start).take(range.len());
            Val::utf8_str(part.collect::<String>())
        }
        (Val::Arr(items), Val::Arr(part)) => {
            let starts = (0..items.len()).filter(|at| items[*at..].starts_with(part));
            starts.filter(|_| !part.is_empty()).map(Val::from).collect()
        }
        (Val::Null, Val::TStr(_) | Val::Num(_) | Val::Obj(_)) => Val::Null,
        _ => {
            if matches!(value, Val::BStr(_)) {
                Observations::update(|run| run.has_indexed_bytes = true);
            }
            let (value, key) = (describe(value), excerpt(key));
            return Err(format!("cannot index {value} with {key}"));
        }
    })
}

pub(crate) fn has(value: &Val, key: &Val) -> Result<bool, String> {
    match (value, key) {
        (Val::Null, _) => Ok(false),
        (Val::Obj(entries), Val::TStr(_)) => Ok(entries.contains_key(key)),
        (Val::Arr(items), Val::Num(index)) => {
            Ok((0.0..items.len() as f64).contains(&to_double(index).trunc()))
        }
        _ => Err(format!(
            "cannot check whether {} has the key {}",
            describe(value),
            excerpt(key)
        )),
    }
}

pub(crate) fn get_path(value: &Val, path: &[Val]) -> Result<Val, String> {
    path.iter().try_fold(value.clone(), |at, key| get(&at, key))
}

/// As [`get_path`], but leaves null in the place of an array, object or string, which can then grow without a copy.
pub(crate) fn take_path(value: &mut Val, path: &[Val]) -> Result<Val, String> {
    let found = get_path(value, path)?;
    let is_stored = path
        .iter()
        .all(|key| matches!(key, Val::TStr(_) | Val::Num(_)));
    if is_stored && matches!(found, Val::Arr(_) | Val::Obj(_) | Val::TStr(_)) {
        set_path(value, path, Val::Null)?;
    }
    Ok(found)
}

/// Copies only the containers that have other references.
pub(crate) fn set_path(value: &mut Val, path: &[Val], new: Val) -> Result<(), String> {
    let Some((key, rest)) = path.split_first() else {
        *value = new;
        return Ok(());
    };
    observe_edit(value);
    if let Val::Null = value {
        *value = match key {
            Val::TStr(_) => Val::obj(Map::default()),
            Val::Obj(_) if !rest.is_empty() => return set_slice(value, key, rest, new),
            _ => Val::Arr(Rc::default()),
        };
    }
    match (&mut *value, key) {
        (Val::Obj(entries), Val::TStr(_)) => {
            let entries = Rc::make_mut(entries);
            set_path(entries.entry(key.clone()).or_default(), rest, new)
        }
        (Val::Arr(items), Val::Num(index)) => {
            let length = items.len();
            let at = position(to_double(index), length)
                .ok_or_else(|| format!("the index {} is outside the array", excerpt(key)))?;
            if at >= length + MAX_GROWTH {
                return Err(format!(
                    "the index {at} is too large: an array of {length} items can grow by {MAX_GROWTH} at once"
                ));
            }
            let items = Rc::make_mut(items);
            items.resize(length.max(at + 1), Val::Null);
            set_path(&mut items[at], rest, new)
        }
        (Val::Arr(_), Val::Obj(_)) => set_slice(value, key, rest, new),
        _ => Err(format!(
            "cannot set {} in {}",
            excerpt(key),
            describe(value)
        )),
    }
}

fn set_slice(value: &mut Val, key: &Val, rest: &[Val], new: Val) -> Result<(), String> {
    let mut part = get(value, key)?;
    set_path(&mut part, rest, new)?;
    if let Val::Null = value {
        *value = Val::Arr(Rc::default());
    }
    let (Val::Arr(items), Val::Obj(slice), Val::Arr(part)) = (value, key, &part) else {
        return Err(format!("cannot assign {} to a slice", describe(&part)));
    };
    let range = range(slice, items.len())?;
    Rc::make_mut(items).splice(range, part.iter().cloned());
    Ok(())
}

/// Every index refers to the value as it was before.
pub(crate) fn delete_paths(value: &mut Val, paths: &mut [&[Val]]) -> Result<(), String> {
    paths.sort_by(|x, y| {
        let mut keys = x.iter().zip(*y).map(|(x, y)| compare(x, y));
        let first = keys.find(|order| order.is_ne());
        first.unwrap_or_else(|| x.len().cmp(&y.len()))
    });
    if paths.first().is_some_and(|path| path.is_empty()) {
        *value = Val::Null;
        return Ok(());
    }
    let mut keys = Vec::new();
    for group in paths.chunk_by(|x, y| x[0] == y[0]) {
        observe_edit(value);
        let key = &group[0][..1];
        if group[0].len() == 1 {
            keys.extend(key);
            continue;
        }
        let mut part = get_path(value, key)?;
        if !matches!(part, Val::Null) {
            let mut rests: Vec<_> = group.iter().map(|path| &path[1..]).collect();
            delete_paths(&mut part, &mut rests)?;
            set_path(value, key, part)?;
        }
    }
    delete_keys(value, &keys)
}

fn delete_keys(value: &mut Val, keys: &[&Val]) -> Result<(), String> {
    let length = match value {
        Val::Null => return Ok(()),
        Val::Arr(items) => items.len(),
        Val::Obj(entries) => entries.len(),
        _ => 0,
    };
    let mut is_kept = vec![true; length];
    for key in keys {
        let one = |at: Option<usize>| at.filter(|at| *at < length).map_or(0..0, |at| at..at + 1);
        let deleted = match (&*value, key) {
            (Val::Obj(entries), Val::TStr(_)) => one(entries.get_index_of(*key)),
            (Val::Arr(_), Val::Num(index)) => one(position(to_double(index), length)),
            (Val::Arr(_), Val::Obj(slice)) => range(slice, length)?,
            _ => {
                let (key, value) = (excerpt(key), type_name(value));
                return Err(format!("cannot delete {key} from {value}"));
            }
        };
        is_kept[deleted].fill(false);
    }
    let mut is_kept = is_kept.iter().copied();
    match value {
        _ if is_kept.clone().all(|is_kept| is_kept) => {}
        Val::Arr(items) => Rc::make_mut(items).retain(|_| is_kept.next() == Some(true)),
        Val::Obj(entries) => Rc::make_mut(entries).retain(|_, _| is_kept.next() == Some(true)),
        _ => {}
    }
    Ok(())
}

/// No part of bytes can be set or deleted, and the program can catch the error.
fn observe_edit(value: &Val) {
    if matches!(value, Val::BStr(_)) {
        Observations::update(|run| run.has_skipped_bytes = true);
    }
}

/// The order of `sort`. In jq, NaN is less than itself, but sorting needs a total order.
pub(crate) fn compare(left: &Val, right: &Val) -> std::cmp::Ordering {
    match left.cmp(right) {
        order if order.is_lt() && right.cmp(left).is_lt() => std::cmp::Ordering::Equal,
        order => order,
    }
}

/// `None` before the first item. A negative index counts from the end.
fn position(index: f64, length: usize) -> Option<usize> {
    let index = index.trunc();
    let at = index + if index < 0.0 { length as f64 } else { 0.0 };
    (at >= 0.0).then_some(at.min(1e15) as usize)
}

/// The start is rounded down, and the end up.
fn range(slice: &Map, length: usize) -> Result<Range<usize>, String> {
    let length = length as f64;
    let bound = |name: &'static str, default: f64| match slice.get(&Val::utf8_str(name)) {
        Some(Val::Null) => Ok(default),
        Some(Val::Num(number)) => Ok(match to_double(number) {
            at if at.is_nan() => default,
            at if at < 0.0 => (at + length).max(0.0),
            at => at.min(length),
        }),
        _ => Err(format!("the {name} of a slice must be a number or null")),
    };
    let start = bound("start", 0.0)? as usize;
    Ok(start..start.max(bound("end", length)?.ceil() as usize))
}

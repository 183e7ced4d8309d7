//! The operators `+`, `-`, `*`, `/` and `%`.

use jaq_core::ops::Math;
use jaq_json::{Rc, Val};

use crate::{json::describe, number};

pub(crate) fn calculate(left: Val, operator: Math, right: Val) -> Result<Val, String> {
    let refuse = |left: &Val, right: &Val, why: &str| {
        let verb = match operator {
            Math::Add => "added",
            Math::Sub => "subtracted",
            Math::Mul => "multiplied",
            Math::Div | Math::Rem => "divided",
        };
        let (left, right) = (describe(left), describe(right));
        Err(format!("{left} and {right} cannot be {verb}{why}"))
    };
    match (&left, operator, &right) {
        (Val::Num(x), _, Val::Num(y)) => match number::calculate(x, operator, y) {
            Some(result) => Ok(Val::Num(result)),
            None => refuse(&left, &right, " because the divisor is zero"),
        },
        (Val::TStr(text), Math::Mul, Val::Num(count))
        | (Val::Num(count), Math::Mul, Val::TStr(text)) => {
            repeat(text, number::to_double(count), Val::utf8_str)
        }
        (Val::BStr(bytes), Math::Mul, Val::Num(count))
        | (Val::Num(count), Math::Mul, Val::BStr(bytes)) => {
            repeat(bytes, number::to_double(count), Val::byte_str)
        }
        (Val::Arr(items), Math::Sub, Val::Arr(removed)) => {
            let kept = items.iter().filter(|item| !removed.contains(item));
            Ok(Val::Arr(Rc::new(kept.cloned().collect())))
        }
        // The library does as jq for these.
        (Val::Null, Math::Add, _)
        | (_, Math::Add, Val::Null)
        | (Val::TStr(_), Math::Add | Math::Div, Val::TStr(_))
        | (Val::BStr(_), Math::Add | Math::Div, Val::BStr(_))
        | (Val::Arr(_), Math::Add, Val::Arr(_))
        | (Val::Obj(_), Math::Add | Math::Mul, Val::Obj(_)) => {
            operator.run(left, right).map_err(|error| error.to_string())
        }
        _ => refuse(&left, &right, ""),
    }
}

fn repeat(bytes: &[u8], count: f64, string: fn(Vec<u8>) -> Val) -> Result<Val, String> {
    if count < 0.0 || count.is_nan() {
        Ok(Val::Null)
    } else if count.trunc() * bytes.len() as f64 >= f64::from(i32::MAX) {
        Err("the repeated string is too long".to_owned())
    } else {
        Ok(string(bytes.repeat(count as usize)))
    }
}

//! Numbers as in jq: a literal keeps its digits, and a calculation uses doubles. Unlike in jq, integers of up to 64 bits stay
//! exact.

use std::{io::Write, ops::RangeInclusive};

use jaq_core::ops::Math;
use jaq_json::{Num, Rc};

/// Below this, a double holds every integer.
pub(crate) const EXACT: f64 = (1_u64 << 53) as f64;
const INTEGERS: RangeInclusive<i128> = i64::MIN as i128..=u64::MAX as i128;
/// Beyond this, jq reads a literal as zero or infinite.
const MAX_EXPONENT: i64 = 999_999_999;

type ExactOperation = fn(i128, i128) -> Option<i128>;

/// Accepts what jq does, such as `+5`, `007`, `.5`, `NaN` and `Infinity`.
pub(crate) fn parse(text: &str) -> Option<Num> {
    let (sign, unsigned) = match text.strip_prefix('-') {
        Some(rest) => ("-", rest),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    if let Ok(integer) = text.parse::<i128>()
        && (integer != 0 || sign.is_empty())
    {
        return Some(Num::from_integral(integer));
    }
    let double: f64 = text.parse().ok()?;
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let is_word = whole.starts_with(char::is_alphabetic);
    let exponent = exponent.parse::<i64>().ok();
    let Some(exponent) = exponent.filter(|one| !is_word && one.saturating_abs() <= MAX_EXPONENT)
    else {
        return Some(Num::Float(double));
    };
    let digits = [whole, fraction].concat();
    let digits = &digits[digits.find(|c| c != '0').unwrap_or(digits.len() - 1)..];
    let literal = canonical(digits, exponent - fraction.len() as i64);
    Some(Num::Dec(Rc::new([sign, &literal].concat())))
}

/// `digits` times ten to the `exponent`, as the General Decimal Arithmetic specification writes it.
fn canonical(digits: &str, exponent: i64) -> String {
    let point = digits.len() as i64 + exponent;
    if exponent > 0 || point < -5 {
        let (first, rest) = digits.split_at(1);
        let dot = if rest.is_empty() { "" } else { "." };
        format!("{first}{dot}{rest}E{:+}", point - 1)
    } else if exponent == 0 {
        digits.to_owned()
    } else if point > 0 {
        let (whole, fraction) = digits.split_at(point as usize);
        [whole, ".", fraction].concat()
    } else {
        ["0.", &"00000"[..-point as usize], digits].concat()
    }
}

pub(crate) fn write(out: &mut Vec<u8>, number: &Num) {
    let written = match number {
        Num::Int(integer) => write!(out, "{integer}"),
        Num::BigInt(integer) => write!(out, "{integer}"),
        Num::Dec(text) => out.write_all(text.as_bytes()),
        Num::Float(double) if double.is_nan() => out.write_all(b"null"),
        Num::Float(double) if *double == 0.0 || (1e-4..1e16).contains(&double.abs()) => {
            write!(out, "{double}")
        }
        Num::Float(double) => write_extreme(out, double.clamp(f64::MIN, f64::MAX)),
    };
    written.expect("a Vec takes all bytes");
}

/// jq uses an exponent of at least two digits, unless a large number ends in at most 15 zeros.
fn write_extreme(out: &mut Vec<u8>, double: f64) -> std::io::Result<()> {
    let text = format!("{double:e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or_default();
    let exponent: i64 = exponent.parse().unwrap_or_default();
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i64;
    if (0..digits + 15).contains(&exponent) {
        write!(out, "{double}")
    } else {
        write!(out, "{mantissa}e{exponent:+03}")
    }
}

pub(crate) fn to_double(number: &Num) -> f64 {
    match number {
        Num::Int(integer) => *integer as f64,
        Num::Float(double) => *double,
        Num::Dec(text) => text.parse().unwrap_or(f64::NAN),
        Num::BigInt(integer) => integer.to_string().parse().unwrap_or(f64::NAN),
    }
}

/// `None` unless it is certainly this integer.
pub(crate) fn to_integer(number: &Num) -> Option<i128> {
    match number {
        Num::Int(integer) => Some(*integer as i128),
        Num::BigInt(integer) => i128::try_from(&**integer).ok(),
        Num::Float(_) | Num::Dec(_) => {
            let double = to_double(number);
            (double.fract() == 0.0 && double.abs() < EXACT).then_some(double as i128)
        }
    }
}

/// `None` for a division by zero.
pub(crate) fn calculate(left: &Num, operator: Math, right: &Num) -> Option<Num> {
    let (x, y) = (to_double(left), to_double(right));
    let (double, exact): (f64, ExactOperation) = match operator {
        Math::Add => (x + y, i128::checked_add),
        Math::Sub => (x - y, i128::checked_sub),
        Math::Mul => (x * y, i128::checked_mul),
        Math::Div => return (y != 0.0).then(|| Num::Float(x / y)),
        Math::Rem if x.is_nan() || y.is_nan() => return Some(Num::Float(f64::NAN)),
        Math::Rem if y as i64 == 0 => return None,
        Math::Rem => ((x as i64).wrapping_rem(y as i64) as f64, i128::checked_rem),
    };
    if [x, y, double].iter().all(|one| one.abs() < EXACT) {
        return Some(Num::Float(double));
    }
    let integers = to_integer(left).zip(to_integer(right));
    let integer = integers.and_then(|(x, y)| exact(x, y));
    let integer = integer.filter(|integer| INTEGERS.contains(integer));
    Some(integer.map_or(Num::Float(double), Num::from_integral))
}

/// A literal zero has no sign afterwards.
pub(crate) fn negate(number: Num) -> Num {
    match &number {
        Num::Dec(_) if to_double(&number) == 0.0 => absolute(number),
        _ => -number,
    }
}

pub(crate) fn absolute(number: Num) -> Num {
    match to_double(&number).is_sign_negative() {
        true => -number,
        false => number,
    }
}

/// An integer stays exact.
pub(crate) fn round(number: Num, rounding: fn(f64) -> f64) -> Num {
    match number {
        Num::Int(_) | Num::BigInt(_) => number,
        other => Num::Float(rounding(to_double(&other))),
    }
}

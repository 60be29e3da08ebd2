//! Extends the functions of the `cel` crate to decimals, which it does not know. A decimal becomes a double only where
//! the result is approximate anyway.

use std::sync::Arc;

use connect_api::{Decimal, SchemaAndValue, Value};

use super::{library, wrong_types};
use crate::budget::Budget;
use crate::decimal;
use crate::error::{Result, failure};
use crate::val::Val;

/// The number of places that `%f` writes.
const DEFAULT_PLACES: u8 = 6;

/// Returns whether this is a decimal, or a list with one.
pub fn has_decimal(val: &Val) -> bool {
    let is_decimal = |val: &Val| matches!(val, Val::Decimal(_));

    match val {
        Val::List(elements) => elements.iter().any(is_decimal),
        Val::Data(SchemaAndValue { value: Value::Array(elements), .. }) => elements.iter().any(|element| {
            matches!(element, Value::Decimal(_) | Value::Struct(_)) && is_decimal(&Val::read((element, None)))
        }),
        _ => is_decimal(val),
    }
}

/// Calls a function for which [`has_decimal`] is true of an argument.
pub fn call(name: &str, arguments: &[Val], budget: &Budget) -> Result<Val> {
    let last = &arguments[arguments.len() - 1];

    match (name, &arguments[0], last.elements(budget)?) {
        ("math.ceil" | "math.floor" | "math.round", _, None) => round(name, &*decimal::of(last, budget)?, budget),
        ("math.isNaN" | "math.sqrt", _, None) => library::call(name, &[nearest_double(last, budget)?], budget),
        ("format", Val::String(pattern), Some(elements)) => format(pattern, &elements, budget),
        ("sort", _, Some(elements)) => sort(&elements, budget).map_err(|error| error.at(name)),
        ("reverse", _, Some(elements)) => {
            budget.spend_items(elements.len())?;
            Ok(Val::List(Arc::new(elements.iter().rev().cloned().collect())))
        }
        _ if library::has_function(name) => {
            let converted: Result<Vec<_>> = arguments.iter().map(|argument| int_if_whole(argument, budget)).collect();
            library::call(name, &converted?, budget)
        }
        _ => wrong_types(name, arguments),
    }
}

/// Converts a decimal to an int if that loses nothing. Returns any other value as it is.
pub fn int_if_whole(val: &Val, budget: &Budget) -> Result<Val> {
    let Val::Decimal(_) = val else { return Ok(val.clone()) };

    let whole = decimal::rescale(&*decimal::of(val, budget)?, 0, budget)?;
    let number = whole.and_then(|whole| i64::try_from(whole.unscaled).ok());
    Ok(number.map_or_else(|| val.clone(), Val::Int))
}

fn nearest_double(val: &Val, budget: &Budget) -> Result<Val> {
    Ok(Val::Double(decimal::to_double(&*decimal::of(val, budget)?)))
}

fn round(name: &str, number: &Decimal, budget: &Budget) -> Result<Val> {
    let nearest = decimal::divide_rounded(number, &Decimal::new(1, 0), 0, budget)?;
    let ordering = decimal::compare(&nearest, number, budget)?;

    let correction: i32 = match name {
        "math.ceil" if ordering.is_lt() => 1,
        "math.floor" if ordering.is_gt() => -1,
        _ => 0,
    };
    Ok(Decimal::new(nearest.unscaled + correction, 0).into())
}

fn sort(elements: &[Val], budget: &Budget) -> Result<Val> {
    let numbers = elements.iter().map(|element| decimal::of(element, budget)).collect::<Result<Vec<_>>>()?;
    let finest = Decimal::new(0, numbers.iter().map(|number| number.scale).max().unwrap_or(0));

    let mut keyed = Vec::with_capacity(elements.len());
    for (number, element) in numbers.iter().zip(elements) {
        let (unscaled, ..) = decimal::align(number, &finest, budget)?;
        keyed.push((unscaled, element));
    }
    keyed.sort_by(|(one, _), (other, _)| one.cmp(other));

    Ok(Val::List(Arc::new(keyed.into_iter().map(|(_, element)| element.clone()).collect())))
}

/// Replaces the decimals and their clauses, and leaves the rest to the `cel` crate, including a malformed pattern.
fn format(pattern: &str, elements: &[Val], budget: &Budget) -> Result<Val> {
    budget.spend_items(elements.len())?;

    let mut new_pattern = String::new();
    let mut new_elements = Vec::new();
    let mut rest = pattern;

    while let Some((text, clause, after)) = split_at_clause(rest) {
        let (clause, element) = match elements.get(new_elements.len()).filter(|_| clause != "%%") {
            Some(number @ Val::Decimal(_)) => {
                let (clause, replacement) = replace_decimal(clause, number, budget)?;
                (clause, Some(replacement))
            }
            other => (clause, other.cloned()),
        };

        new_pattern.extend([text, clause]);
        new_elements.extend(element);
        rest = after;
    }

    library::call("format", &[Val::string(new_pattern + rest), Val::List(Arc::new(new_elements))], budget)
}

/// Returns the text before the first clause, that clause, such as `%.2f`, and the text after it.
fn split_at_clause(pattern: &str) -> Option<(&str, &str, &str)> {
    let (text, rest) = pattern.split_at(pattern.find('%')?);
    let verb = rest[1..].find(|character: char| character == '%' || character.is_ascii_alphabetic())?;
    let (clause, after) = rest.split_at(verb + 2);

    Some((text, clause, after))
}

fn replace_decimal<'a>(clause: &'a str, val: &Val, budget: &Budget) -> Result<(&'a str, Val)> {
    let number = decimal::of(val, budget)?;

    let places = match clause.split_at(clause.len() - 1) {
        ("%", "s" | "d") => return Ok(("%s", Val::string(number.to_plain_string()))),
        ("%", "f") => Some(DEFAULT_PLACES),
        (start, "f") => start.strip_prefix("%.").and_then(|digits| digits.parse().ok()),
        (_, "e") => return Ok((clause, nearest_double(val, budget)?)),
        _ => return Ok((clause, int_if_whole(val, budget)?)),
    };
    let places = places.ok_or_else(|| failure!("format: a clause is not valid; give the places as in %.2f"))?;

    let rounded = decimal::divide_rounded(&number, &Decimal::new(1, 0), places.into(), budget)?;
    Ok(("%s", Val::string(rounded.to_plain_string())))
}

//! Calls the functions of the `cel` crate. They do not bound their own work, so it is paid for before each call.

use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, LazyLock};

use cel::common::types::{
    CelBool, CelBytes, CelDouble, CelDuration, CelInt, CelList, CelNull, CelString, CelTimestamp, CelUInt,
};
use cel::common::value::{CowVal, Val as CelVal};
use cel::{Env, ExecutionError, extensions};
use chrono::{DateTime, FixedOffset, TimeDelta};
use connect_api::Bytes;

use super::wrong_types;
use crate::budget::Budget;
use crate::error::{Result, fail, failure};
use crate::temporal::SECOND;
use crate::val::Val;

/// The seconds of the years 1 to 9999, to which CEL limits timestamps.
const TIMESTAMP_SECONDS: RangeInclusive<i128> = -62_135_596_800..=253_402_300_799;
/// An upper bound on the bytes that `format` writes for a number.
const FORMATTED_BYTES_MAX: usize = 512;

static LIBRARY: LazyLock<Env> = LazyLock::new(|| {
    let mut env = Env::stdlib();
    for extension in [extensions::strings, extensions::lists, extensions::math] {
        env.add_extension(extension).expect("the crate's own extensions do not conflict");
    }
    env
});

pub fn has_function(name: &str) -> bool {
    LIBRARY.function(name).is_some()
}

pub fn call(name: &str, arguments: &[Val], budget: &Budget) -> Result<Val> {
    spend_for_growth(name, arguments, budget)?;

    let mut converted = Vec::with_capacity(arguments.len());
    for argument in arguments {
        let Some(argument) = to_cel(argument, budget)? else { return wrong_types(name, arguments) };
        converted.push(CowVal::Owned(argument));
    }

    let overloads = LIBRARY.function(name);
    let find = |is_member| overloads.and_then(|overloads| overloads.find_overload(is_member, &converted));
    let Some(function) = find(true).or_else(|| find(false)) else { return wrong_types(name, arguments) };

    match catch_unwind(AssertUnwindSafe(|| function(converted))) {
        Ok(Ok(result)) => from_cel(result.as_ref()),
        // The messages of `duration` and the other kinds of error quote the data.
        Ok(Err(_)) if name == "duration" => {
            fail!("duration: an argument is not valid; use the units h, m, s, ms, us and ns, as in '24h'")
        }
        Ok(Err(ExecutionError::FunctionError { message, .. })) => fail!("{name}: {message}"),
        Ok(Err(_)) | Err(_) => fail!("{name}: an argument is not valid"),
    }
}

/// Pays for the work of a function that is not linear in the size of its arguments.
fn spend_for_growth(name: &str, arguments: &[Val], budget: &Budget) -> Result<()> {
    let text = |index: usize| arguments.get(index).and_then(Val::as_str).unwrap_or_default();
    let item_count = |index: usize| arguments.get(index).and_then(Val::item_count).unwrap_or_default();

    match name {
        "indexOf" | "lastIndexOf" => budget.spend_bytes(text(0).len().saturating_mul(text(1).len())),
        "replace" => budget.spend_bytes(text(0).matches(text(1)).count().saturating_mul(text(2).len())),
        "split" => budget.spend_items(2 * text(0).matches(text(1)).count()),
        "join" => budget.spend_bytes(item_count(0).saturating_mul(text(1).len())),
        "format" => budget.spend_bytes(item_count(1).saturating_mul(FORMATTED_BYTES_MAX)),
        _ => Ok(()),
    }
}

/// Converts a scalar or a list of scalars. No listed function needs anything else.
fn to_cel(val: &Val, budget: &Budget) -> Result<Option<Box<dyn CelVal>>> {
    let Some(elements) = val.elements(budget)? else { return scalar_to_cel(val, budget) };
    budget.spend_items(elements.len())?;

    let elements: Result<Option<Vec<_>>> = elements.iter().map(|element| scalar_to_cel(element, budget)).collect();
    Ok(elements?.map(|elements| Box::new(CelList::from(elements)) as Box<dyn CelVal>))
}

fn scalar_to_cel(val: &Val, budget: &Budget) -> Result<Option<Box<dyn CelVal>>> {
    // The string functions make a copy with four bytes for each character.
    budget.spend_bytes(4 * val.as_bytes().map_or(0, <[u8]>::len))?;

    Ok(Some(match val {
        Val::Null => Box::new(CelNull),
        Val::Bool(flag) => Box::new(CelBool::from(*flag)),
        Val::Int(number) => Box::new(CelInt::from(*number)),
        Val::Double(number) => Box::new(CelDouble::from(*number)),
        Val::String(text) => Box::new(CelString::from(text.to_string())),
        Val::Bytes(bytes) => Box::new(CelBytes::from(bytes.to_vec())),
        Val::Timestamp(nanos) => Box::new(CelTimestamp::from(date_time(*nanos)?)),
        Val::Duration(nanos) => {
            let nanos = i64::try_from(*nanos).map_err(|_| failure!("the duration is longer than 292 years"))?;
            Box::new(CelDuration::from(TimeDelta::nanoseconds(nanos)))
        }
        Val::Decimal(_) | Val::List(_) | Val::Map(_) | Val::Data(_) => return Ok(None),
    }))
}

pub fn date_time(nanos: i128) -> Result<DateTime<FixedOffset>> {
    let seconds = Some(nanos.div_euclid(SECOND)).filter(|seconds| TIMESTAMP_SECONDS.contains(seconds));
    match seconds.and_then(|seconds| DateTime::from_timestamp(seconds as i64, nanos.rem_euclid(SECOND) as u32)) {
        Some(time) => Ok(time.fixed_offset()),
        None => fail!("the timestamp is not within the years 1 to 9999"),
    }
}

pub fn from_cel(val: &dyn CelVal) -> Result<Val> {
    if let Some(text) = val.downcast_ref::<CelString>() {
        Ok(Val::string(text.inner()))
    } else if let Some(number) = val.downcast_ref::<CelInt>() {
        Ok(Val::Int(*number.inner()))
    } else if let Some(number) = val.downcast_ref::<CelUInt>() {
        i64::try_from(*number.inner())
            .map(Val::Int)
            .map_err(|_| failure!("the integer is too large; use decimal('...')"))
    } else if let Some(number) = val.downcast_ref::<CelDouble>() {
        Ok(Val::Double(*number.inner()))
    } else if let Some(flag) = val.downcast_ref::<CelBool>() {
        Ok(Val::Bool(*flag.inner()))
    } else if let Some(bytes) = val.downcast_ref::<CelBytes>() {
        Ok(Val::Bytes(Bytes::copy_from_slice(bytes.inner())))
    } else if let Some(time) = val.downcast_ref::<CelTimestamp>().map(CelTimestamp::inner) {
        Ok(Val::Timestamp(i128::from(time.timestamp()) * SECOND + i128::from(time.timestamp_subsec_nanos())))
    } else if let Some(delta) = val.downcast_ref::<CelDuration>().map(CelDuration::inner) {
        Ok(Val::Duration(i128::from(delta.num_seconds()) * SECOND + i128::from(delta.subsec_nanos())))
    } else if let Some(list) = val.downcast_ref::<CelList>() {
        let elements: Result<Vec<Val>> = list.inner().iter().map(|element| from_cel(element.as_ref())).collect();
        Ok(Val::List(Arc::new(elements?)))
    } else if val.downcast_ref::<CelNull>().is_some() {
        Ok(Val::Null)
    } else {
        fail!("values of type {} are not supported", val.get_type().name())
    }
}

//! Implements the hash functions. The key of an HMAC has its own setting, so that no expression can read it and no
//! syntax error can quote it.

use hmac::{EagerHash, Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

use crate::budget::Budget;
use crate::error::{Result, fail, failure};
use crate::node::Node;
use crate::val::Val;

pub const HMAC_SECRET: &str = "hmac.secret";

pub fn sha256(bytes: &[u8]) -> String {
    hexadecimal(&Sha256::digest(bytes))
}

/// Appends the key to the arguments if this is a call of an HMAC function.
pub fn add_secret(name: &str, arguments: &mut Vec<Node>, secret: Option<&str>) -> Result<()> {
    if !matches!(name, "hmacSha256" | "hmacSha512") {
        return Ok(());
    }

    if arguments.len() != 1 {
        return fail!("{name} takes only the data; its key is the setting {HMAC_SECRET}");
    }

    let Some(secret) = secret else { return fail!("{name} needs a key; add the setting {HMAC_SECRET}") };
    arguments.push(Node::Constant(Val::string(secret)));
    Ok(())
}

pub fn hmac<D: EagerHash>(arguments: &[Val], _: &Budget) -> Result<Option<Val>> {
    let (Some(data), Some(secret)) = (arguments[0].as_bytes(), arguments[1].as_bytes()) else {
        let found = arguments[0].type_name();
        return fail!("the data is of type {found}; convert it with string(), or select it with .? to pass on null");
    };

    let mut mac = Hmac::<D>::new_from_slice(secret).map_err(|_| failure!("{HMAC_SECRET} has an invalid length"))?;
    mac.update(data);

    Ok(Some(Val::string(hexadecimal(&mac.finalize().into_bytes()))))
}

fn hexadecimal(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

//! Validates broker address lists.

use std::net::Ipv6Addr;

/// Checks a server list for entries that are not `host:port`, and describes the first one. The description is an error
/// if no entry is usable, and otherwise a warning (`Ok(Some(..))`). A scheme such as `http://`, a trailing slash and a
/// missing port (which defaults to Kafka's) are accepted.
pub fn check(servers: &str) -> Result<Option<String>, String> {
    if matches!(servers.trim_start().split_once(':'), Some(("embedded" | "memory", _))) {
        return Ok(None);
    }
    let entries = servers.split([',', ';']).flat_map(str::split_whitespace);
    let (mut first_error, mut any_usable) = (None, false);
    for entry in entries {
        let address =
            entry.split_once("://").map_or(entry, |(_, address)| address).split('/').next().unwrap_or_default();
        let reason = address_error(address);
        any_usable |= reason.is_none() || is_usable_despite_error(address);
        if let Some(reason) = reason.filter(|_| first_error.is_none()) {
            // Do not print the credentials that precede an `@`.
            let shown = address.rsplit('@').next().unwrap_or_default();
            first_error = Some(format!(
                "{shown:?} is not a valid broker address (expected host:port, such as kafka:9092): {reason}"
            ));
        }
    }
    match first_error {
        Some(reason) if !any_usable => Err(reason),
        first_error => Ok(first_error),
    }
}

/// Returns the reason why `address` is not a valid `host:port`, if any.
fn address_error(address: &str) -> Option<&'static str> {
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => (host, Some(port)),
        _ => (address, None),
    };
    let bracketed_host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let colons = host.matches(':').count();
    if host.is_empty() {
        Some("the host is missing")
    } else if host.contains('@') {
        Some("credentials belong in sasl.jaas.config")
    } else if colons == 1 || colons > 1 && bracketed_host.is_none() {
        Some("only the port may follow a colon; enclose IPv6 addresses in brackets")
    } else if !bracketed_host.unwrap_or(host).chars().all(|c| is_host_char(c) || c == ':') {
        Some("the host contains an invalid character")
    } else if port.is_some_and(|port| !port.parse::<u16>().is_ok_and(|port| port > 0)) {
        Some("the port must be a number from 1 to 65535")
    } else {
        None
    }
}

/// Returns whether the client may still reach a broker through a malformed address. The client treats a missing host as
/// localhost and uses the leading digits of the port. Accepting such addresses keeps existing workers running, such as
/// those whose config has quotes around the whole list.
fn is_usable_despite_error(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else { return false };
    let digits = port.trim_end_matches(|c: char| !c.is_ascii_digit());
    let is_usable = host.chars().all(is_host_char) && digits.parse::<u16>().is_ok_and(|port| port > 0);
    is_usable || address.parse::<Ipv6Addr>().is_ok()
}

fn is_host_char(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '-' | '.' | '_' | '%')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_addresses_pass_and_invalid_ones_fail() {
        for servers in [
            "a:1,b:2",
            " a:1 , b:2,\n",
            "PLAINTEXT://a:1;SASL_SSL://b-1.c_d:2/",
            "[::1]:9092,[fe80::1%eth0]:1,[::1]",
            "kafka",
            "embedded:/data/my shop, old",
            "memory:a",
            "",
        ] {
            assert_eq!(check(servers), Ok(None), "{servers}");
        }
        for (servers, shown, reason) in [
            ("b:99092", "b:99092", "from 1 to 65535"),
            ("a:0,b:", "a:0", "from 1 to 65535"),
            ("a:port", "a:port", "from 1 to 65535"),
            ("a:1:2", "a:1:2", "brackets"),
            ("[a:1]", "[a:1]", "brackets"),
            ("\"a:1\"", "\\\"a:1\\\"", "invalid character"),
            ("${HOST}:1", "${HOST}:1", "invalid character"),
            ("kafka://me:hunter2@a:1", "\"a:1\"", "sasl.jaas.config"),
        ] {
            let error = check(servers).unwrap_err();
            assert!(error.contains(shown) && error.contains(reason) && !error.contains("hunter2"), "{error}");
        }
    }

    /// These lists are malformed, but librdkafka can still connect with them, so rejecting them would break existing
    /// workers.
    #[test]
    fn list_with_usable_address_only_warns() {
        for (servers, shown) in [
            ("a:1,b:99092", "b:99092"),
            ("a:1 # the new one", "\"#\""),
            ("\"a:1,b:2\"", "a:1"),
            ("[a:1,b:2]", "[a:1"),
            (":9092", ":9092"),
            ("::1", "::1"),
        ] {
            let warning = check(servers).expect(servers).expect(servers);
            assert!(warning.contains(shown), "{warning}");
        }
    }
}

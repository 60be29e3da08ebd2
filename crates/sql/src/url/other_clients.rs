//! Obeys the TLS parameters of clients other than Java's drivers, and reports those that still have no effect.

use connect_database_url::{Parameters, Product, take_demand};

use super::params::UrlParams;
use super::{TlsConfig, TlsMode};

/// The number of parameters that a message names.
const NAMES_MAX: usize = 10;

/// Makes `tls` as strict as the `unread` parameters demand. Returns a message if the connection may still be less
/// secure than its parameters suggest.
pub(super) fn apply(product: Product, tls: &mut TlsConfig, unread: UrlParams) -> Option<String> {
    let mut parameters = Parameters::default();
    unread.into_remaining().iter().for_each(|(name, value)| parameters.set(name, value));

    // Only a parameter of the driver can have disabled TLS, and that explicit value wins.
    if tls.mode != TlsMode::Disabled {
        let named = parameters.take("sslmode").map(|word| TlsMode::parse(&word).unwrap_or(TlsMode::VerifyFull));
        let authorities = parameters.take("ssl-ca");

        // As for `mysql`, that file changes only the default mode.
        let is_default = tls.mode == TlsMode::Preferred && named.is_none();
        let implied = (is_default && authorities.is_some()).then_some(TlsMode::VerifyCa);

        let demands = [named, implied, take_demand(product, &mut parameters)];
        tls.mode = demands.into_iter().flatten().fold(tls.mode, TlsMode::max);
        tls.roots = tls.roots.take().or(authorities.map(Into::into));
    }

    describe_ignored(tls, &parameters)
}

fn describe_ignored(tls: &TlsConfig, unread: &Parameters) -> Option<String> {
    let mut problems = Vec::new();

    let ignored = unread.iter().filter(|(name, value)| asks_for_tls(name, value));
    let names: Vec<_> = ignored.map(|(name, _)| name).take(NAMES_MAX).collect();
    if !names.is_empty() {
        problems.push(format!("these TLS parameters are ignored: {}. Use sslmode", names.join(", ")));
    }

    if tls.roots.is_some() && matches!(tls.mode, TlsMode::Preferred | TlsMode::Required) {
        let problem = "the server's certificate is not verified, although an authority is configured. Set \
                       sslmode=verify-full";
        problems.push(problem.to_owned());
    }

    (!problems.is_empty()).then(|| problems.join("; "))
}

fn asks_for_tls(name: &str, value: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_off = ["false", "0", "disable", "disabled", "prefer"].iter().any(|word| value.eq_ignore_ascii_case(word));

    // Debezium's `database.history.*` settings are for Kafka.
    !is_off && !name.starts_with("history.") && ["ssl", "tls"].iter().any(|word| name.contains(word))
}

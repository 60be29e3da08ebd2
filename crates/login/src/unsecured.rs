//! Kafka's unsigned token, which is the default for OAUTHBEARER and is meant for development.

use serde_json::{Map, Value, json};

use crate::login::Method;
use crate::settings::{ConfigError, Name, number};
use crate::token::now_ms;
use crate::{Inputs, Token, jwt};

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Unsecured {
    claims: Map<String, Value>,
    principal: String,
    lifetime_seconds: i64,
}

pub(crate) fn method(inputs: &Inputs<'_>) -> Result<Method, ConfigError> {
    let mut claims = Map::new();
    for (option, text) in inputs.jaas {
        let name = Name::JaasOption(option.clone());
        let Some((kind, claim)) = option.strip_prefix("unsecuredLogin").and_then(|rest| rest.split_once("Claim_"))
        else {
            continue;
        };
        let value = match kind {
            "String" => json!(text),
            "Number" => json!(text.trim().parse::<f64>().map_err(|_| name.error("must be a number"))?),
            // The first character is the separator.
            "List" => json!(text.chars().next().map_or(Vec::new(), |first| text.split(first).skip(1).collect())),
            _ => continue,
        };
        if ["iat", "exp"].contains(&claim) {
            return Err(name.error("cannot be set; use unsecuredLoginLifetimeSeconds"));
        }
        claims.insert(claim.to_owned(), value);
    }
    let claim = inputs.option("unsecuredLoginPrincipalClaimName").map_or("sub".to_owned(), |name| name.value);
    let Some(principal) = claims.get(&claim).and_then(Value::as_str).filter(|name| !name.trim().is_empty()) else {
        return Err(Name::JaasOption(format!("unsecuredLoginStringClaim_{claim}")).error(
            "is required for an unsecured token; to get tokens from an issuer, set sasl.login.callback.handler.class",
        ));
    };
    let lifetime_seconds = number(inputs.option("unsecuredLoginLifetimeSeconds"), 3600, 1..=i64::from(u32::MAX))?;
    Ok(Method::Unsecured(Unsecured { principal: principal.to_owned(), claims, lifetime_seconds }))
}

impl Unsecured {
    pub fn token(&self) -> Token {
        let now = now_ms() / 1000;
        let mut claims = Value::Object(self.claims.clone());
        claims["iat"] = json!(now);
        claims["exp"] = json!(now + self.lifetime_seconds);
        let value = jwt::unsigned(&json!({"alg": "none"}), &claims) + ".";
        Token::new(value, (now + self.lifetime_seconds) * 1000, Some(&self.principal))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Setup, props};

    #[test]
    fn builds_the_claims_from_the_jaas_options() {
        let token = Setup::new("").jaas(&[
            ("unsecuredLoginStringClaim_sub", "worker"),
            ("unsecuredLoginListClaim_scope", "|a|b"),
            ("unsecuredLoginNumberClaim_level", "2.5"),
            ("unsecuredLoginLifetimeSeconds", "60"),
            ("unsecuredLoginExtension_trace", "on"),
        ]);
        let token = token.fetch().unwrap();
        let exp = token.expires_at_ms / 1000;
        let expected = json!({"sub": "worker", "scope": ["a", "b"], "level": 2.5, "iat": exp - 60, "exp": exp});
        assert_eq!(jwt::claims(&token.value), Some(expected));
        assert!(token.value.starts_with("eyJhbGciOiJub25lIn0.") && token.value.ends_with('.'));
        assert_eq!((token.principal.as_str(), token.extensions), ("worker", props(&[("trace", "on")])));
    }

    #[test]
    fn a_missing_principal_points_to_the_handler_setting() {
        assert!(Setup::new("").error().contains("set sasl.login.callback.handler.class"));
    }
}

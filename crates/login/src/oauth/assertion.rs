//! Signs the assertions with which a client proves its identity to an issuer (RFC 7523).

use serde_json::{Value, json};

use crate::jwt::{self, Algorithm};
use crate::policy::Access;
use crate::settings::{ConfigError, Name, Setting, boolean, number};
use crate::{Inputs, TokenError};

const PREFIX: &str = "sasl.oauthbearer.assertion.";

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Assertion {
    pub key: Setting,
    passphrase: String,
    algorithm: Algorithm,
    claims: Vec<(&'static str, String)>,
    template: Option<Setting>,
    lifetime_seconds: i64,
    backdate_seconds: i64,
    include_id: bool,
}

impl Assertion {
    pub fn new(inputs: &Inputs<'_>, access: &mut Access) -> Result<Assertion, ConfigError> {
        let get = |name: &str| inputs.setting(&format!("{PREFIX}{name}"));
        let key = get("private.key.file").ok_or_else(|| {
            let reason = format!("is required to sign an assertion, unless {PREFIX}file holds a signed one");
            Name::Setting(format!("{PREFIX}private.key.file")).error(reason)
        })?;
        let (passphrase, template) = (get("private.key.passphrase"), get("template.file"));
        access.credential_file(&key);
        access.other_files.extend(template.clone());
        passphrase.iter().for_each(|passphrase| access.secret(passphrase));
        let algorithm = match get("algorithm") {
            Some(name) if name.value.eq_ignore_ascii_case("ES256") => Algorithm::Es256,
            Some(name) if !name.value.eq_ignore_ascii_case("RS256") => {
                return Err(name.name.error("must be RS256 or ES256"));
            }
            _ => Algorithm::Rs256,
        };
        let claims = ["iss", "sub", "aud"].map(|claim| Some((claim, get(&format!("claim.{claim}"))?.value)));
        Ok(Assertion {
            key,
            passphrase: passphrase.map(|passphrase| passphrase.value).unwrap_or_default(),
            algorithm,
            claims: claims.into_iter().flatten().collect(),
            template,
            lifetime_seconds: number(get("claim.exp.seconds"), 300, 0..=86_400)?,
            backdate_seconds: number(get("claim.nbf.seconds"), 60, 0..=3600)?,
            include_id: boolean(get("claim.jti.include"), false)?,
        })
    }

    /// Signs a new assertion. As in Java, the template overrides the claim settings, and generated values override both.
    pub fn sign(&self, now_seconds: i64) -> Result<String, TokenError> {
        let template = self.template.as_ref().map(read_template).transpose()?.unwrap_or_default();
        let entries = |part: &str| template[part].as_object().cloned().unwrap_or_default();
        let mut header = Value::Object(entries("header"));
        header["alg"] = json!(self.algorithm.name());
        header["typ"] = json!("JWT");
        let configured = self.claims.iter().map(|(name, value)| ((*name).to_owned(), json!(value)));
        let mut claims = Value::Object(configured.chain(entries("payload")).collect());
        claims["iat"] = json!(now_seconds);
        claims["exp"] = json!(now_seconds + self.lifetime_seconds);
        claims["nbf"] = json!(now_seconds - self.backdate_seconds);
        if self.include_id {
            let mut id = [0; 16];
            openssl::rand::rand_bytes(&mut id).map_err(|error| TokenError::retriable(error.to_string()))?;
            claims["jti"] = json!(jwt::base64url(id));
        }
        let key = jwt::private_key(&self.key.read()?, &self.passphrase).map_err(|reason| self.key.unusable(reason))?;
        jwt::sign(self.algorithm, &key, &header, &claims).map_err(|reason| self.key.unusable(reason))
    }
}

fn read_template(path: &Setting) -> Result<Value, TokenError> {
    let template: Value = serde_json::from_slice(&path.read()?).unwrap_or_default();
    let is_object_or_absent = |part: &str| template[part].is_object() || template[part].is_null();
    match template.is_object() && is_object_or_absent("header") && is_object_or_absent("payload") {
        true => Ok(template),
        false => Err(path.unusable("it must be a JSON object with the objects \"header\" and \"payload\"")),
    }
}

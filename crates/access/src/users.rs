//! Verifies passwords and tokens against the entries of a users file.
//!
//! An entry is `NAME=PASSWORD`, as in Kafka Connect, `NAME:BCRYPT_HASH`, as from `htpasswd -B`, or `NAME=sha256:HEX`
//! for a token. A fast, unsalted hash is enough for tokens because they are 256 random bits.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use openssl::error::ErrorStack;
use openssl::sha::sha256;

use crate::password_hash::{self, BcryptHash};
use crate::{InvalidEntry, SignInMethod};

/// The prefix of every token, which lets secret scanners recognize it.
pub(crate) const TOKEN_PREFIX: &str = "cn_";

/// The prefix of a token's hash in a users file.
const HASH_PREFIX: &str = "sha256:";

/// The number of random bytes in a token.
const TOKEN_BYTES: usize = 32;

type Hash = [u8; 32];

/// A new token. It does not implement `Debug`, because it is a secret.
pub struct Token(String);

impl Token {
    pub fn generate() -> Result<Token, ErrorStack> {
        let mut random = [0; TOKEN_BYTES];
        openssl::rand::rand_bytes(&mut random)?;
        Ok(Token(format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(random))))
    }

    pub fn secret(&self) -> &str {
        &self.0
    }

    /// Returns the value for the users file.
    pub fn hash(&self) -> String {
        format!("{HASH_PREFIX}{}", hex::encode(sha256(self.0.as_bytes())))
    }
}

/// The content of a users file. The default has no users.
#[derive(Clone, Default)]
pub struct Users {
    /// The hash of each password. Comparing hashes takes the same time whatever the password's length.
    passwords: BTreeMap<String, Hash>,
    bcrypt_hashes: BTreeMap<String, Arc<BcryptHash>>,
    /// The user of each token, by the token's hash.
    tokens: BTreeMap<Hash, String>,
    /// The entries that are valid, but probably not what their author meant.
    warnings: Vec<InvalidEntry>,
}

/// Omits the hashes.
impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set()
            .entries(self.passwords.keys().chain(self.bcrypt_hashes.keys()).chain(self.tokens.values()))
            .finish()
    }
}

impl Users {
    /// Parses `access.users.file`. It rejects a damaged line, which would otherwise define a guessable password.
    pub fn parse(entries: &BTreeMap<String, String>) -> Result<Users, InvalidEntry> {
        for (name, value) in entries {
            let invalid = |reason: &str| Err(InvalidEntry { name: name.clone(), reason: reason.to_owned() });
            if name.is_empty() || value.trim().is_empty() {
                return invalid("expected NAME=PASSWORD or NAME=sha256:HASH");
            }
            if value.contains(HASH_PREFIX) && parse_hashes(value).is_none() {
                return invalid("expected NAME=sha256: and 64 hex digits, as printed by `connect-node token`");
            }
            if password_hash::starts_like_bcrypt(value) && BcryptHash::parse(value).is_none() {
                return invalid(
                    "expected a bcrypt hash of 60 characters with a cost of 4 to 17, as from `htpasswd -B`",
                );
            }
            if let Some(kind) = password_hash::unsupported_kind(value).filter(|_| BcryptHash::parse(value).is_none()) {
                return invalid(&format!("{kind} hash is not supported; create a bcrypt hash with `htpasswd -B`"));
            }
        }
        let has_roles = true;
        Users::parse_password_file(entries, has_roles)
    }

    /// Parses the password file of Kafka Connect's basic authentication, in which any value is valid. Unless the worker
    /// has roles, a value that looks like a hash also remains a password, as it is for Kafka Connect.
    pub fn parse_password_file(entries: &BTreeMap<String, String>, has_roles: bool) -> Result<Users, InvalidEntry> {
        let mut users = Users::default();
        // A stray `=` in the file defines a user with an empty name, who must not be able to sign in.
        for (name, value) in entries.iter().filter(|(name, _)| !name.is_empty()) {
            let hashes = parse_hashes(value).unwrap_or_default();
            let bcrypt_hash = BcryptHash::parse(value);
            if (hashes.is_empty() && bcrypt_hash.is_none()) || !has_roles {
                users.passwords.insert(name.clone(), sha256(value.as_bytes()));
                let warning = plain_text_warning(value, bcrypt_hash.is_some());
                users.warnings.extend(warning.map(|reason| InvalidEntry { name: name.clone(), reason }));
            }
            if let Some(hash) = bcrypt_hash {
                users.bcrypt_hashes.insert(name.clone(), Arc::new(hash));
            }
            for hash in hashes {
                if users.tokens.insert(hash, name.clone()).is_some_and(|other| other != *name) && has_roles {
                    let reason = "another user has the same token; create a new one with `connect-node token`".into();
                    return Err(InvalidEntry { name: name.clone(), reason });
                }
            }
        }
        Ok(users)
    }

    /// Returns the entries that look like a hash, but whose text is accepted as a password.
    pub fn warnings(&self) -> &[InvalidEntry] {
        &self.warnings
    }

    /// Verifies the password of basic authentication, which may also be one of the user's tokens. This is fast, so a
    /// bcrypt hash matches only a password that has been verified against it before.
    pub(crate) fn verify(&self, name: &str, password: &str) -> Option<SignInMethod> {
        let hash = sha256(password.as_bytes());
        if self.passwords.get(name).is_some_and(|expected| openssl::memcmp::eq(expected, &hash)) {
            return Some(SignInMethod::Password);
        }
        if self.bcrypt_hashes.get(name).is_some_and(|hash| hash.remembers(password)) {
            return Some(SignInMethod::Password);
        }
        (self.user_of_token(password) == Some(name)).then_some(SignInMethod::Token)
    }

    pub(crate) fn user_of_token(&self, token: &str) -> Option<&str> {
        self.tokens.get(&sha256(token.as_bytes())).map(String::as_str)
    }

    pub(crate) fn bcrypt_hash(&self, name: &str) -> Option<Arc<BcryptHash>> {
        self.bcrypt_hashes.get(name).cloned()
    }

    pub(crate) fn highest_bcrypt_cost(&self) -> Option<u32> {
        self.bcrypt_hashes.values().map(|hash| hash.cost()).max()
    }

    pub(crate) fn has_password_of(&self, name: &str) -> bool {
        self.passwords.contains_key(name) || self.bcrypt_hashes.contains_key(name)
    }

    pub(crate) fn has_passwords(&self) -> bool {
        !self.passwords.is_empty() || !self.bcrypt_hashes.is_empty()
    }

    pub(crate) fn has_tokens(&self) -> bool {
        !self.tokens.is_empty()
    }
}

/// Returns the warning for a value that is used as a password although it looks like the hash of one.
fn plain_text_warning(value: &str, is_bcrypt: bool) -> Option<String> {
    if is_bcrypt {
        let warning = "without access.file, the text of this bcrypt hash is also accepted as the password, as in Kafka \
                       Connect; move the line to access.users.file";
        return Some(warning.to_owned());
    }

    let kind = password_hash::unsupported_kind(value)?;
    Some(format!(
        "the value looks like {kind} hash, which is not supported, so its text is used as the password; create a \
         bcrypt hash with `htpasswd -B`"
    ))
}

/// Parses a list of hashes. Several tokens let a user replace one without an outage.
fn parse_hashes(value: &str) -> Option<Vec<Hash>> {
    value.split(',').map(parse_hash).collect()
}

fn parse_hash(text: &str) -> Option<Hash> {
    hex::FromHex::from_hex(text.trim().strip_prefix(HASH_PREFIX)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::password_hash::tests::HUNTER2;

    fn file(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
        entries.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    fn parse(entries: &[(&str, &str)]) -> Result<Users, InvalidEntry> {
        Users::parse(&file(entries))
    }

    #[test]
    fn damaged_line_does_not_define_a_password() {
        let hash = Token::generate().unwrap().hash();
        let (cut, pasted, unfinished) = (&hash[..20], format!("for the users file: ci={hash}"), format!("{hash},"));
        for entry in [("ci", ""), ("", "a"), ("ci", "sha256:"), ("ci", cut), ("Line", &pasted), ("ci", &unfinished)] {
            let error = parse(&[("ann", "a"), entry]).unwrap_err();
            assert!(error.name == entry.0 && !error.reason.contains(cut), "{error:?}");
        }
    }

    #[test]
    fn without_roles_a_password_may_look_like_a_hash() {
        let token = Token::generate().unwrap();
        let entries = file(&[("ann", &token.hash())]);
        for (has_roles, expected) in [(false, Some(SignInMethod::Password)), (true, None)] {
            let users = Users::parse_password_file(&entries, has_roles).unwrap();
            assert_eq!(users.verify("ann", &token.hash()), expected);
            assert_eq!(users.user_of_token(token.secret()), Some("ann"));
        }
        let shared = Users::parse_password_file(&file(&[("ann", &token.hash()), ("bob", &token.hash())]), false);
        assert_eq!(shared.unwrap().verify("ann", &token.hash()), Some(SignInMethod::Password));
    }

    #[test]
    fn passwords_must_match_exactly() {
        let entries = file(&[("ann", "hunter2"), ("bob", "sha256:a, b"), ("", "")]);
        let users = Users::parse_password_file(&entries, true).unwrap();
        assert_eq!(users.verify("ann", "hunter2"), Some(SignInMethod::Password));
        assert_eq!(users.verify("bob", "sha256:a, b"), Some(SignInMethod::Password));
        for (name, password) in [("ann", "hunter"), ("ann", "hunter22"), ("ann", ""), ("eve", "hunter2"), ("", "")] {
            assert_eq!(users.verify(name, password), None, "{name}:{password}");
        }
        assert_eq!(users.user_of_token("hunter2"), None);
    }

    #[test]
    fn tokens_sign_in_but_their_hashes_do_not() {
        let [old, new] = [(); 2].map(|()| Token::generate().unwrap());
        let users = parse(&[("ci", &format!("{}, {}", old.hash(), new.hash())), ("ann", "a")]).unwrap();
        for token in [&old, &new] {
            assert_eq!(users.user_of_token(token.secret()), Some("ci"));
            assert_eq!(
                [users.verify("ci", token.secret()), users.verify("ann", token.secret())],
                [Some(SignInMethod::Token), None]
            );
        }
        let users = parse(&[("ci", &old.hash())]).unwrap();
        assert_eq!((users.verify("ci", &old.hash()), users.user_of_token(&old.hash())), (None, None));
        assert_eq!(users.user_of_token(new.secret()), None);
        assert_eq!(parse(&[("a", &old.hash()), ("b", &old.hash())]).unwrap_err().name, "b");
    }

    #[test]
    fn bcrypt_hash_is_a_password_only_where_it_is_for_kafka_connect() {
        let users = parse(&[("ann", HUNTER2)]).unwrap();
        assert!(users.has_passwords() && users.warnings().is_empty());
        assert_eq!(users.verify("ann", HUNTER2), None);
        assert!(parse(&[("ann", &HUNTER2[..7])]).unwrap_err().reason.contains("htpasswd -B"));

        let has_roles = false;
        let users = Users::parse_password_file(&file(&[("ann", HUNTER2)]), has_roles).unwrap();
        assert_eq!(users.verify("ann", HUNTER2), Some(SignInMethod::Password));
        assert!(users.bcrypt_hash("ann").is_some() && users.warnings()[0].reason.contains("access.users.file"));
    }

    #[test]
    fn other_hashes_are_rejected_except_in_kafkas_password_file() {
        for (value, kind) in [("$apr1$salt$canary", "MD5"), ("{SHA}canary=", "SHA-1"), ("$6$salt$canary", "SHA-512")] {
            let reason = parse(&[("ann", value)]).unwrap_err().reason;
            assert!(reason.contains(kind) && reason.contains("htpasswd -B") && !reason.contains("canary"), "{reason}");

            let users = Users::parse_password_file(&file(&[("ann", value), ("bob", "$2 a day")]), false).unwrap();
            assert_eq!(users.verify("ann", value), Some(SignInMethod::Password));

            let [InvalidEntry { name, reason }] = users.warnings() else { panic!("{:?}", users.warnings()) };
            assert!(name == "ann" && reason.contains(kind) && !reason.contains("canary"), "{reason}");
        }
    }

    #[test]
    fn hash_is_that_of_sha256sum() {
        let hash = "sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(Token("abc".into()).hash(), hash);
    }
}

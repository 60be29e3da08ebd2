//! Verifies passwords and tokens against the entries of a users file.
//!
//! An entry is `NAME=PASSWORD`, as in Kafka Connect, or `NAME=sha256:HEX` for a token. A fast, unsalted hash is enough
//! for tokens because they are 256 random bits.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use openssl::error::ErrorStack;
use openssl::sha::sha256;

use crate::{InvalidEntry, SignInMethod};

/// The prefix of every token, which lets secret scanners recognize it.
const TOKEN_PREFIX: &str = "cn_";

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
        let hex: Vec<String> = sha256(self.0.as_bytes()).iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{HASH_PREFIX}{}", hex.concat())
    }
}

/// The content of a users file. The default has no users.
#[derive(Clone, Default)]
pub struct Users {
    /// The hash of each password. Comparing hashes takes the same time whatever the password's length.
    passwords: BTreeMap<String, Hash>,
    /// The user of each token, by the token's hash.
    tokens: BTreeMap<Hash, String>,
}

/// Omits the hashes.
impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.passwords.keys().chain(self.tokens.values())).finish()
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
        }
        let has_roles = true;
        Users::parse_password_file(entries, has_roles)
    }

    /// Parses the password file of Kafka Connect's basic authentication, in which any value is valid. Unless the worker
    /// has roles, a value that looks like a token's hash also remains a password, as it is for Kafka Connect.
    pub fn parse_password_file(entries: &BTreeMap<String, String>, has_roles: bool) -> Result<Users, InvalidEntry> {
        let mut users = Users::default();
        // A stray `=` in the file defines a user with an empty name, who must not be able to sign in.
        for (name, value) in entries.iter().filter(|(name, _)| !name.is_empty()) {
            let hashes = parse_hashes(value).unwrap_or_default();
            if hashes.is_empty() || !has_roles {
                users.passwords.insert(name.clone(), sha256(value.as_bytes()));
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

    /// Verifies the password of basic authentication, which may also be one of the user's tokens.
    pub(crate) fn verify(&self, name: &str, password: &str) -> Option<SignInMethod> {
        let hash = sha256(password.as_bytes());
        if self.passwords.get(name).is_some_and(|expected| openssl::memcmp::eq(expected, &hash)) {
            return Some(SignInMethod::Password);
        }
        (self.user_of_token(password) == Some(name)).then_some(SignInMethod::Token)
    }

    pub(crate) fn user_of_token(&self, token: &str) -> Option<&str> {
        self.tokens.get(&sha256(token.as_bytes())).map(String::as_str)
    }

    pub(crate) fn has_passwords(&self) -> bool {
        !self.passwords.is_empty()
    }

    pub(crate) fn has_tokens(&self) -> bool {
        !self.tokens.is_empty()
    }
}

/// Parses a list of hashes. Several tokens let a user replace one without an outage.
fn parse_hashes(value: &str) -> Option<Vec<Hash>> {
    value.split(',').map(parse_hash).collect()
}

fn parse_hash(text: &str) -> Option<Hash> {
    let digits = text.trim().strip_prefix(HASH_PREFIX)?.chars().map(|digit| digit.to_digit(16));
    let digits: Vec<u32> = digits.collect::<Option<_>>()?;
    let bytes: Vec<u8> =
        digits.chunks(2).map(|pair| pair.iter().fold(0, |byte, digit| byte * 16 + *digit as u8)).collect();
    bytes.try_into().ok().filter(|_| digits.len() == 2 * size_of::<Hash>())
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn hash_is_that_of_sha256sum() {
        let hash = "sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(Token("abc".into()).hash(), hash);
    }
}

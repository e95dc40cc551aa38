//! Bearer tokens. Only a logout is stored, so they work on every node, and end with their role's password.
//!
//! ```text
//! base64url( version u8 | expiry u64 | nonce [12] | sealed ClientKey [32] | tag [16] | user name )
//! ```
//!
//! The SCRAM ClientKey is sealed with a key derived from the role's ServerKey, and the rest is authenticated with it. The catalog
//! has only the ClientKey's hash, so a copy of the catalog is not enough to make a token.

use crate::coordinator::{TokenId, Verifier};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::{aead, digest, hmac};
use subtle::ConstantTimeEq;

/// How long a token is valid.
pub(in crate::server) const LIFETIME_SECONDS: u64 = 12 * 3600;
const VERSION: u8 = 1;

/// A token that has not been verified.
pub(super) struct Token {
    pub user: String,
    pub id: TokenId,
    sealed: [u8; 48],
}

impl Token {
    /// The text of a token, if the password is that of the verifier.
    pub fn issue(user: &str, password: &str, verifier: &Verifier, id: TokenId) -> Option<String> {
        let mut sealed = verifier.client_key(password)?.to_vec();
        let nonce = aead::Nonce::assume_unique_for_key(id.1);
        sealing_key(verifier)?.seal_in_place_append_tag(nonce, context(user, id), &mut sealed).ok()?;
        Some(URL_SAFE_NO_PAD.encode([&[VERSION][..], &id.0.to_be_bytes(), &id.1, &sealed, user.as_bytes()].concat()))
    }

    pub fn parse(text: &[u8]) -> Option<Token> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (expiry, rest) = bytes.strip_prefix(&[VERSION])?.split_first_chunk()?;
        let (nonce, rest) = rest.split_first_chunk()?;
        let (sealed, user) = rest.split_first_chunk()?;
        Some(Token {
            user: str::from_utf8(user).ok()?.into(),
            id: (u64::from_be_bytes(*expiry), *nonce),
            sealed: *sealed,
        })
    }

    /// Whether it was made with the password of this verifier.
    pub fn proves(&self, verifier: &Verifier) -> bool {
        let (mut sealed, nonce) = (self.sealed, aead::Nonce::assume_unique_for_key(self.id.1));
        let Some(key) = sealing_key(verifier) else { return false };
        key.open_in_place(nonce, context(&self.user, self.id), &mut sealed).is_ok_and(|client_key| {
            digest::digest(&digest::SHA256, client_key).as_ref().ct_eq(&verifier.stored_key).into()
        })
    }
}

fn sign(key: &[u8], message: &[u8]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message)
}

fn sealing_key(verifier: &Verifier) -> Option<aead::LessSafeKey> {
    let key = sign(&verifier.server_key, b"distdb bearer token");
    aead::UnboundKey::new(&aead::CHACHA20_POLY1305, key.as_ref()).ok().map(aead::LessSafeKey::new)
}

fn context(user: &str, id: TokenId) -> aead::Aad<Vec<u8>> {
    aead::Aad::from([&[VERSION][..], &id.0.to_be_bytes(), user.as_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_proves_one_password_and_cannot_be_altered() {
        // SASLprep maps the soft hyphen to nothing.
        let (verifier, other) = (Verifier::derive("I\u{ad}X", b"salt", 8), Verifier::derive("IX", b"new salt", 8));
        let text = Token::issue("ann", "I\u{ad}X", &verifier, (1000, [7; 12])).unwrap();
        let proves = |text: &str, verifier| Token::parse(text.as_bytes()).is_some_and(|token| token.proves(verifier));
        assert!(proves(&text, &verifier) && !proves(&text, &other));
        assert!(Token::issue("ann", "guess", &verifier, (1000, [7; 12])).is_none());
        let bytes = URL_SAFE_NO_PAD.decode(&text).unwrap();
        for at in 0..bytes.len() {
            let mut altered = bytes.clone();
            altered[at] ^= 1;
            assert!(!proves(&URL_SAFE_NO_PAD.encode(altered), &verifier), "byte {at}");
            assert!(!proves(&URL_SAFE_NO_PAD.encode(&bytes[..at]), &verifier), "{at} bytes");
        }
    }
}

//! The encryption of objects: `magic · key id · salt · AES-256-GCM(content) · tag`.
//!
//! HKDF derives a key for each write from a random salt, so the nonce can be constant and no number of objects wears a key out. The
//! object's name is the associated data, so one object cannot stand in for another.

use super::{hexadecimal, random};
use crate::{
    base::text::parse_hexadecimal,
    error::{Error, Result},
};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Prk, Salt},
    hmac,
};

/// No LZ4 block begins like this.
const MAGIC: &[u8] = b"distdb-encrypted 1\n";
const KEY_BYTES: usize = 32;
const ID_BYTES: usize = 8;
const SALT_BYTES: usize = 32;
const TAG_BYTES: usize = 16;
const HEAD_BYTES: usize = MAGIC.len() + ID_BYTES + SALT_BYTES;
pub(super) const OVERHEAD_BYTES: usize = HEAD_BYTES + TAG_BYTES;

/// The key of a store. It has no `Debug`, so that it cannot be printed by mistake.
pub struct Key {
    secret: Prk,
    names: hmac::Key,
    id: [u8; ID_BYTES],
}

/// Why an object cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    NoKey,
    OtherKey,
    Plain,
    Altered,
}

impl Refusal {
    pub fn text(self) -> &'static str {
        match self {
            Refusal::NoKey => "it is encrypted, and no key is given",
            Refusal::OtherKey => "it is encrypted with another key",
            Refusal::Plain => "it is not encrypted, but a key is given",
            Refusal::Altered => "its authentication tag does not match",
        }
    }
}

impl Key {
    /// `None` unless the text is 64 hexadecimal digits. A passphrase could be guessed, since HKDF is fast.
    pub fn parse(text: &str) -> Option<Key> {
        let bytes = parse_hexadecimal(text.trim()).ok().filter(|bytes| bytes.len() == KEY_BYTES)?;
        let secret = Salt::new(HKDF_SHA256, MAGIC).extract(&bytes);
        let names = hmac::Key::from(secret.expand(&[b"names"], hmac::HMAC_SHA256).ok()?);
        let id = *hmac::sign(&names, b"id").as_ref().first_chunk()?;
        Some(Key { secret, names, id })
    }

    pub(super) fn keyed_hash(&self, text: &str) -> String {
        hexadecimal(hmac::sign(&self.names, text.as_bytes()).as_ref())
    }

    fn cipher(&self, salt: &[u8]) -> Option<(LessSafeKey, Nonce)> {
        let key = UnboundKey::from(self.secret.expand(&[b"object".as_slice(), salt], &AES_256_GCM).ok()?);
        Some((LessSafeKey::new(key), Nonce::assume_unique_for_key([0; NONCE_LEN])))
    }

    pub(super) fn encrypt(&self, name: &str, content: &[u8]) -> Result<Vec<u8>> {
        let (salt, failed) = (random::<SALT_BYTES>()?, || Error::internal("cannot encrypt an object"));
        let (cipher, nonce) = self.cipher(&salt).ok_or_else(failed)?;
        let mut stored = [MAGIC, &self.id[..], &salt[..], content, &[0; TAG_BYTES][..]].concat();
        let (body, end) = stored[HEAD_BYTES..].split_at_mut(content.len());
        let tag = cipher.seal_in_place_separate_tag(nonce, Aad::from(name), body).map_err(|_| failed())?;
        end.copy_from_slice(tag.as_ref());
        Ok(stored)
    }
}

/// The content of an object, which must be encrypted exactly if there is a key.
pub(super) fn decrypt(key: Option<&Key>, name: &str, mut stored: Vec<u8>) -> Result<Vec<u8>, Refusal> {
    let key = match (key, stored.starts_with(MAGIC)) {
        (None, false) => return Ok(stored),
        (None, true) => return Err(Refusal::NoKey),
        (Some(_), false) => return Err(Refusal::Plain),
        (Some(key), true) => key,
    };
    let (id, salt) = stored.get(MAGIC.len()..HEAD_BYTES).ok_or(Refusal::Altered)?.split_at(ID_BYTES);
    if id != key.id {
        return Err(Refusal::OtherKey);
    }
    let (cipher, nonce) = key.cipher(salt).ok_or(Refusal::Altered)?;
    let bytes =
        cipher.open_within(nonce, Aad::from(name), &mut stored, HEAD_BYTES..).map_err(|_| Refusal::Altered)?.len();
    stored.truncate(bytes);
    Ok(stored)
}

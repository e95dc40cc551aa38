//! What is stored in place of a password: the SCRAM-SHA-256 verifier of RFC 5802, in PostgreSQL's text form.

use crate::base::saslprep;
use base64::{Engine, engine::general_purpose::STANDARD};
use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};
use std::{fmt, num::NonZeroU32};
use subtle::ConstantTimeEq;

const PREFIX: &str = "SCRAM-SHA-256$";

/// Proves knowledge of a password without revealing it. It allows guessing offline, so `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verifier {
    pub iterations: u32,
    pub salt: Vec<u8>,
    pub stored_key: [u8; 32],
    pub server_key: [u8; 32],
}

impl Verifier {
    /// The iterations of a verifier that is made here, as in PostgreSQL.
    pub const ITERATIONS: u32 = 4096;
    /// The most that a client may choose: a login over HTTP repeats them on a core.
    pub const ITERATIONS_MAX: u32 = 100_000;
    /// The length of a salt that is made here.
    pub const SALT_BYTES: usize = 16;

    /// The verifier that PostgreSQL makes of a password.
    pub fn derive(password: &str, salt: &[u8], iterations: u32) -> Verifier {
        let salted = salted(&saslprep::prepare(password), salt, iterations);
        let (stored_key, server_key) = (hash(&sign(&salted, b"Client Key")), sign(&salted, b"Server Key"));
        Verifier { iterations, salt: salt.to_vec(), stored_key, server_key }
    }

    /// Reads `SCRAM-SHA-256$iterations:salt$stored_key:server_key`.
    pub fn parse(text: &str) -> Option<Verifier> {
        let (parameters, keys) = text.strip_prefix(PREFIX)?.split_once('$')?;
        let ((iterations, salt), (stored_key, server_key)) = (parameters.split_once(':')?, keys.split_once(':')?);
        let key = |text: &str| <[u8; 32]>::try_from(STANDARD.decode(text).ok()?).ok();
        Some(Verifier {
            iterations: iterations.parse().ok()?,
            salt: STANDARD.decode(salt).ok()?,
            stored_key: key(stored_key)?,
            server_key: key(server_key)?,
        })
    }

    /// The text that [`Verifier::parse`] reads.
    pub fn to_text(&self) -> String {
        let [salt, stored, server] = [&self.salt[..], &self.stored_key, &self.server_key].map(|it| STANDARD.encode(it));
        format!("{PREFIX}{}:{salt}${stored}:{server}", self.iterations)
    }

    /// Whether it was made from this password.
    pub fn matches(&self, password: &str) -> bool {
        self.client_key(password).is_some()
    }

    /// SCRAM's ClientKey, if the verifier was made from either form of this password.
    pub fn client_key(&self, password: &str) -> Option<[u8; 32]> {
        let forms = std::iter::once(saslprep::prepare(password)).chain(saslprep::alternative(password));
        let mut keys = forms.map(|form| sign(&salted(&form, &self.salt, self.iterations), b"Client Key"));
        keys.find(|key| hash(key)[..].ct_eq(&self.stored_key[..]).into())
    }

    /// The server's signature, if the client's proof of the exchange is right.
    pub fn check_proof(&self, auth_message: &[u8], proof: &[u8]) -> Option<[u8; 32]> {
        let (proof, signature) = (<[u8; 32]>::try_from(proof).ok()?, sign(&self.stored_key, auth_message));
        let client_key: [u8; 32] = std::array::from_fn(|at| proof[at] ^ signature[at]);
        bool::from(hash(&client_key)[..].ct_eq(&self.stored_key[..])).then(|| sign(&self.server_key, auth_message))
    }

    /// A verifier that no password matches, for a user who has none. It depends on the name and on this verifier as a secret,
    /// so every node shows the same salt each time.
    pub fn decoy_for(&self, user: &str) -> Verifier {
        let seed = sign(&sign(&self.server_key, b"Decoy"), user.as_bytes());
        let (stored_key, server_key) = (sign(&seed, b"Stored Key"), sign(&seed, b"Server Key"));
        let salt = sign(&seed, b"Salt")[..Verifier::SALT_BYTES].to_vec();
        Verifier { iterations: Verifier::ITERATIONS, salt, stored_key, server_key }
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

fn salted(prepared: &str, salt: &[u8], iterations: u32) -> [u8; 32] {
    let (rounds, mut salted) = (NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN), [0; 32]);
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, salt, prepared.as_bytes(), &mut salted);
    salted
}

fn sign(key: &[u8], message: &[u8]) -> [u8; 32] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message);
    std::array::from_fn(|at| tag.as_ref()[at])
}

fn hash(bytes: &[u8]) -> [u8; 32] {
    let hashed = digest::digest(&digest::SHA256, bytes);
    std::array::from_fn(|at| hashed.as_ref()[at])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 7677, section 3.
    #[test]
    fn it_checks_the_exchange_of_the_standard() {
        let verifier = Verifier::derive("pencil", &STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap(), 4096);
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let message =
            format!("n=user,r=rOprNGfwEbeRWgbNEkqO,r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096,c=biws,r={nonce}");
        let proof = STANDARD.decode("dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=").unwrap();
        let signature = verifier.check_proof(message.as_bytes(), &proof).unwrap();
        assert_eq!(STANDARD.encode(signature), "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(verifier.check_proof(b"another exchange", &proof), None);
        assert_eq!(verifier.check_proof(message.as_bytes(), &proof[1..]), None);
        assert!(verifier.matches("pencil") && verifier.matches("pen\u{ad}cil") && !verifier.matches("Pencil"));
        assert_eq!(Verifier::parse(&verifier.to_text()), Some(verifier.clone()));
        assert_eq!(verifier.decoy_for("a"), verifier.decoy_for("a"));
        assert_ne!(verifier.decoy_for("a").salt, verifier.decoy_for("b").salt);
    }
}

//! The client's side of SCRAM-SHA-256. Over TLS it is bound to the server's certificate (RFC 5929), so that a server in the middle
//! cannot relay the exchange.

use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use ring::digest::{self, Algorithm};

/// The mechanism to use among those `offered`, and its exchange. `certificate` is the server's, if there is TLS.
pub fn begin(password: &str, offered: &[String], certificate: Option<&[u8]>) -> Option<(&'static str, ScramSha256)> {
    let offers = |mechanism: &str| offered.iter().any(|name| name == mechanism);
    let hash = certificate.and_then(|der| Some(digest::digest(signature_hash(der)?, der).as_ref().to_vec()));
    let (mechanism, binding) = match hash {
        Some(hash) if offers(SCRAM_SHA_256_PLUS) => (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash)),
        // Tells a server that did offer binding that the offer was removed on the way.
        Some(_) => (SCRAM_SHA_256, ChannelBinding::unrequested()),
        None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
    };
    offers(mechanism).then(|| (mechanism, ScramSha256::new(password.as_bytes(), binding)))
}

/// The hash function of a certificate's signature; `None` for algorithms such as Ed25519, for which no binding is defined.
fn signature_hash(certificate: &[u8]) -> Option<&'static Algorithm> {
    let (content, _) = element(certificate)?;
    let (algorithm, _) = element(element(content)?.1)?;
    // The object identifiers of RSA (1.2.840.113549.1.1.x) and ECDSA (1.2.840.10045.4.3.x) signatures.
    match element(algorithm)?.0 {
        [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 11] | [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2] => {
            Some(&digest::SHA256)
        }
        [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 12] | [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 3] => {
            Some(&digest::SHA384)
        }
        [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 13] | [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 4] => {
            Some(&digest::SHA512)
        }
        _ => None,
    }
}

/// The content of the first DER element, and the bytes after it.
fn element(der: &[u8]) -> Option<(&[u8], &[u8])> {
    match der {
        [_, length @ 0..=0x7f, rest @ ..] => rest.split_at_checked(usize::from(*length)),
        [_, form @ 0x81..=0x83, rest @ ..] => {
            let (length, rest) = rest.split_at_checked(usize::from(form & 0x7f))?;
            rest.split_at_checked(length.iter().fold(0, |sum, byte| (sum << 8) | usize::from(*byte)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_binding_follows_the_certificate_and_the_offer() {
        let certificate = |algorithm| {
            let key = rcgen::KeyPair::generate_for(algorithm).unwrap();
            rcgen::CertificateParams::default().self_signed(&key).unwrap().der().to_vec()
        };
        let (p256, ed25519) = (certificate(&rcgen::PKCS_ECDSA_P256_SHA256), certificate(&rcgen::PKCS_ED25519));
        assert_eq!(signature_hash(&certificate(&rcgen::PKCS_ECDSA_P384_SHA384)), Some(&digest::SHA384));
        assert!((0..p256.len()).all(|length| signature_hash(&p256[..length]).is_none()));
        let both = [SCRAM_SHA_256.to_owned(), SCRAM_SHA_256_PLUS.to_owned()];
        let flag =
            |offered: &[String], der: Option<&[u8]>| begin("secret", offered, der).map(|(_, scram)| scram.message()[0]);
        assert_eq!(flag(&both, Some(&p256)), Some(b'p'));
        assert_eq!(flag(&both[..1], Some(&p256)), Some(b'y'));
        assert_eq!(flag(&both, Some(&ed25519)), Some(b'n'));
        assert_eq!(flag(&both, None), Some(b'n'));
        assert_eq!(flag(&[], None), None);
    }
}

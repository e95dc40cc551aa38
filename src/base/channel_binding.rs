//! What server and client both need for SCRAM's channel binding `tls-server-end-point` (RFC 5929).

use ring::digest;

/// The hash function of a certificate's signature; `None` for algorithms such as Ed25519, which have no channel binding.
pub fn signature_hash(certificate: &[u8]) -> Option<&'static digest::Algorithm> {
    let (fields, _) = der_element(certificate)?;
    let (_, after_signed_part) = der_element(fields)?;
    let (algorithm, _) = der_element(after_signed_part)?;
    // The object identifiers of ECDSA and of RSA (PKCS #1) with SHA-2.
    match der_element(algorithm)?.0 {
        [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2] | [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 11] => {
            Some(&digest::SHA256)
        }
        [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 3] | [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 12] => {
            Some(&digest::SHA384)
        }
        [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 4] | [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 13] => {
            Some(&digest::SHA512)
        }
        _ => None,
    }
}

/// The content of the first DER element, and what follows the element.
fn der_element(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    match bytes {
        [_, length @ 0..=0x7f, rest @ ..] | [_, 0x81, length, rest @ ..] => rest.split_at_checked(usize::from(*length)),
        [_, 0x82, high, low, rest @ ..] => rest.split_at_checked(u16::from_be_bytes([*high, *low]).into()),
        _ => None,
    }
}

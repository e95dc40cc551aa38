//! What certificates call a node: `node-NAME.CLUSTER.distdb`, a DNS name, so that any TLS library checks it.
//!
//! A node's name may hold what a DNS label may not. In the label an underscore is an escape: `__` is one, `_a` a capital A,
//! `_1` a dot, `_2` a hyphen at the end. The name of the authority is `CLUSTER.distdb`: a node learns its cluster's name
//! from the certificate that it trusts. A client is `client-NAME.CLUSTER.distdb`, which no node's name can equal.

use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};

const SUFFIX: &str = ".distdb";
const PREFIX: &str = "node-";
const CLIENT_PREFIX: &str = "client-";
/// What a DNS label holds.
const LABEL_BYTES_MAX: usize = 63;
/// A cluster's name.
const CLUSTER_BYTES_MAX: usize = 40;

/// Refuses what cannot name a cluster.
pub fn check_cluster(cluster: &str) -> Result<()> {
    let fits = (1..=CLUSTER_BYTES_MAX).contains(&cluster.len());
    let letters = cluster.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    let edges = [cluster.bytes().next(), cluster.bytes().last()];
    if fits && letters && !edges.contains(&Some(b'-')) {
        return Ok(());
    }
    let message = format!("\"{cluster}\" cannot name a cluster");
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        .with_hint("Use 1 to 40 lower-case letters, digits and hyphens, with no hyphen at either end."))
}

/// The name of a cluster's authority.
pub fn authority_name(cluster: &str) -> Result<String> {
    check_cluster(cluster)?;
    Ok(format!("{cluster}{SUFFIX}"))
}

/// The cluster whose authority is called so.
pub fn cluster_of_authority(name: &str) -> Option<&str> {
    let cluster = name.strip_suffix(SUFFIX)?;
    check_cluster(cluster).ok().map(|()| cluster)
}

/// What the certificate of a node says.
pub fn node_name(node: &str, cluster: &str) -> Result<String> {
    check_cluster(cluster)?;
    let mut label = PREFIX.to_owned();
    let last = node.len().saturating_sub(1);
    for (at, letter) in node.char_indices() {
        match letter {
            'a'..='z' | '0'..='9' => label.push(letter),
            'A'..='Z' => label.extend(['_', letter.to_ascii_lowercase()]),
            '-' if at == last => label.push_str("_2"),
            '-' => label.push('-'),
            '.' => label.push_str("_1"),
            '_' => label.push_str("__"),
            _ => return Err(unfit(node)),
        }
    }
    if node.is_empty() || label.len() > LABEL_BYTES_MAX {
        return Err(unfit(node));
    }
    Ok(format!("{label}.{cluster}{SUFFIX}"))
}

fn unfit(node: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("no certificate can name a node \"{node}\"")).with_hint(
        "Use 1 to 58 letters, digits, hyphens, underscores and dots; capitals, underscores and dots count twice.",
    )
}

/// What the certificate of a client says.
pub fn client_name(client: &str, cluster: &str) -> Result<String> {
    check_cluster(cluster)?;
    // The same rule, which needs no escapes.
    check_cluster(client).map_err(|error| {
        Error::new(error.state(), format!("no certificate can name a client \"{client}\""))
            .with_hint(error.hint().unwrap_or_default())
    })?;
    Ok(format!("{CLIENT_PREFIX}{client}.{cluster}{SUFFIX}"))
}

/// The client that a certificate's name means, if it means one of this cluster.
pub fn client_of_name<'a>(name: &'a str, cluster: &str) -> Option<&'a str> {
    name.strip_suffix(SUFFIX)?.strip_suffix(cluster)?.strip_suffix('.')?.strip_prefix(CLIENT_PREFIX)
}

/// Whether a host name could be taken for that of a node, a client or an authority.
pub fn is_reserved(host: &str) -> bool {
    host.to_ascii_lowercase().trim_end_matches('.').ends_with(SUFFIX)
}

/// The node that a certificate's name means, if it means one of this cluster.
pub fn node_of_name(name: &str, cluster: &str) -> Option<String> {
    let escaped = name.strip_suffix(SUFFIX)?.strip_suffix(cluster)?.strip_suffix('.')?.strip_prefix(PREFIX)?;
    let mut node = String::new();
    let mut letters = escaped.chars();
    while let Some(letter) = letters.next() {
        node.push(match letter {
            '_' => match letters.next()? {
                '_' => '_',
                '1' => '.',
                '2' => '-',
                capital => capital.to_ascii_uppercase(),
            },
            plain => plain,
        });
    }
    Some(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_go_there_and_back() {
        for node in ["node1", "Node_1", "a.b-", "-", "_", "Z9.z-9"] {
            let name = node_name(node, "main").unwrap();
            assert!(name.ends_with(".main.distdb"), "{name}");
            rustls::pki_types::DnsName::try_from(name.clone()).unwrap();
            assert_eq!(node_of_name(&name, "main").as_deref(), Some(node), "{name}");
            assert_eq!(node_of_name(&name, "other"), None);
        }
        assert_eq!(node_name("node1", "main").unwrap(), "node-node1.main.distdb");
        assert_eq!(cluster_of_authority("main.distdb"), Some("main"));
    }

    #[test]
    fn what_no_certificate_can_say_is_refused() {
        for node in ["", "a b", "é", &"a".repeat(59), &"A".repeat(30)] {
            assert!(node_name(node, "main").is_err(), "{node}");
        }
        for cluster in ["", "-a", "a-", "A", "a.b", &"a".repeat(41)] {
            assert!(check_cluster(cluster).is_err(), "{cluster}");
        }
    }
}

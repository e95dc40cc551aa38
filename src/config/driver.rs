//! The settings of a driver, from addresses as people write them and a directory of certificates.

use super::{certificates, invalid, parse};
use crate::{
    Result,
    client::{Contact, DriverOptions},
};
use std::path::Path;

impl DriverOptions {
    /// Looks up a comma-separated list of `host:port`, and reads `ca.crt`, `client-NAME.crt` and `client-NAME.key`.
    pub fn load(addresses: &str, certs_dir: impl AsRef<Path>, name: &str) -> Result<DriverOptions> {
        let contacts = addresses.split(',').map(|entry| look_up(entry.trim())).collect::<Result<Vec<_>>>()?;
        Ok(DriverOptions::new(contacts, certificates::load_client(certs_dir.as_ref(), name)?))
    }
}

fn look_up(text: &str) -> Result<Contact> {
    let address = parse::address(text).ok_or_else(|| {
        invalid(format!("\"{text}\" is not the address of a node or router"))
            .with_hint("Write host:port separated by commas, such as 10.0.0.1:5000,10.0.0.2:5000: the --port of each.")
    })?;
    Ok(Contact { address: address.look_up()?, host: address.host })
}

//! Certificate revocation lists (RFC 5280, section 5.1).
//!
//! As in etcd, a list is trusted because the operator has named its file. Its issuer, signature and dates do not
//! matter. webpki would refuse the lists of version 1 that `openssl ca -gencrl` makes.

use std::collections::BTreeSet;

use super::fields::Fields;
use crate::der::{self, tag};

/// The serial numbers and the keys of revoked certificates. A key is never mistaken for the much shorter number.
#[derive(Debug, Default)]
pub(crate) struct Revocations(BTreeSet<Vec<u8>>);

impl Revocations {
    /// Adds the entries of a list. `None` if it is malformed.
    pub(crate) fn add(&mut self, list: &[u8]) -> Option<()> {
        let mut rest = der::inner(der::inner(list, tag::SEQUENCE)?, tag::SEQUENCE)?;
        let _version = der::content(&mut rest, tag::INTEGER);
        let _algorithm = der::content(&mut rest, tag::SEQUENCE)?;
        let _issuer = der::content(&mut rest, tag::SEQUENCE)?;
        // A `UTCTime` or a `GeneralizedTime`.
        let _this_update = der::next(&mut rest).filter(|time| matches!(time.tag, 0x17 | 0x18))?;
        for entries in der::all(rest)?.into_iter().filter(|element| element.tag == tag::SEQUENCE) {
            for entry in der::all(entries.content)? {
                self.0.insert(serial_number(entry.content)?);
            }
        }
        Some(())
    }

    /// Adds the key of a certificate, which its renewals share. `None` if it is malformed.
    pub(crate) fn add_certificate(&mut self, certificate: &[u8]) -> Option<()> {
        self.0.insert(Fields::parse(certificate)?.key.whole.to_vec());
        Some(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, certificate: &[u8]) -> bool {
        let is_listed = || {
            let fields = Fields::parse(certificate)?;
            Some(self.0.contains(fields.key.whole) || self.0.contains(&serial_number(fields.core)?))
        };
        !self.is_empty() && is_listed().unwrap_or(true)
    }
}

/// The integer with which these fields begin, without leading zeros.
fn serial_number(fields: &[u8]) -> Option<Vec<u8>> {
    Some(der::inner(fields, tag::INTEGER)?.iter().copied().skip_while(|byte| *byte == 0).collect())
}

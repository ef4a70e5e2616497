//! The subject of a client certificate, formatted byte for byte as in ZooKeeper's ACLs.
//!
//! That is RFC 2253, last RDN first, as Java writes it (`X500Principal.getName()`). Only the RFC's attributes
//! have names. All others are written as OIDs, with their encoded value in hexadecimal.

use std::fmt::Write;

use quorumkv_secure::der::{content, next, tag};
use x509_cert::Certificate;
use x509_cert::der::Decode;

use crate::core::acl::Subject;

/// The attributes that have a name, by the encoding of their object identifier.
const NAMES: [(&[u8], &str); 9] = [
    (&[0x55, 4, 3], "CN"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 10], "O"),
    (&[0x55, 4, 11], "OU"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 9], "STREET"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 25], "DC"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 1], "UID"),
];

/// `UTF8String`, `PrintableString`, `T61String`, `IA5String`, `GeneralString`, `BMPString`.
const STRINGS: [u8; 6] = [0x0c, 0x13, 0x14, 0x16, 0x1b, 0x1e];

/// The subject of a client's certificate.
pub(super) fn subject(certificate: &[u8]) -> Option<Subject> {
    let name = format_name(name(certificate)?)?;
    let legacy = Certificate::from_der(certificate).ok();
    let legacy = legacy.map(|certificate| certificate.tbs_certificate().subject().to_string());
    Some(Subject { legacy: legacy.unwrap_or_else(|| name.clone()), name })
}

/// Finds the subject's name in a certificate.
fn name(mut certificate: &[u8]) -> Option<&[u8]> {
    let mut signed = content(&mut content(&mut certificate, tag::SEQUENCE)?, tag::SEQUENCE)?;
    if signed.first() == Some(&tag::EXPLICIT_0) {
        next(&mut signed)?;
    }
    for _before in ["serial number", "algorithm", "issuer", "validity"] {
        next(&mut signed)?;
    }
    content(&mut signed, tag::SEQUENCE)
}

/// Formats a name.
fn format_name(mut name: &[u8]) -> Option<String> {
    let mut parts = Vec::new();
    while !name.is_empty() {
        let (mut attributes, mut part) = (content(&mut name, tag::SET)?, String::new());
        while !attributes.is_empty() {
            if !part.is_empty() {
                part.push('+');
            }
            attribute(content(&mut attributes, tag::SEQUENCE)?, &mut part)?;
        }
        parts.push(part);
    }
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(mut of: &[u8], part: &mut String) -> Option<()> {
    let kind = content(&mut of, tag::OBJECT_IDENTIFIER)?;
    let value = next(&mut of)?;
    let name = NAMES.iter().find(|(identifier, _)| *identifier == kind).map(|(_, name)| *name);
    match name {
        Some(name) => part.push_str(name),
        None => format_oid(kind, part)?,
    }
    part.push('=');
    if name.is_some() && STRINGS.contains(&value.tag) {
        escape(&text(value.content), part);
    } else {
        part.push('#');
        value.whole.iter().try_for_each(|byte| write!(part, "{byte:02x}")).ok()?;
    }
    Some(())
}

/// Formats an object identifier in dotted notation.
fn format_oid(identifier: &[u8], into: &mut String) -> Option<()> {
    let (mut number, mut is_first) = (0_u128, true);
    for byte in identifier {
        number = number.checked_mul(128)? | u128::from(byte & 0x7f);
        if byte & 0x80 != 0 {
            continue;
        }
        // The first two numbers are encoded as one.
        let result = if is_first {
            let first = (number / 40).min(2);
            write!(into, "{first}.{}", number - first * 40)
        } else {
            write!(into, ".{number}")
        };
        result.ok()?;
        (number, is_first) = (0, false);
    }
    identifier.last().filter(|last| *last & 0x80 == 0).map(|_| ())
}

/// Java decodes every string type as UTF-8. An unpaired surrogate is one invalid character there, but two or
/// three in the standard library.
fn text(mut bytes: &[u8]) -> String {
    let mut characters = Vec::with_capacity(bytes.len());
    while let Some((&first, rest)) = bytes.split_first() {
        let is_half = first == 0xed && matches!(rest, [0xa0..=0xbf, ..]);
        characters.push(if is_half { 0xff } else { first });
        bytes = match rest {
            [_, 0x80..=0xbf, rest @ ..] | [_, rest @ ..] if is_half => rest,
            _ => rest,
        };
    }
    String::from_utf8_lossy(&characters).into_owned()
}

fn escape(text: &str, into: &mut String) {
    let is_blank = |c: char| matches!(c, ' ' | '\r');
    let begin = text.len() - text.trim_start_matches(is_blank).len();
    let end = text.trim_end_matches(is_blank).len();
    for (at, c) in text.char_indices() {
        match c {
            '\0' => into.push_str("\\00"),
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => into.extend(['\\', c]),
            _ if at < begin || at >= end => into.extend(['\\', c]),
            _ => into.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CN: &[u8] = NAMES[0].0;
    const O: &[u8] = NAMES[3].0;
    const OU: &[u8] = NAMES[4].0;
    const TITLE: &[u8] = &[0x55, 4, 12];
    const EMAIL: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];

    const UTF8: u8 = 0x0c;
    const PRINTABLE: u8 = 0x13;
    const T61: u8 = 0x14;
    const IA5: u8 = 0x16;

    type Attribute = (&'static [u8], u8, &'static [u8]);

    fn element(tag: u8, content: &[u8]) -> Vec<u8> {
        let length = u8::try_from(content.len()).expect("it is short");
        let head = if length < 0x80 { vec![tag, length] } else { vec![tag, 0x81, length] };
        [&head, content].concat()
    }

    /// The text of a name with these parts.
    fn name_of(parts: &[&[Attribute]]) -> String {
        let attribute = |(kind, tag, value): &Attribute| {
            element(tag::SEQUENCE, &[element(tag::OBJECT_IDENTIFIER, kind), element(*tag, value)].concat())
        };
        let part =
            |part: &&[Attribute]| element(tag::SET, &part.iter().flat_map(attribute).collect::<Vec<_>>());
        format_name(&parts.iter().flat_map(part).collect::<Vec<_>>()).expect("it is a name")
    }

    /// All results are those of `X500Principal.getName()` of Java 17.
    #[test]
    fn names_are_written_as_java_writes_them() {
        let nine: Vec<Vec<Attribute>> =
            NAMES.iter().map(|(kind, _)| vec![(*kind, PRINTABLE, &b"x"[..])]).collect();
        let nine: Vec<&[Attribute]> = nine.iter().map(Vec::as_slice).collect();
        assert_eq!(name_of(&nine), "UID=x,DC=x,STREET=x,C=x,OU=x,O=x,ST=x,L=x,CN=x");
        assert_eq!(name_of(&[]), "");
        let email = name_of(&[&[(O, UTF8, b"x")], &[(EMAIL, IA5, b"joe@example.com")]]);
        assert_eq!(email, "1.2.840.113549.1.9.1=#160f6a6f65406578616d706c652e636f6d,O=x");
        let (first, second) =
            ([(CN, UTF8, &b"b"[..]), (O, UTF8, b"a")], [(OU, UTF8, &b"1"[..]), (TITLE, UTF8, b"z")]);
        assert_eq!(name_of(&[&first, &second]), "OU=1+2.5.4.12=#0c017a,CN=b+O=a", "parts keep their order");
        assert_eq!(name_of(&[&[(&[0x88, 0x37, 1], UTF8, b"")]]), "2.999.1=#0c00");
    }

    #[test]
    fn values_are_written_as_java_writes_them() {
        let cases: [(u8, &[u8], &str); 19] = [
            (UTF8, "München 🔑".as_bytes(), "München 🔑"),
            (PRINTABLE, b"", ""),
            (UTF8, b",+\"\\<>;=#", "\\,\\+\\\"\\\\\\<\\>\\;\\=\\#"),
            (UTF8, b"#a#=", "\\#a\\#\\="),
            (UTF8, b"  a b  ", "\\ \\ a b\\ \\ "),
            (UTF8, b"\r a\rb\r", "\\\r\\ a\rb\\\r"),
            (UTF8, b" ", "\\ "),
            (UTF8, b"a\0\n\t\x7f", "a\\00\n\t\x7f"),
            // Every string is decoded as UTF-8, whatever its type.
            (T61, b"\xe9a", "\u{fffd}a"),
            (T61, "é".as_bytes(), "é"),
            (0x1e, b"\0J\0o\0e", "\\00J\\00o\\00e"),
            (0x1b, b"g", "g"),
            (UTF8, b"\xed\xa0\xbd\xed\xb4\x91", "\u{fffd}\u{fffd}"),
            (UTF8, b"\xed\xa0A\xe2\x82", "\u{fffd}A\u{fffd}"),
            // Java does not treat these as strings.
            (0x1c, b"\0\0\0J", "#1c040000004a"),
            (0x12, b"12", "#12023132"),
            (0x1a, b"v", "#1a0176"),
            (0x04, b"o", "#04016f"),
            (0x05, b"", "#0500"),
        ];
        for (tag, value, expected) in cases {
            assert_eq!(name_of(&[&[(CN, tag, value)]]), format!("CN={expected}"), "{tag:#x} {value:?}");
        }
    }

    #[test]
    fn a_malformed_name_yields_no_identity() {
        for bytes in
            [&b"\x31"[..], b"\x31\x05\x30", b"\x30\x00", b"\x31\x02\x30\x00", b"\x31\x84\xff\xff\xff\xff"]
        {
            assert_eq!(format_name(bytes), None, "{bytes:?}");
        }
    }

    #[test]
    fn the_subject_of_a_certificate_has_both_formats() {
        let mut parameters = rcgen::CertificateParams::default();
        parameters.distinguished_name = rcgen::DistinguishedName::new();
        parameters.distinguished_name.push(rcgen::DnType::CommonName, "a=#b");
        let email = rcgen::string::Ia5String::try_from("joe@example.com").expect("it is ASCII");
        let kind = rcgen::DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
        parameters.distinguished_name.push(kind, rcgen::DnValue::Ia5String(email));
        let key = rcgen::KeyPair::generate().expect("a key");
        let certificate = parameters.self_signed(&key).expect("a certificate");
        let expected = Subject {
            name: "1.2.840.113549.1.9.1=#160f6a6f65406578616d706c652e636f6d,CN=a\\=\\#b".to_owned(),
            legacy: "EMAIL=joe@example.com,CN=a=#b".to_owned(),
        };
        assert_eq!(subject(certificate.der()), Some(expected));
    }
}

//! Splits DER into its values.
//!
//! The crates `der` and `x509-cert` refuse much that Go, OpenSSL and Java accept, such as long serial numbers and
//! some string types, and they reorder the attributes of a set.

/// The ASN.1 tags that are needed.
#[allow(missing_docs, reason = "they have the names of the standard")]
pub mod tag {
    pub const BOOLEAN: u8 = 0x01;
    pub const INTEGER: u8 = 0x02;
    pub const BIT_STRING: u8 = 0x03;
    pub const OCTET_STRING: u8 = 0x04;
    pub const OBJECT_IDENTIFIER: u8 = 0x06;
    pub const SEQUENCE: u8 = 0x30;
    pub const SET: u8 = 0x31;
    pub const EXPLICIT_0: u8 = 0xa0;
    pub const EXPLICIT_3: u8 = 0xa3;
}

/// A DER value.
#[derive(Clone, Copy, Debug)]
pub struct Element<'a> {
    /// Its type.
    pub tag: u8,
    /// The value without its header.
    pub content: &'a [u8],
    /// The value with its header.
    pub whole: &'a [u8],
}

/// Takes the first of several values.
pub fn next<'a>(bytes: &mut &'a [u8]) -> Option<Element<'a>> {
    let whole = *bytes;
    let (&tag, rest) = whole.split_first()?;
    let (&length, mut rest) = rest.split_first()?;
    let length = if length < 0x80 {
        usize::from(length)
    } else {
        let (digits, content) =
            rest.split_at_checked(usize::from(length & 0x7f)).filter(|(n, _)| n.len() <= 4)?;
        rest = content;
        digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit))
    };
    let (content, rest) = rest.split_at_checked(length)?;
    *bytes = rest;
    Some(Element { tag, content, whole: &whole[..whole.len() - rest.len()] })
}

/// Takes the first of several values if it has this type, and returns its content.
pub fn content<'a>(bytes: &mut &'a [u8], tag: u8) -> Option<&'a [u8]> {
    if bytes.first() == Some(&tag) { next(bytes).map(|element| element.content) } else { None }
}

/// The content of the first of several values, if it has this type.
pub(crate) fn inner(mut bytes: &[u8], tag: u8) -> Option<&[u8]> {
    content(&mut bytes, tag)
}

/// All values; `None` if one is incomplete.
pub(crate) fn all(mut bytes: &[u8]) -> Option<Vec<Element<'_>>> {
    let elements = std::iter::from_fn(|| next(&mut bytes)).collect();
    bytes.is_empty().then_some(elements)
}

/// Puts a header before `content`.
pub(crate) fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut length: Vec<u8> =
        content.len().to_be_bytes().into_iter().skip_while(|digit| *digit == 0).collect();
    match length[..] {
        [] => length.push(0),
        [0..0x80] => {}
        _ => length.insert(0, 0x80 | length.len().to_le_bytes()[0]),
    }
    [&[tag], &length[..], content].concat()
}

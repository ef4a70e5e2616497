//! Text that is not plain UTF-8: it begins with a byte-order mark, or is UTF-16 without one.

use std::io::{BufRead, BufReader};

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use encoding_rs_io::DecodeReaderBytesBuilder;

/// An encoding to convert from.
pub(super) struct Foreign(&'static Encoding);

/// The encoding that the beginning of a text shows; `None` for one that needs no conversion.
pub(super) fn of(head: &[u8]) -> Option<Foreign> {
    if let Some((encoding, _)) = Encoding::for_bom(head) {
        return Some(Foreign(encoding));
    }
    // The first character of what can be imported is ASCII.
    match *head {
        [0, low, ..] if low != 0 => Some(Foreign(UTF_16BE)),
        [low, 0, ..] if low != 0 => Some(Foreign(UTF_16LE)),
        _ => None,
    }
}

impl Foreign {
    /// The text as UTF-8, without a byte-order mark.
    pub(super) fn decode(self, input: Box<dyn BufRead + Send>) -> Box<dyn BufRead + Send> {
        let mut builder = DecodeReaderBytesBuilder::new();
        // UTF-8 is passed on as it is, without its mark, so that a wrong byte is noticed and not replaced.
        builder.strip_bom(true).utf8_passthru(true).encoding((self.0 != UTF_8).then_some(self.0));
        Box::new(BufReader::with_capacity(256 << 10, builder.build(input)))
    }
}

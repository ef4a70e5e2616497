//! Text that begins with a byte-order mark.

use std::io::{self, BufRead, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

use crate::error::invalid;

/// The text after its byte-order mark, as UTF-8.
pub(super) fn decode<'a>(
    mut input: impl BufRead + Send + 'a,
    (encoding, mark_bytes): (&'static Encoding, usize),
) -> io::Result<Box<dyn Read + Send + 'a>> {
    input.read_exact(&mut [0; 3][..mark_bytes])?;
    // The readers of records check UTF-8 themselves, and name the line.
    if encoding == UTF_8 {
        return Ok(Box::new(input));
    }
    let decoder = encoding.new_decoder_without_bom_handling();
    Ok(Box::new(Utf16 { input, decoder, decoded: Cursor::default(), state: State::Open }))
}

/// Converts UTF-16. Half a character is an error: a replacement character would change a value unnoticed.
struct Utf16<R> {
    input: R,
    decoder: Decoder,
    decoded: Cursor<Vec<u8>>,
    state: State,
}

/// What follows the text that was decoded.
enum State {
    Open,
    Ended,
    CutShort,
    Invalid,
}

impl<R: BufRead> Utf16<R> {
    fn decode_more(&mut self) -> io::Result<()> {
        let encoded = self.input.fill_buf()?;
        let is_last = encoded.is_empty();
        // Two bytes become at most three, and the decoder may hold the beginning of a character.
        let mut decoded = vec![0; encoded.len() * 2 + 16];
        let (result, read, written) =
            self.decoder.decode_to_utf8_without_replacement(encoded, &mut decoded, is_last);
        self.input.consume(read);
        decoded.truncate(written);
        self.decoded = Cursor::new(decoded);
        self.state = match (result, is_last) {
            (DecoderResult::Malformed(..), true) => State::CutShort,
            (DecoderResult::Malformed(..), false) => State::Invalid,
            (DecoderResult::InputEmpty, true) => State::Ended,
            (DecoderResult::InputEmpty | DecoderResult::OutputFull, _) => State::Open,
        };
        Ok(())
    }
}

impl<R: BufRead> Read for Utf16<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoded.fill_buf()?.is_empty() {
            match self.state {
                State::Open => self.decode_more()?,
                State::Ended => break,
                State::CutShort => {
                    let problem = "the input is truncated: it ends within a character of UTF-16";
                    return Err(io::Error::new(io::ErrorKind::UnexpectedEof, problem));
                }
                State::Invalid => return Err(invalid("it is not valid UTF-16: a surrogate is unpaired")),
            }
        }
        self.decoded.read(buffer)
    }
}

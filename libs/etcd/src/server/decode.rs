//! Turns the bytes of a request into a message, unless that would take far more memory than they do.

use std::any::Any;

use bytes::Bytes;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use quorumkv_protocol::Limit;

use super::chunk::Encoding;
use super::gateway::{Shape, Splitter};
use crate::grpc::{self, Deframer};
use crate::messages::{JsonError, RequestOp, Rpc, TxnRequest, WatchRequest};
use crate::service::RequestLimits;
use crate::status::{Code, Status};

/// The levels of a transaction.
#[expect(clippy::cast_possible_truncation, reason = "the limit is a small constant")]
const MAX_NESTING: usize = Limit::LargeNesting.value() as usize;

/// The same for JSON, which takes three levels for a transaction.
const MAX_DEPTH: usize = 3 * MAX_NESTING;

/// The memory of an element, in a vector that may be half empty.
const ELEMENT_BYTES: usize = 2 * size_of::<RequestOp>();

/// Splits a body into requests, and decodes them.
#[derive(Debug)]
pub(super) struct Decoder {
    encoding: Encoding,
    framing: Framing,
    limits: RequestLimits,
}

#[derive(Debug)]
enum Framing {
    Grpc(Deframer),
    Json(Splitter),
}

/// A request, and about how much memory it takes.
pub(super) type Decoded<T> = (T, usize);

impl Decoder {
    pub(super) fn new(encoding: Encoding, limits: RequestLimits) -> Self {
        let framing = match encoding {
            Encoding::Grpc | Encoding::Gzip => Framing::Grpc(Deframer::new(limits.message_bytes())),
            Encoding::Json => Framing::Json(Splitter::default()),
        };
        let mut decoder = Self { encoding, framing, limits };
        decoder.limit_inflation(limits.message_bytes());
        decoder
    }

    pub(super) const fn encoding(&self) -> Encoding {
        self.encoding
    }

    /// Sets the length to which a compressed message may grow.
    pub(super) const fn limit_inflation(&mut self, bytes: usize) {
        if let (Framing::Grpc(deframer), Encoding::Gzip) = (&mut self.framing, self.encoding) {
            deframer.accept_gzip(bytes);
        }
    }

    /// See [`Deframer::inflated_length`].
    pub(super) fn inflated_length(&self) -> Option<usize> {
        match &self.framing {
            Framing::Grpc(deframer) => deframer.inflated_length(),
            Framing::Json(_) => None,
        }
    }

    pub(super) fn push(&mut self, chunk: &[u8]) {
        match &mut self.framing {
            Framing::Grpc(deframer) => deframer.push(chunk),
            Framing::Json(splitter) => splitter.push(chunk),
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.encoding, self.limits);
    }

    pub(super) fn buffered(&self) -> usize {
        match &self.framing {
            Framing::Grpc(deframer) => deframer.buffered(),
            Framing::Json(splitter) => splitter.buffered(),
        }
    }

    /// The next request, if all of it has arrived. `end` says that no more will.
    pub(super) fn pop<T: Rpc>(&mut self, end: bool) -> Result<Option<Decoded<T>>, Status> {
        let limits = self.limits;
        match &mut self.framing {
            Framing::Grpc(deframer) => match deframer.pop()? {
                None if end && deframer.buffered() > 0 => Err(Status::new(Code::Unknown, "unexpected EOF")),
                message => message.map(|message| from_protobuf(message, limits)).transpose(),
            },
            Framing::Json(splitter) => {
                splitter.pop(end, limits)?.map(|(text, shape)| from_json(&text, shape, limits)).transpose()
            }
        }
    }

    /// The request of a unary call with an empty body.
    pub(super) fn absent<T: Rpc>(&self) -> Result<T, Status> {
        match self.framing {
            Framing::Grpc(_) => Err(Status::new(Code::Unknown, "EOF")),
            Framing::Json(_) => Ok(T::default()),
        }
    }
}

fn from_protobuf<T: Rpc>(message: Bytes, limits: RequestLimits) -> Result<Decoded<T>, Status> {
    let length = check_length(message.len(), limits)?;
    // No other request has a list of messages.
    let elements = if T::PATH == TxnRequest::PATH {
        count_elements(&message, MAX_NESTING, limits.elements())?
    } else {
        0
    };
    // A watch keeps its key, and must not keep the rest of the message with it.
    let kept = T::PATH == WatchRequest::PATH;
    let request = match elements {
        _ if kept => grpc::decode(&message[..]),
        ..=TxnRequest::USUAL_LEVELS => grpc::decode(message),
        _ => decode_nested(message),
    }?;
    Ok((request, length + elements * ELEMENT_BYTES))
}

/// Decodes a transaction whose levels are counted.
fn decode_nested<T: Rpc>(message: Bytes) -> Result<T, Status> {
    let mut request = T::default();
    let txn = (&mut request as &mut dyn Any).downcast_mut::<TxnRequest>();
    let merged = txn.is_some_and(|txn| txn.merge_nested(message.clone()).is_ok());
    // The usual way names the field that is wrong.
    if merged { Ok(request) } else { grpc::decode(message) }
}

fn from_json<T: Rpc>(text: &[u8], shape: Shape, limits: RequestLimits) -> Result<Decoded<T>, Status> {
    if shape.values > limits.json_values() || shape.depth > MAX_DEPTH {
        return Err(Status::TOO_MANY_OPERATIONS);
    }
    let request = T::from_nested_json(text).map_err(|error| match error {
        JsonError::Syntax(error) if error.is_eof() => Status::new(Code::InvalidArgument, "unexpected EOF"),
        error => Status::new(Code::InvalidArgument, error.to_string()),
    })?;
    let length = check_length(request.encoded_len(), limits)?;
    Ok((request, length + shape.values.min(limits.elements()) * ELEMENT_BYTES))
}

fn check_length(length: usize, limits: RequestLimits) -> Result<usize, Status> {
    match length {
        _ if length <= limits.bytes => Ok(length),
        _ if length <= limits.message_bytes() => Err(Status::REQUEST_TOO_LARGE),
        _ => Err(grpc::too_long(length, limits.message_bytes())),
    }
}

/// Counts the conditions and operations of an encoded transaction, each of which may be two bytes long.
fn count_elements(txn: &[u8], nesting: usize, most: usize) -> Result<usize, Status> {
    const COMPARE: u32 = 1;
    const REQUEST_TXN: u32 = 4;
    let nesting = nesting.checked_sub(1).ok_or(Status::TOO_MANY_OPERATIONS)?;
    let mut count = 0;
    for (tag, element) in embedded(txn).filter(|(tag, _)| *tag <= 3) {
        count += 1;
        for (_, nested) in embedded(element).filter(|(inner, _)| tag != COMPARE && *inner == REQUEST_TXN) {
            count += count_elements(nested, nesting, most)?;
        }
        if count > most {
            return Err(Status::TOO_MANY_OPERATIONS);
        }
    }
    Ok(count)
}

/// The length-delimited fields of a message, up to the first defect, at which decoding fails too.
fn embedded(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        while !message.is_empty() {
            let (tag, wire_type) = decode_key(&mut message).ok()?;
            if wire_type == WireType::LengthDelimited {
                let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                return Some((tag, message.split_off(..length)?));
            }
            skip_field(wire_type, tag, &mut message, DecodeContext::default()).ok()?;
        }
        None
    })
}

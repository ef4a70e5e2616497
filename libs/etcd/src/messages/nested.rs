//! Decodes a transaction with more levels than `prost` follows.
//!
//! Its limit also guards against nested groups in unknown fields, so it cannot be turned off. Here each level begins
//! with the whole limit.

use bytes::Bytes;
use prost::encoding::{self, DecodeContext, WireType, decode_key};
use prost::{DecodeError, Message};

use super::request_op::Request;
use super::{RequestOp, TxnRequest};

const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
const REQUEST_TXN: u32 = 4;

impl TxnRequest {
    /// The levels that `prost` decodes by itself.
    pub(crate) const USUAL_LEVELS: usize = 48;

    /// As [`Message::merge`], with one recursion for each level. The caller has to bound those.
    pub(crate) fn merge_nested(&mut self, mut message: Bytes) -> Result<(), DecodeError> {
        while !message.is_empty() {
            match decode_key(&mut message)? {
                (SUCCESS, wire_type) => self.success.push(operation(embedded(wire_type, &mut message)?)?),
                (FAILURE, wire_type) => self.failure.push(operation(embedded(wire_type, &mut message)?)?),
                (tag, wire_type) => {
                    self.merge_field(tag, wire_type, &mut message, DecodeContext::default())?;
                }
            }
        }
        Ok(())
    }
}

fn operation(mut message: Bytes) -> Result<RequestOp, DecodeError> {
    let mut operation = RequestOp::default();
    while !message.is_empty() {
        let (tag, wire_type) = decode_key(&mut message)?;
        if tag == REQUEST_TXN {
            let mut nested = match operation.request.take() {
                Some(Request::RequestTxn(begun)) => begun,
                _ => TxnRequest::default(),
            };
            nested.merge_nested(embedded(wire_type, &mut message)?)?;
            operation = nested.into();
        } else {
            operation.merge_field(tag, wire_type, &mut message, DecodeContext::default())?;
        }
    }
    Ok(operation)
}

fn embedded(wire_type: WireType, message: &mut Bytes) -> Result<Bytes, DecodeError> {
    let mut field = Bytes::new();
    encoding::bytes::merge(wire_type, &mut field, message, DecodeContext::default())?;
    Ok(field)
}

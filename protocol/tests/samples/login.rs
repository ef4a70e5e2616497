//! The credentials and the frames of a login.

use quorumkv_protocol::hello::HelloReply;
use quorumkv_protocol::login::{Credentials, LoginProof, ScramMessage};

fn message(text: &str) -> ScramMessage {
    ScramMessage(text.to_owned())
}

pub(crate) fn credentials() -> Vec<Credentials> {
    vec![
        Credentials::Node { address: "kv1:5000".to_owned() },
        Credentials::Scram { first: message("n,,n=web,r=a") },
    ]
}

pub(crate) fn replies() -> Vec<HelloReply> {
    vec![HelloReply::Challenge(message("r=ab,s=AA==,i=4096")), HelloReply::Signature(message("v=AA=="))]
}

pub(crate) fn proof() -> LoginProof {
    LoginProof(message("c=biws,r=ab,p=AA=="))
}

//! The identities of clients, and those that ACLs may name.

use anyhow::{Result, ensure};
use quorumkv_zookeeper_wire::{Session, body, op};

use super::expect_final_packet;
use crate::keeperd::servers::Server;

pub(super) fn bad_auth(server: &Server) -> Result<()> {
    for scheme in ["nonsense", "", "world", "auth"] {
        let mut session = Session::start(&server.address)?;
        session.send(op::AUTH, &body::auth(scheme, Some(b"ann:one")))?;
        let packet = expect_final_packet(&mut session.connection)?;
        ensure!((packet.xid, packet.zxid, packet.error) == (-4, 0, -115), "{scheme}: {packet:?}");
    }
    Ok(())
}

pub(super) fn null_auth(server: &Server) -> Result<()> {
    let mut session = Session::start(&server.address)?;
    session.ok(op::AUTH, &body::auth("ip", None))?;
    for scheme in ["digest", "x509"] {
        let mut session = Session::start(&server.address)?;
        session.send(op::AUTH, &body::auth(scheme, None))?;
        let packet = expect_final_packet(&mut session.connection)?;
        ensure!((packet.xid, packet.zxid, packet.error) == (-4, 0, -115), "{scheme}: {packet:?}");
    }
    session.close()
}

pub(super) fn no_certificates(server: &Server) -> Result<()> {
    let mut session = Session::start(&server.address)?;
    for id in [Some("CN=ann"), Some(""), None] {
        let acl = [(31, Some("x509".to_owned()), id.map(str::to_owned))];
        let error = session.error(op::CREATE, &body::create("/certificates", None, &acl, 0))?;
        ensure!(error == -114, "{id:?} is answered {error}");
    }
    session.close()
}

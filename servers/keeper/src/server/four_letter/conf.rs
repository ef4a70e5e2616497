//! The response to `conf`.

use super::{ConfValues, system};
use crate::core::Keeper;
use crate::core::ensemble::Address;

pub(super) fn configuration(settings: &ConfValues, keeper: &Keeper) -> String {
    let secure_port = settings.secure.map_or(-1, |address| i32::from(address.port()));
    let ConfValues { snapshots, log, ensemble, .. } = settings;
    let own = ensemble.as_ref().and_then(|ensemble| ensemble.servers.0.get(&ensemble.server));
    let server = own.map_or(0, |own| own.id);
    let text = format!(
        "clientPort={}\nclientPortAddress={}\nsecureClientPort={secure_port}\ndataDir={}\ndataDirSize={}\ndataLogDir={}\n\
         dataLogSize={}\ntickTime={}\nmaxClientCnxns={}\nminSessionTimeout={}\nmaxSessionTimeout={}\n\
         clientPortListenBacklog=-1\nserverId={server}\n",
        settings.address.port(),
        settings.address.ip(),
        snapshots.display(),
        system::size(snapshots),
        log.display(),
        system::size(log),
        settings.tick_ms,
        settings.max_client_connections,
        settings.min_session_ms,
        settings.max_session_ms,
    );
    text + &own.map(|own| members(own, keeper)).unwrap_or_default()
}

/// The part of `conf` that only members of an ensemble have.
fn members(Address { election_port, port, is_observer, .. }: &Address, keeper: &Keeper) -> String {
    let (peer_type, servers) = (u8::from(*is_observer), keeper.configuration().unwrap_or_default());
    let servers = String::from_utf8_lossy(&servers);
    format!("electionPort={election_port}\nquorumPort={port}\npeerType={peer_type}\nmembership: \n{servers}")
}

// Written by `.ci/released --pin 3e97cd1`: the API of `client` that no earlier release pins.

function!(client::Client::snapshot, fn(a: &client::Client, b: impl Into<Bytes>, c: u32) -> client::Snapshot);
traits!(client::SnapshotError: From<client::ReadError>);
function!(client::Snapshot::next, send async fn(a: &mut client::Snapshot) ->
    Option<Result<protocol::client::Scanned, client::SnapshotError>>);
traits!(client::Snapshot: Auto, Debug);
variants!(client::SnapshotError { Gone { 0: client::Endpoint }, Read { 0: client::ReadError } });
traits!(client::SnapshotError: Auto, Clone, Debug, Display, From<client::ReadError>, error::Error);

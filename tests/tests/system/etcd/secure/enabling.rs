//! `AuthEnable` on nodes that have no flags for security.

use anyhow::{Result, ensure};
use quorumkv_etcd::messages::{
    AuthDisableRequest, AuthEnableRequest, AuthStatusRequest, RangeRequest, WatchCreateRequest, WatchRequest,
};
use quorumkv_etcd::status::Status;
use quorumkv_tests::secrets::ensure_no_secrets;
use serde_json::json;

use super::{add_user, log_in};
use crate::etcd::raw::Http1;
use crate::etcd::requests::put;
use crate::etcd::support::{client, start};

const PASSWORD: &str = "rootpwd";

#[tokio::test(flavor = "multi_thread")]
async fn enabling_authentication_closes_both_ports_of_all_nodes() -> Result<()> {
    let (_zookeeper, cluster) = start(3).await;
    let (first, second) = (client(&cluster, 0).await, client(&cluster, 1).await);
    let native = cluster.client();
    native.put("k", "v").await?;
    let (mut watches, mut events) = second.stream::<WatchRequest>().await?;
    watches.send(WatchCreateRequest::all().into()).await?;
    ensure!(events.next().await?.is_some_and(|answer| answer.created));

    add_user(&first, "root", PASSWORD, &["root"]).await?;
    first.call(AuthEnableRequest {}).await?;
    ensure!(events.next().await == Err(Status::USER_EMPTY));
    let token = log_in(&second, "root", PASSWORD).await?;
    cluster.stop(&[2]).await?;
    cluster.restart(&[2]).await?;
    for i in 0..3 {
        let anonymous = client(&cluster, i).await;
        ensure!(anonymous.call(RangeRequest::key("k")).await == Err(Status::USER_EMPTY));
        put(&anonymous.with_metadata("token", &token)?, "k", "root").await?;
    }
    ensure!(native.get("k").await.is_err_and(|error| error.to_string().contains("requires a login")));
    ensure!(native.put("k", "v").await.is_err_and(|error| error.to_string().contains("requires a login")));

    // A refusal leaves a connection of HTTP/1.1 usable.
    let mut gateway = Http1::connect(&cluster).await;
    let (status, error) = gateway.post("/v3/kv/range", r#"{"key":"aw=="}"#).await;
    ensure!(status == 400 && error["message"] == "etcdserver: user name is empty", "{error}");
    let login = json!({"name": "root", "password": PASSWORD}).to_string();
    let (_, answer) = gateway.post("/v3/auth/authenticate", &login).await;
    for (token, expected) in [(answer["token"].as_str().unwrap_or_default(), 200), ("forged", 401)] {
        gateway.send("POST /v3/kv/range", &format!("Authorization: {token}\r\n"), r#"{"key":"aw=="}"#).await;
        ensure!(gateway.response().await.0 == expected);
    }

    let root = first.with_metadata("token", &token)?;
    root.call(AuthDisableRequest {}).await?;
    ensure!(!second.call(AuthStatusRequest {}).await?.enabled);
    put(&second, "k", "open").await?;
    root.call(AuthEnableRequest {}).await?;
    ensure!(root.call(RangeRequest::key("k")).await == Err(Status::INVALID_AUTH_TOKEN));
    ensure_no_secrets(cluster.data_dir(0).parent().expect("it has all nodes' files"), &[PASSWORD, &token])?;
    Ok(cluster.end().await?)
}

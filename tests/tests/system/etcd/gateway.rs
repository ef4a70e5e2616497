//! The JSON gateway. Statuses and shapes are etcd's.

use quorumkv_etcd::messages::PutRequest;
use serde_json::{Value, json};

use crate::etcd::raw::{Http1, Http2};
use crate::etcd::support::{client, start};

fn error(code: u8, message: &str) -> Value {
    json!({"error": message, "message": message, "code": code})
}

#[tokio::test]
async fn unary_calls_are_answered_on_one_connection() {
    let (_zookeeper, cluster) = start(1).await;
    let mut http = Http1::connect(&cluster).await;
    let (_, grant) = http.post("/v3/lease/grant", r#"{"TTL":600,"ID":"7"}"#).await;
    assert_eq!((&grant["ID"], &grant["TTL"]), (&json!("7"), &json!("600")));
    let txn = r#"{"compare":[{"target":"CREATE","key":"YQ==","createRevision":0}],
                  "success":[{"request_put":{"key":"YQ","value":"-_8","lease":7}}]}"#;
    let (status, txn) = http.post("/v3/kv/txn", txn).await;
    assert_eq!((status, &txn["succeeded"]), (200, &json!(true)), "{txn}");

    let revision = &txn["header"]["revision"];
    let kvs = json!([{
        "key": "YQ==", "create_revision": revision, "mod_revision": revision, "version": "1", "value": "+/8=", "lease": "7",
    }]);
    for path in ["/v3/kv/range", "/v3beta/kv/range"] {
        let (_, range) = http.post(path, r#"{"key":"YQ=="} and more"#).await;
        assert_eq!(range, json!({"header": range["header"], "kvs": kvs, "count": "1"}));
    }
    for prefix in ["/v3/lease", "/v3/kv/lease"] {
        assert_eq!(http.post(&format!("{prefix}/leases"), "").await.1["leases"], json!([{"ID": "7"}]));
        let (_, lease) = http.post(&format!("{prefix}/timetolive"), r#"{"ID":7,"keys":true}"#).await;
        assert_eq!((&lease["grantedTTL"], &lease["keys"]), (&json!("600"), &json!(["YQ=="])));
    }
    assert_eq!(http.post("/v3/kv/lease/revoke", r#"{"ID":7}"#).await.0, 200);

    let response =
        Http2::connect(&cluster).await.post("/v3/kv/range", &[], r#"{"key":"YQ=="}"#).await.unwrap();
    assert_eq!(response.headers()["content-type"], "application/json");
    let range: Value = serde_json::from_slice(&response.into_body().data().await.unwrap().unwrap()).unwrap();
    assert_eq!(range, json!({"header": range["header"]}));
    cluster.end().await.unwrap();
}

#[tokio::test]
async fn errors_have_etcds_statuses() {
    let (_zookeeper, cluster) = start(1).await;
    let mut http = Http1::connect(&cluster).await;
    let grant = r#"{"TTL":600,"ID":1}"#;
    http.post("/v3/lease/grant", grant).await;
    let future = "etcdserver: mvcc: required revision is a future revision";
    for (path, body, status, code, message) in [
        ("kv/range", "", 400, 3, "etcdserver: key is not provided"),
        ("kv/range", r#"{"key":"#, 400, 3, "unexpected EOF"),
        ("kv/range", r#"{"key":"!"}"#, 400, 3, "key: expected base64"),
        ("kv/range", r#"{"key":"YQ==","revision":999999}"#, 400, 11, future),
        ("kv/put", r#"{"key":"YQ==","lease":5}"#, 404, 5, "etcdserver: requested lease not found"),
        ("lease/grant", grant, 400, 9, "etcdserver: lease already exists"),
        ("kv/nothing", "", 404, 5, "Not Found"),
        ("watch", r#"{"create_req"#, 400, 3, "unexpected EOF"),
    ] {
        assert_eq!(http.post(&format!("/v3/{path}"), body).await, (status, error(code, message)), "{body}");
    }
    for (timeout, status, expected) in
        [("x", 400, error(3, "invalid grpc-timeout: x")), ("1n", 504, error(4, "context deadline exceeded"))]
    {
        http.send("POST /v3/kv/range", &format!("Grpc-Timeout: {timeout}\r\n"), r#"{"key":"YQ=="}"#).await;
        let (found, body) = http.response().await;
        assert_eq!((found, serde_json::from_str(&body).unwrap()), (status, expected));
    }
    for (start, status) in [("GET /v3/kv/range", 501), ("POST /version", 405), ("GET /v2/keys", 404)] {
        http.send(start, "", "").await;
        assert_eq!(http.response().await.0, status, "{start}");
    }
    cluster.end().await.unwrap();
}

#[tokio::test]
async fn a_watch_outlives_its_request_and_ends_with_the_node() {
    let (_zookeeper, cluster) = start(1).await;
    let mut http = Http1::connect(&cluster).await;
    http.send("POST /v3/watch", "", r#"{"create_request":{"key":"YQ=="}} {"create_request":{"key":"Yg=="}}"#)
        .await;
    assert_eq!(http.response().await.0, 200);
    for id in [Value::Null, json!("1")] {
        let result = &http.message().await.unwrap()["result"];
        assert_eq!((&result["created"], &result["watch_id"]), (&json!(true), &id));
    }
    client(&cluster, 0).await.call(PutRequest::new("b", vec![0; 300_000])).await.unwrap();
    assert_eq!(http.message().await.unwrap()["result"]["events"][0]["kv"]["value"], "A".repeat(400_000));

    assert!(cluster.terminate(0).await.unwrap().success());
    let error = &http.message().await.unwrap()["error"];
    assert_eq!([&error["code"], &error["grpc_code"], &error["http_code"]], [14, 14, 503]);
    assert_eq!(http.message().await, None);
    cluster.end().await.unwrap();
}

#[tokio::test]
async fn a_stream_is_answered_while_its_request_goes_on() {
    let (_zookeeper, cluster) = start(1).await;
    let mut http = Http1::connect(&cluster).await;
    http.post("/v3/lease/grant", r#"{"TTL":600,"ID":1}"#).await;
    http.write(
        "POST /v3/lease/keepalive HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nb\r\n{\"ID\":1}{\"I\r\n",
    )
    .await;
    assert_eq!(http.response().await.0, 200);
    assert_eq!(http.message().await.unwrap()["result"]["TTL"], "600");
    http.write("5\r\nD\":2}\r\n0\r\n\r\n").await;
    let result = &http.message().await.unwrap()["result"];
    assert_eq!(*result, json!({"header": result["header"], "ID": "2"}));
    assert_eq!(http.message().await, None);

    // The padding takes each message beyond the window of a request.
    let body = format!(r#"{{"ID":1,"padding":"{}"}}"#, " ".repeat(200_000)).repeat(3);
    let response = Http2::connect(&cluster).await.post("/v3/lease/keepalive", &[], body.clone());
    let (mut stream, mut text) = (response.await.unwrap().into_body(), Vec::new());
    while let Some(data) = stream.data().await {
        text.extend(data.unwrap());
    }
    assert_eq!(String::from_utf8(text).unwrap().matches("\"TTL\":\"600\"}}\n").count(), 3);
    http.send("POST /v3/lease/keepalive", "", &body).await;
    assert_eq!(http.response().await.0, 200);
    for ttl in [Some(json!("600")), Some(json!("600")), Some(json!("600")), None] {
        assert_eq!(http.message().await.map(|message| message["result"]["TTL"].clone()), ttl);
    }
    cluster.end().await.unwrap();
}

//! kvd with etcd's command line. The units and certificates of installers are in `tests/external`.

mod installers;
mod member;
mod peer_urls;

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, AuthenticateRequest, PutRequest,
    RangeRequest,
};
use quorumkv_etcd::status::Status;
use quorumkv_secure::{ClientTls, Trust};
use quorumkv_tests::certs::Certs;
use quorumkv_tests::cluster::{WAIT_TIMEOUT, kvctl_binary, kvd_binary, wait_until};
use quorumkv_tests::command::run;

use self::member::{CLIENT, EXTRA, Member, PEER, etcd};

async fn enable_auth(client: &Client) -> Result<()> {
    client
        .call(AuthUserAddRequest { name: "root".into(), password: "pw".into(), ..Default::default() })
        .await?;
    client.call(AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() }).await?;
    client.call(AuthEnableRequest {}).await?;
    Ok(())
}

#[test]
fn both_names_print_the_version_and_exit_as_etcd_does() -> Result<()> {
    let version = run(etcd()?.arg("-version"))?;
    ensure!(version.starts_with("etcd Version: 3.7.0\n") && version.contains("kvd"), "{version}");
    assert_eq!(run(Command::new(kvd_binary()?).args(["etcd", "--version"]))?, version);
    for (flag, status) in [("-h", 0), ("--proxy=on", 1), ("--config-file=/nowhere", 1), ("--port=1", 2)] {
        assert_eq!(etcd()?.arg(flag).output()?.status.code(), Some(status), "{flag}");
    }
    let closed = etcd()?.env("ALLOW_NONE_AUTHENTICATION", "no").arg("--data-dir=/proc/none").output()?;
    ensure!(String::from_utf8(closed.stderr)?.contains("it asks for logins"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn probes_answer_before_a_cluster_with_automatic_certificates_forms() -> Result<()> {
    let (mut a, mut b) = (Member::new()?, Member::new()?);
    let flags = format!(
        "--auto-tls --peer-auto-tls --initial-cluster=a=https://{},b=https://{}",
        a.address(PEER),
        b.address(PEER)
    );
    a.spawn(["https"; 2], &format!("{flags} --name=a --listen-metrics-urls=http://{}", a.address(EXTRA)))?;
    let live =
        wait_until(WAIT_TIMEOUT, "the probes answer", async || a.http(EXTRA, "GET /livez", "")).await?;
    ensure!(live.contains(" 200 "), "{live}");
    ensure!(a.http(EXTRA, "GET /readyz", "")?.contains(" 503 "));
    b.spawn(["https"; 2], &format!("{flags} --name=b"))?;
    for member in [&a, &b] {
        member.ready().await?;
        member
            .client(Some(&ClientTls::new(Trust::Anyone, None)?))
            .await?
            .call(PutRequest::new("k", "v"))
            .await?;
    }
    ensure!(a.http(EXTRA, "POST /v3/kv/range", "")?.contains(" 404 "));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn force_new_cluster_refuses_a_damaged_log_and_keeps_it() -> Result<()> {
    let (mut a, mut b) = (Member::new()?, Member::new()?);
    let flags = format!("--initial-cluster=a=http://{},b=http://{}", a.address(PEER), b.address(PEER));
    a.spawn(["http"; 2], &format!("{flags} --name=a"))?;
    b.spawn(["http"; 2], &format!("{flags} --name=b"))?;
    a.ready().await?;
    a.client(None).await?.call(PutRequest::new("k", "v")).await?;
    b.kill();
    let files = fs::read_dir(a.kill().join("a.etcd/member/kvd/log"))?.flatten().map(|file| file.path());
    let segment =
        files.filter(|path| path.extension().is_some_and(|it| it == "wal")).min().context("a log")?;
    let intact = fs::read(&segment)?;
    let mut damaged = intact.clone();
    damaged[20] ^= 1;
    fs::write(&segment, &damaged)?;

    let forced = format!("{flags} --name=a --force-new-cluster");
    a.spawn(["http"; 2], &forced)?;
    wait_until(WAIT_TIMEOUT, "it refuses", async || {
        let log = a.file("stderr");
        ensure!(log.contains("--force-new-cluster on another member"), "{log}");
        Ok(())
    })
    .await?;
    a.kill();
    ensure!(fs::read(&segment)? == damaged, "the log was replaced");

    fs::write(&segment, intact)?;
    a.spawn(["http"; 2], &forced)?;
    a.ready().await?;
    assert_eq!(a.client(None).await?.call(RangeRequest::key("k")).await?.kvs[0].value, "v");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_has_all_rights_until_auth_enable_and_the_peer_port_has_no_keys() -> Result<()> {
    let (mut member, certs) = (Member::new()?, Certs::new()?);
    let flags =
        "--client-cert-auth --cert-file=@/cert.pem --key-file=@/key.pem --trusted-ca-file=@/client-ca.pem";
    member.spawn(["https", "http"], &flags.replace('@', &certs.node().to_string_lossy()))?;
    member.ready().await?;
    let read = async |tls| anyhow::Ok(member.client(Some(&tls)).await?.call(RangeRequest::key("k")).await?);
    let admin = member.client(Some(&certs.tls_of("admin")?)).await?;
    admin.call(PutRequest::new("k", "v")).await?;
    ensure!(read(ClientTls::new(Trust::Authority(certs.ca()), None)?).await.is_err());
    ensure!(read(ClientTls::from_folder(certs.node())?).await.is_err(), "another authority has signed it");

    let (binary, peer) = (kvctl_binary()?, member.address(PEER).to_string());
    let kvctl =
        |words: &str| run(Command::new(&binary).env_clear().args(["-e", &peer]).args(words.split(' ')));
    kvctl("member list")?;
    for words in ["get k", "put k w"] {
        let refusal = kvctl(words).err().context(words)?.to_string();
        ensure!(refusal.contains("only status and membership"), "{refusal}");
    }

    enable_auth(&admin).await?;
    assert_eq!(admin.call(RangeRequest::key("k")).await.err(), Some(Status::PERMISSION_DENIED));
    assert_eq!(read(certs.tls_of("root")?).await?.kvs[0].value, "v");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_flags_for_http_history_tokens_and_the_log_take_effect() -> Result<()> {
    const LIST: &str = "POST /v3/cluster/member/list";
    let mut member = Member::new()?;
    let flags = "--host-whitelist=kv --cors=http://page --auto-compaction-retention=100ms --max-wals=5 \
        --auth-token=jwt,sign-method=HS256,priv-key=k,ttl=1s --log-outputs=stderr,log --listen-client-http-urls=http://";
    member.write("k", "a secret")?;
    member.spawn(["http"; 2], &format!("{flags}{}", member.address(EXTRA)))?;
    member.ready().await?;
    for (port, headers, expected) in [
        (EXTRA, "Host: kv:1\r\n", " 200 "),
        (CLIENT, "Host: kv\r\n", " 404 "),
        (EXTRA, "Host: other\r\n", " 421 "),
        (EXTRA, "Host: kv\r\nOrigin: http://other\r\n", " 403 "),
        (EXTRA, "Host: kv\r\nOrigin: http://page\r\n", " 200 "),
        (EXTRA, "Host: kv\r\nOrigin: http://page\r\n", "allow-origin: http://page"),
    ] {
        let response = member.http(port, LIST, headers)?;
        ensure!(response.contains(expected), "{headers}: {response}");
    }
    let client = member.client(None).await?;
    let revision = client.call(PutRequest::new("k", "1")).await?.header.context("a header")?.revision;
    client.call(PutRequest::new("k", "2")).await?;
    fails_soon(&client, RangeRequest { revision, ..RangeRequest::key("k") }, Status::COMPACTED).await?;

    enable_auth(&client).await?;
    let token = client.call(AuthenticateRequest { name: "root".into(), password: "pw".into() }).await?.token;
    ensure!(token.split('.').count() == 3, "no JSON web token");
    fails_soon(&client.with_metadata("token", &token)?, RangeRequest::key("k"), Status::INVALID_AUTH_TOKEN)
        .await?;
    ensure!(["log", "stderr"].iter().all(|file| member.file(file).contains("no effect in kvd: max-wals")));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_root_password_closes_every_port_of_a_cluster_that_lacks_a_member() -> Result<()> {
    let (mut members, absent) = ([Member::new()?, Member::new()?], Member::new()?);
    let [a, b, c] = [&members[0], &members[1], &absent].map(|member| member.address(PEER));
    for (member, name) in members.iter_mut().zip(["a", "b"]) {
        member.variables.push(("ETCD_ROOT_PASSWORD", "pw"));
        let flags = format!("--name={name} --initial-cluster=a=http://{a},b=http://{b},c=http://{c}");
        member.spawn(["http"; 2], &flags)?;
    }
    for member in &members {
        member.ready().await?;
        let client = member.client(None).await?;
        assert_eq!(client.call(PutRequest::new("k", "v")).await.err(), Some(Status::USER_EMPTY));
    }
    let client = members[0].client(None).await?;
    let token = client.call(AuthenticateRequest { name: "root".into(), password: "pw".into() }).await?.token;
    // Such a name needs protocol 6, which the founders have enabled without the third member.
    let user =
        AuthUserAddRequest { name: "system:node/ü 1".into(), password: "pw".into(), ..Default::default() };
    client.with_metadata("token", &token)?.call(user).await?;

    let (binary, secret) = (kvctl_binary()?, members[0].write("secret", "pw")?);
    let kvctl = |words: &str| {
        let output =
            Command::new(&binary).env_clear().args(["-e", &a.to_string()]).args(words.split(' ')).output();
        output.map(|output| output.status.code())
    };
    for words in ["member list", &format!("member remove {c}"), &format!("drain {a}")] {
        assert_eq!(kvctl(words)?, Some(8), "{words}");
    }
    assert_eq!(kvctl(&format!("member list --user root --secret-file {}", secret.display()))?, Some(0));
    Ok(())
}

async fn fails_soon(client: &Client, request: RangeRequest, expected: Status) -> Result<()> {
    let fails = async || match client.call(request.clone()).await {
        Err(status) if status == expected => Ok(()),
        other => Err(format!("{other:?}")),
    };
    Ok(wait_until(WAIT_TIMEOUT, &expected.to_string(), fails).await?)
}

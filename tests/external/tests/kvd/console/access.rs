//! Logins, rights, and requests that another site or machine has caused.

use std::net::TcpListener;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

use super::{curl, kvctl};

const FORM: [&str; 2] = ["--data", "version=0&value=written"];

/// Checks that a page has this status, and returns its body.
fn expect(status: u16, address: &str, options: &[&str]) -> Result<String> {
    let (found, body) = curl(address, options)?;
    ensure!(found == status, "{address} with {options:?}: {found}, not {status}\n{body}");
    Ok(body)
}

#[tokio::test(flavor = "multi_thread")]
async fn without_logins_only_its_own_pages_on_loopback_write() -> Result<()> {
    let cluster =
        Cluster::builder().nodes(1).arg("--console-hosts=kv.example").start_with_zookeeper().await?;
    let url = cluster.console_url(0);
    let edit = format!("{url}/edit?key=a");
    for (header, status) in [
        ("Host: other.example", 421),
        ("Host: kv.example", 403),
        ("X-Forwarded-For: 192.0.2.1", 403),
        ("Origin: http://other.example", 403),
        ("Sec-Fetch-Site: same-site", 403),
    ] {
        expect(status, &edit, &[FORM[0], FORM[1], "--header", header])?;
        for page in ["delete?key=a", "bulk?action=delete&prefix=a", "import"] {
            expect(status, &format!("{url}/{page}"), &["--data", "", "--header", header])?;
        }
    }
    ensure!(cluster.client().get("a").await?.value.is_none());
    expect(303, &edit, &FORM)?;
    expect(409, &edit, &FORM)?;
    expect(400, &edit, &["--data", "version=0&format=hex&value=abc"])?;
    let page = expect(200, &format!("{url}/key?key=a"), &["--header", "Host: kv.example", "--include"])?;
    ensure!(page.contains("written") && page.contains("read-only") && !page.contains("/edit"), "{page}");
    ensure!(page.contains("content-security-policy: default-src 'none'"), "{page}");
    expect(404, &format!("{url}/control?action=kill"), &["--data", ""])?;
    expect(303, &format!("{url}/edit?prefix=%FF/"), &["--data", "version=0&name=x&value=1"])?;
    ensure!(cluster.client().get(&b"\xff/x"[..]).await?.value.is_some());
    ensure!(expect(200, &format!("{url}/edit?prefix=%FF/"), &[])?.contains("/edit?prefix=%FF/"));
    let id = cluster.status(0).await?.cluster.context("no cluster")?;
    expect(204, &format!("{url}/alive?cluster={id}"), &[])?;
    expect(409, &format!("{url}/alive?cluster=another"), &[])?;

    // Only a port that was asked for is worth a failed start.
    cluster.stop(&[0]).await?;
    let taken = TcpListener::bind(url.trim_start_matches("http://"))?;
    cluster.start_node(0)?;
    cluster.wait_ready().await?;
    let has_warned = async || {
        ensure!(cluster.log(0)?.contains("starting without the console"));
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the node warns", has_warned).await?;
    cluster.stop(&[0]).await?;
    let flag = format!("--console-port={}", taken.local_addr()?.port());
    cluster.start_node_with(0, |arguments| arguments.push(flag))?;
    ensure!(!cluster.wait_ended(0).await?.success());
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_follow_the_users_and_rights_of_the_cluster() -> Result<()> {
    let cluster = Cluster::builder().secure().start_with_zookeeper().await?;
    let (client, url) = (cluster.client(), cluster.console_url(0));
    kvctl(&cluster, "history on").await?;
    kvctl(&cluster, "role add app --read app/ --write app/ --read shared/").await?;
    let login = format!("web:{}", kvctl(&cluster, "user add web --role app").await?);
    client.put("app/a", "mine").await?;
    let lease = client.grant(Duration::from_secs(600)).await?;
    client.put_with_lease(format!("private/classified/{lease}"), "classified", lease).await?;
    client.put("private/a", "classified").await?;
    let ca = cluster.certs().ca().display().to_string();
    let (stranger, web) = (["--cacert", &ca], ["--cacert", &ca, "--user", &login]);

    expect(403, &url.replace("https", "http"), &[])?;
    for path in ["/", "/keys", "/leases", "/report", "/why?key=app/a"] {
        expect(401, &format!("{url}{path}"), &stranger)?;
    }
    for page in
        ["key?key", "history?key", "why?key", "edit?key", "delete?key", "keys?prefix", "changes?prefix"]
    {
        ensure!(expect(200, &format!("{url}/{page}=app/a"), &web)?.contains("mine"), "{page}");
        ensure!(!expect(403, &format!("{url}/{page}=private/a"), &web)?.contains("classified"), "{page}");
    }
    ensure!(expect(403, &format!("{url}/keys?q=a"), &web)?.contains("/keys?prefix=shared/"));
    ensure!(!expect(403, &format!("{url}/leases"), &web)?.contains(&lease.to_string()));
    for path in ["/keys?prefix=shared/&from=private/", "/keys?prefix=app/&from=private/&q=a"] {
        ensure!(!expect(200, &format!("{url}{path}"), &web)?.contains("private/"), "{path}");
    }
    for page in [
        "compare?key",
        "revert?key",
        "largest?survey=1&prefix",
        "busiest?prefix",
        "bulk?action=delete&prefix",
    ] {
        expect(200, &format!("{url}/{page}=app/a"), &web)?;
        expect(403, &format!("{url}/{page}=private/a"), &web)?;
    }
    for (page, form) in [
        ("bulk?action=copy&prefix=private/", "to=app/c/&done=0"),
        ("bulk?action=rename&key=app/a", "to=shared/b&done=0"),
        ("import", "prefix=shared/&text=key,value%0Ab,1&seen=0"),
    ] {
        expect(403, &format!("{url}/{page}"), &[&web[..], &["--data", form]].concat())?;
    }
    let writes = [&web[..], &FORM].concat();
    expect(303, &format!("{url}/edit?key=app/b"), &writes)?;
    expect(403, &format!("{url}/edit?key=shared/b"), &writes)?;
    ensure!(client.get("shared/b").await?.value.is_none());

    let [cert, key] =
        ["cert.pem", "key.pem"].map(|name| cluster.certs().admin().join(name).display().to_string());
    let admin = ["--cacert", &ca, "--cert", &cert, "--key", &key];
    ensure!(expect(200, &format!("{url}/leases"), &admin)?.contains("private/classified"));
    let has_all_reports = async || {
        let page = curl(&url, &admin)?.1;
        ensure!(page.contains("3 of 3") && !page.contains("Disk free</dt><dd>–"), "{page}");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the nodes report to each other over TLS", has_all_reports).await?;

    expect(401, &format!("{url}/login?not=web"), &web)?;
    expect(303, &format!("{url}/login?not=another"), &web)?;
    let page = format!("{url}/key?key=app/a");
    kvctl(&cluster, "role revoke app --read app/").await?;
    expect(403, &page, &web)?;
    let renewed = format!("web:{}", kvctl(&cluster, "user passwd web").await?);
    expect(401, &url, &web)?;
    expect(200, &url, &["--cacert", &ca, "--user", &renewed])?;
    kvctl(&cluster, "user remove web").await?;
    expect(401, &url, &["--cacert", &ca, "--user", &renewed])?;
    Ok(cluster.end().await?)
}

//! Imports, renames, old versions and rankings, in the browser. The cluster has 1,200 keys below `users/`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorumkv_client::{Client, Span};

use super::curl;
use crate::browser::Browser;

pub(super) async fn run(browser: &mut Browser, url: &str, client: &Client) -> Result<()> {
    import_and_revert(browser, url, client).await?;
    rename_and_delete(browser, url, client).await?;
    browser.open(&format!("{url}/largest"))?;
    browser.wait_for_text(".ranking tbody tr:first-child", "config/large")?;
    browser.check_layouts("largest")?;
    browser.follow("a[href^='/busiest']")?;
    browser.wait_for_text(".ranking tbody tr:first-child", "2,400")?;

    client.put("pod", "k8s\0\n\x09\n\x02v1\x12\x03Pod\x12\x07\n\x05\n\x03<b>").await?;
    browser.open(&format!("{url}/keys"))?;
    browser.wait_for_text(".preview", "Pod <b> (v1)")?;
    browser.follow("a[href$='key=pod']")?;
    browser.wait_for_text(".object", "<b>")?;
    import_over_a_lease(browser, url, client).await
}

async fn import_over_a_lease(browser: &mut Browser, url: &str, client: &Client) -> Result<()> {
    let lease = client.grant(Duration::from_secs(600)).await?;
    client.put_with_lease("leased", "v", lease).await?;
    browser.open(&format!("{url}/import"))?;
    browser.eval(r"document.querySelector('textarea').value = 'key,value\n' + 'x'.repeat(600000)")?;
    browser.follow("#records button")?;
    browser.wait_for_text("[role=alert]", "kvctl import --prefix")?;
    browser.eval(r"document.querySelector('textarea').value = 'key,value\nleased,w'")?;
    browser.follow("#records button")?;
    browser.wait_for_text("tbody", &format!("loses lease {lease}"))?;
    browser.eval("document.querySelector('[name=overwrite]').checked = true")?;
    browser.follow("#confirm button")?;
    browser.wait_for_text(".good + .lease", "1 key will no longer have a lease")?;
    client.revoke(lease).await?;
    Ok(())
}

async fn import_and_revert(browser: &mut Browser, url: &str, client: &Client) -> Result<()> {
    let value = async || anyhow::Ok(client.get("shop/ü").await?.value.context("no key")?.value);
    browser.open(&format!("{url}/import?prefix=shop/"))?;
    browser.eval(
        r"const [files, picker] = [new DataTransfer(), document.querySelector('[type=file]')];
        files.items.add(new File(['\ufeffkey;value\r\nü;[1]\r\n<i>;\x222\r\n3\n4\x22\r\n'], 'keys.csv'));
        picker.files = files.files;
        picker.dispatchEvent(new Event('change', { bubbles: true }))",
    )?;
    browser.wait_for("document.querySelector('textarea').value")?;
    browser.follow("#records button")?;
    browser.wait_for_text("tbody", "shop/<i>")?;
    browser.check_layouts("import")?;
    browser.follow("#confirm button")?;
    ensure!(client.get("shop/<i>").await?.value.context("no key")?.value == "2\r\n3\n4");

    browser.open(&format!("{url}/edit?key=shop/ü"))?;
    ensure!(browser.eval("document.querySelector('textarea').value += ','")? == "[\n  1\n],");
    browser.follow("button.primary")?;
    browser.wait_for_text("[role=alert]", "line 3")?;
    browser.eval("document.querySelector('textarea').value = '[ 1, 2.50 ]'")?;
    browser.follow("button.primary")?;
    ensure!(value().await? == "[1,2.50]");

    browser.follow("a[href^='/history']")?;
    browser.wait_for_text(".time", "Z")?;
    browser.follow("a[href^='/compare']")?;
    browser.follow("form button")?;
    browser.wait_for_text("ins", "2.50")?;
    browser.check_layouts("compare")?;
    browser.follow("a[href^='/history']")?;
    browser.follow("a[href^='/revert']")?;
    client.put("shop/ü", "theirs").await?;
    browser.follow("button.primary")?;
    browser.wait_for_text("del", "theirs")?;
    browser.follow("button.primary")?;
    ensure!(value().await? == "[1]");
    Ok(())
}

async fn rename_and_delete(browser: &mut Browser, url: &str, client: &Client) -> Result<()> {
    let count =
        async |prefix: &'static str| anyhow::Ok(client.range(Span::prefix(prefix)).count().await?.keys);
    client.put("people/0001", "in the way").await?;
    browser.open(&format!("{url}/keys?prefix=users/"))?;
    browser.follow("a[href*='action=rename']")?;
    browser.eval("document.forms[0].elements.to.value = 'people/'")?;
    browser.follow("#destination button")?;
    browser.wait_for_text("tbody tr:nth-child(2)", "overwrite")?;
    browser.check_layouts("rename")?;
    browser.eval("document.querySelector('[name=overwrite]').checked = true")?;
    browser.follow("#confirm button")?;
    browser.wait_for_text("main .good", "1,200 keys renamed")?;
    ensure!((count("users/").await?, count("people/").await?) == (0, 1_200));

    browser.open(&format!("{url}/bulk?action=delete&prefix=shop/"))?;
    client.put("shop/unseen", "v").await?;
    browser.follow("#confirm button")?;
    browser.wait_for_text("[role=alert]", "since the preview")?;
    ensure!(count("shop/").await? == 3);
    browser.follow("#confirm button")?;
    ensure!(count("shop/").await? == 0);

    // A reload sends a step of a large job again, with the version of its preview.
    let seen = client.put("shop/confirmed", "v").await?.version;
    client.put("shop/later", "v").await?;
    let (step, origin) = (format!("seen={seen}&done=0"), format!("Origin: {url}"));
    for _ in 0..2 {
        let job = format!("{url}/bulk?action=delete&prefix=shop/");
        ensure!(curl(&job, &["--data", &step, "--header", &origin])?.0 == 200);
        ensure!(count("shop/").await? == 1 && count("shop/later").await? == 1);
    }
    Ok(())
}

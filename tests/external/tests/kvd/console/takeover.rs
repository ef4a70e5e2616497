//! From the output of `kvd dev` to a takeover in the browser.

use anyhow::{Context, Result, ensure};
use quorumkv_tests::dev::{Dev, Ports, run_kvctl};

use crate::browser::Browser;

#[tokio::test(flavor = "multi_thread")]
async fn the_buttons_of_kvd_dev_show_a_takeover_and_the_page_continues_with_another_node() -> Result<()> {
    let ports = Ports::reserve()?;
    let dev = Dev::start(&ports.flags())?;
    let line = dev.until("The console is at ").await?;
    let url = line.split(' ').find(|word| word.starts_with("http://")).context("no address")?;
    ensure!(run_kvctl(&ports, &["put", "greeting", "hello"]).await?.status.success());
    let mut browser = Browser::start()?;
    browser.open(url)?;
    browser.wait_for_text("#health", "Healthy")?;
    browser.wait_for_text(".cards .leads", "#1, nominated")?;
    // The sizes come from the other nodes' consoles.
    browser.wait_for(
        "[...document.querySelectorAll('.cards > li')].filter((li) => /iB/.test(li.innerText)).length === 3",
    )?;
    browser.check_layouts("cluster")?;

    browser.open(&format!("{url}/why?key=greeting"))?;
    browser.wait_for_text("#verdict", "hello")?;
    ensure!(browser.eval("document.querySelectorAll('.cards > li').length")? == 3);
    ensure!(browser.eval("document.querySelectorAll('.cards > .leads').length")? == 1);
    ensure!(browser.eval("document.querySelectorAll('.cards > :not(.away)').length >= 2")? == true);
    browser.check_layouts("why")?;

    // The page that presses the button is that of the node which dies.
    browser.open(url)?;
    browser.wait_for_text("#health", "Healthy")?;
    let leader = browser.eval("document.querySelector('.cards .leads').id")?;
    let leader = leader.as_str().context("no leader")?.to_owned();
    if leader != "node-0" {
        browser.follow(&format!("#{leader} .address a"))?;
    }
    let origin = browser.eval("location.origin")?;
    browser.wait_for("document.body.dataset.others.split(' ').length === 2")?;
    browser.open(origin.as_str().context("no origin")?)?;
    browser.tab_to(&format!("#{leader} .kill"))?;
    browser.press("Enter")?;
    browser.wait_for(&format!("location.origin !== {origin}"))?;
    browser.wait_for_text(&format!("#{leader}"), "no answer")?;
    browser.wait_for(&format!("document.querySelector('.cards .leads:not(#{leader})')"))?;
    browser.wait_for("document.querySelector('#timeline').innerText.match(/elected leader/g).length >= 2")?;
    browser.check_layouts("takeover")?;

    // Every relative address inherits a login in the address bar.
    let survivor = browser.eval("location.host")?;
    browser.open(&format!("http://someone:secret@{}", survivor.as_str().context("no host")?))?;
    for (button, outcome) in [("restart", "follower"), ("pause", "paused"), ("resume", "follower")] {
        let click = format!("document.querySelector('#{leader} .{button}:enabled').click()");
        let record = "addEventListener('submit', (e) => (sessionStorage.navigates = !e.defaultPrevented))";
        browser.wait_for(&format!("({record}, {click}, true)"))?;
        // A navigation would end on the browser's error page whenever its node died before responding.
        ensure!(browser.eval("sessionStorage.navigates")? == "false", "{button} navigates");
        browser.wait_for_text(&format!("#{leader} .badge"), outcome)?;
    }
    browser.wait_for_text("#health", "Healthy")?;

    browser.eval("const kill = document.querySelector('.kill'); kill.formAction += '-not'; kill.click()")?;
    browser.wait_for_text("main", "There is no such node or action.")?;
    dev.interrupt().await.map(drop)
}

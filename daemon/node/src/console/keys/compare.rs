//! Compares two versions of a key, and puts an old one back.

use axum::Extension;
use axum::http::StatusCode;
use axum::response::Redirect;
use bytes::Bytes;
use maud::{Markup, html};
use percent_encoding::percent_decode;
use quorumkv_keys::store::Conflict;
use quorumkv_keys::versions::{lease_after_put_back, put_back, value_at};
use quorumkv_protocol::Version;
use quorumkv_protocol::range::KeyValue;
use quorumkv_web::format::grouped;
use quorumkv_web::frame::Live;
use quorumkv_web::query::encode;

use super::{difference, key_link, key_page};
use crate::console::client::ConsoleClient;
use crate::console::page::{Outcome, Page, sentence};
use crate::console::store::is_applied;

pub(in crate::console) async fn page(Extension(client): Extension<ConsoleClient>) -> Outcome {
    // A form's field holds only UTF-8, so the form encodes the key once more.
    let key =
        client.query.bytes("of").map_or_else(|| client.parameter("key"), |key| percent_decode(key).collect());
    let (from, to) = (version(&client, "from")?, version(&client, "to")?);
    let form = html! {
        form.row action="/compare" {
            input type="hidden" name="of" value=(encode(&key));
            label.row { "From version" input.version type="number" min="1" name="from" value=[from] required; }
            label.row { "to" input.version type="number" min="1" name="to" value=[to] placeholder="newest"; }
            button { "Compare" }
        }
    };
    let keep = |error| Page::from(error).and(&form);
    let old = value_at(&client, &key, from).await.map_err(keep)?;
    let new = value_at(&client, &key, to).await.map_err(keep)?;
    let comparison = comparison(&client, [old, new]).await?;
    Ok(key_page("/history", &key, &form, &html! { section.card { (comparison) } }).live(Live::Probe))
}

pub(in crate::console) async fn revert_form(Extension(client): Extension<ConsoleClient>) -> Outcome {
    client.require_writable()?;
    Ok(question(&client, false).await?.live(Live::Probe))
}

pub(in crate::console) async fn revert(Extension(client): Extension<ConsoleClient>) -> Outcome<Redirect> {
    let outcome = async {
        let (old, seen) = (old_value(&client).await?, version(&client, "version")?.unwrap_or_default());
        let now = client.get(&old.key).await?.and_then(|item| item.lease);
        let lease = lease_after_put_back(&client, &old, now).await?;
        if lease.is_some() && lease != now && client.name().is_some() {
            let conflict = sentence(&Conflict::Leased(old.key).to_string());
            let text = format!("{conflict} If it may, use kvctl revert --keep-leases.");
            return Err(Page::problem(StatusCode::CONFLICT, &text));
        }
        if is_applied(put_back(&client, old.clone(), seen).await.map(|(version, _)| version))? {
            return Ok(Redirect::to(&key_link("/history", &old.key).to_string()));
        }
        Err(question(&client, true).await?.status(StatusCode::CONFLICT))
    };
    outcome.await.map_err(|page: Page| page.live(Live::Off))
}

async fn question(client: &ConsoleClient, has_changed: bool) -> Outcome {
    let old = old_value(client).await?;
    let (key, to, current) = (old.key.clone(), old.version, client.get(&old.key).await?);
    let seen = current.as_ref().map_or(Version::ZERO, |item| item.version);
    let action = key_link("/revert", &key).with("to", to.to_string()).with("version", seen.to_string());
    let changes_lease = old.lease != current.as_ref().and_then(|item| item.lease);
    let lifetime = old.lease.map_or_else(
        || "not expire".to_owned(),
        |it| format!("expire with lease {it}, if that still exists"),
    );
    let comparison = comparison(client, [current, Some(old)]).await?;
    let content = html! {
        @if has_changed {
            p.notice.warn role="alert" { "Nothing was saved, because the key has changed. These are the differences now." }
        }
        @if changes_lease { p.notice.warn.lease { "As at that version, the key will " (lifetime) "." } }
        form.card.stack method="post" action=(action) {
            div.bar {
                p { "Write the value of version " (grouped(to)) " as a new version?" }
                a.button href=(key_link("/history", &key)) { "Cancel" }
                button.primary { "Put back" }
            }
            (comparison)
        }
    };
    Ok(key_page("/history", &key, &html! {}, &content))
}

async fn old_value(client: &ConsoleClient) -> Outcome<KeyValue> {
    let old = value_at(client, &client.parameter("key"), version(client, "to")?).await?;
    old.ok_or_else(|| Page::problem(StatusCode::NOT_FOUND, "The key did not exist at that version."))
}

fn version(client: &ConsoleClient, parameter: &str) -> Outcome<Option<Version>> {
    match client.query.number(parameter) {
        None if !client.parameter(parameter).is_empty() => {
            Err(Page::problem(StatusCode::BAD_REQUEST, "A version is a whole number."))
        }
        number => Ok(number.map(Version::new)),
    }
}

async fn comparison(client: &ConsoleClient, sides: [Option<KeyValue>; 2]) -> Outcome<Markup> {
    let [(from, old), (to, new)] =
        sides.map(|side| side.map_or((Version::ZERO, Bytes::new()), |item| (item.version, item.value)));
    let times = client.times(vec![from, to]).await?;
    let differences = client.render(move || difference::draw(&old, &new)).await?;
    Ok(html! {
        dl.facts { @for ((label, version), time) in [("From", from), ("To", to)].into_iter().zip(times) {
            dt { (label) }
            dd { @if version == Version::ZERO { "no key" } @else { "version " (grouped(version)) ", written " (time) } }
        } }
        (differences)
    })
}

//! Deletes a key if it still has the version that the user has seen.

use axum::Extension;
use axum::http::StatusCode;
use axum::response::Redirect;
use bytes::Bytes;
use maud::html;
use quorumkv_keys::versions::remove;
use quorumkv_protocol::Version;
use quorumkv_web::frame::Live;

use super::value::excerpt;
use super::{crumbs, key_link, name};
use crate::console::client::ConsoleClient;
use crate::console::page::{Outcome, Page};
use crate::console::store::is_applied;

pub(in crate::console) async fn form(Extension(client): Extension<ConsoleClient>) -> Outcome {
    client.require_writable()?;
    Ok(question(&client, &client.parameter("key"), false).await?.live(Live::Probe))
}

pub(in crate::console) async fn confirm(Extension(client): Extension<ConsoleClient>) -> Outcome<Redirect> {
    let (key, version) = (client.parameter("key"), client.query.number("version").unwrap_or(0));
    let unpolled = |page: Page| page.live(Live::Off);
    if is_applied(remove(&client, &key, Version::new(version)).await).map_err(unpolled)? {
        return Ok(Redirect::to(&key_link("/key", &key).to_string()));
    }
    Err(unpolled(question(&client, &key, true).await.map_err(unpolled)?).status(StatusCode::CONFLICT))
}

async fn question(client: &ConsoleClient, key: &Bytes, has_changed: bool) -> Outcome {
    let absent = || Page::problem(StatusCode::NOT_FOUND, "This key does not exist any more.");
    let item = client.get(key).await?.ok_or_else(absent)?;
    let shown = excerpt(client, item.value, None).await?;
    let content = html! {
        div.heading { (crumbs(key)) h1.mono { (name(key)) } }
        @if has_changed {
            p.notice.warn role="alert" { "Nothing was deleted, because the key has changed. Its new value is below." }
        }
        form.card.stack method="post" action=(key_link("/delete", key).with("version", item.version.to_string())) {
            div.bar {
                p { "Delete this key, if it still has version " (item.version) "?" }
                a.button href=(key_link("/key", key)) { "Cancel" }
                button.primary.bad { "Delete" }
            }
            (shown)
        }
    };
    Ok(Page::new("/keys", name(key), content))
}

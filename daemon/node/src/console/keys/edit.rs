//! Creates and edits a key by compare-and-set.

#[cfg(test)]
mod fuzz;

use axum::Extension;
use axum::http::StatusCode;
use axum::response::Redirect;
use bytes::Bytes;
use maud::{Markup, html};
use quorumkv_keys::versions::replace;
use quorumkv_protocol::Version;
use quorumkv_web::format::size;
use quorumkv_web::frame::Live;
use quorumkv_web::query::{Link, Query};

use super::notation::Notation;
use super::value::MAX_SHOWN_BYTES;
use super::{crumbs, difference, fits_field, key_link, name, prefix_link};
use crate::console::client::ConsoleClient;
use crate::console::page::{Outcome, Page};
use crate::console::store::is_applied;

/// The content of the form.
struct Draft {
    key: Bytes,
    /// Set if the key is a field: the length of its start that a field could not hold, and that stays in the
    /// address.
    named_after: Option<usize>,
    /// The version that the change replaces; zero for a new key.
    version: Version,
    /// The choice of the menu.
    notation: Notation,
    /// The notation in which a stored value was put into the field. The menu then converts the field; otherwise it
    /// says what the user has typed.
    filled: Option<Notation>,
    text: String,
}

pub(in crate::console) async fn form(Extension(client): Extension<ConsoleClient>) -> Outcome {
    client.require_writable()?;
    let key = client.parameter("key");
    let is_named_here = key.is_empty();
    let item = if is_named_here { None } else { client.get(&key).await? };
    let (version, value) = item.map_or((Version::ZERO, Bytes::new()), |item| (item.version, item.value));
    if value.len() > MAX_SHOWN_BYTES {
        return Err(Page::problem(StatusCode::BAD_REQUEST, &too_large()));
    }
    let (notation, text) = Notation::best(&value);
    let key = if is_named_here { client.parameter("prefix") } else { key };
    let named_after = is_named_here.then(|| if fits_field(&key) { 0 } else { key.len() });
    let filled = (!value.is_empty()).then_some(notation);
    Ok(Draft { key, named_after, version, notation, filled, text }.page(&html! {}).live(Live::Probe))
}

pub(in crate::console) async fn save(
    Extension(client): Extension<ConsoleClient>,
    body: Bytes,
) -> Outcome<Redirect> {
    client.require_writable()?;
    let incomplete = || Page::problem(StatusCode::BAD_REQUEST, "The form is incomplete. Open it again.");
    let form = Query::parse(&body);
    let mut draft =
        Draft::parse(client.parameter("key"), &client.parameter("prefix"), &form).ok_or_else(incomplete)?;
    if form.bytes("convert").is_some() || draft.filled.is_some_and(|filled| filled != draft.notation) {
        draft.convert().map_err(|problem| draft.refusal(&problem))?;
        return Err(draft.page(&html! {
            p.notice.warn role="alert" { "Nothing was saved yet. The field now shows the value as " (draft.notation.label()) "." }
        }));
    }
    let value = draft.value().map_err(|problem| draft.refusal(&problem))?;
    // The form stays below any problem, so that the user's text is not lost.
    let keep = |problem: Page| problem.and(&draft.fields()).live(Live::Off);
    if is_applied(replace(&client, &draft.key, draft.version, value.clone()).await).map_err(keep)? {
        return Ok(Redirect::to(&key_link("/key", &draft.key).to_string()));
    }
    let current = client.get(&draft.key).await.map_err(keep)?;
    draft.named_after = None;
    draft.version = current.as_ref().map_or(Version::ZERO, |current| current.version);
    let notice = client.render(move || html! {
        @if let Some(current) = &current {
            p.notice.warn role="alert" {
                "Nothing was saved, because the key now has version " (current.version) ". Saving again replaces \
                 that version, with these differences:"
            }
            (difference::draw(&current.value, &value))
        } @else {
            p.notice.warn role="alert" { "Nothing was saved, because the key was deleted. Saving again creates it, without a lease." }
        }
    });
    let notice = notice.await.unwrap_or_else(
        |_| html! { p.notice.warn role="alert" { "Nothing was saved, because the key has changed." } },
    );
    Err(draft.page(&notice).status(StatusCode::CONFLICT))
}

impl Draft {
    fn parse(key: Bytes, prefix: &[u8], form: &Query) -> Option<Self> {
        let is_named_here = key.is_empty();
        let filled = form.text("filled").and_then(Notation::named);
        Some(Self {
            key: if is_named_here { [prefix, form.bytes("name")?].concat().into() } else { key },
            named_after: is_named_here.then_some(prefix.len()),
            version: Version::new(form.number("version")?),
            notation: form.text("format").map_or(Some(filled.unwrap_or(Notation::Text)), Notation::named)?,
            filled,
            // Browsers send every line break as CRLF.
            text: form.text("value")?.replace("\r\n", "\n"),
        })
    }

    fn value(&self) -> Result<Bytes, String> {
        match self.notation.read(&self.text) {
            Err(problem) => Err(format!("Nothing was saved: {problem}.")),
            Ok(value) if value.len() > MAX_SHOWN_BYTES => Err(too_large()),
            Ok(value) => Ok(value.into()),
        }
    }

    /// Rewrites the field in the notation of the menu. If that fails, the menu returns to that of the field.
    fn convert(&mut self) -> Result<(), String> {
        let wanted = self.notation;
        self.notation = self.filled.unwrap_or(wanted);
        // Invalid JSON can still become text.
        let value = if self.notation == Notation::Hex {
            self.value()?
        } else {
            self.value().unwrap_or_else(|_| self.text.clone().into())
        };
        let stays = |problem| {
            format!("Nothing was saved, and the field stays in {}: {problem}.", self.notation.label())
        };
        let text = wanted.write(&value).map_err(stays)?;
        (self.notation, self.filled, self.text) = (wanted, Some(wanted), text);
        Ok(())
    }

    fn refusal(&self, problem: &str) -> Page {
        self.page(&html! { p.notice.bad role="alert" { (problem) } }).status(StatusCode::BAD_REQUEST)
    }

    fn page(&self, notice: &Markup) -> Page {
        let title = if self.named_after.is_some() { "New key".to_owned() } else { name(&self.key) };
        let content = html! {
            div.heading { (crumbs(&self.key)) h1.mono[self.named_after.is_none()] { (title) } }
            (notice)
            (self.fields())
        };
        Page::new("/keys", title, content).live(Live::Off)
    }

    fn fields(&self) -> Markup {
        let (action, back) = if let Some(fixed) = self.named_after {
            (prefix_link("/edit", &self.key[..fixed]), Link::to("/keys"))
        } else {
            (key_link("/edit", &self.key), key_link("/key", &self.key))
        };
        html! {
            form.card.stack method="post" action=(action) {
                input type="hidden" name="version" value=(self.version);
                @if let Some(filled) = self.filled { input type="hidden" name="filled" value=(filled.name()); }
                @if let Some(fixed) = self.named_after {
                    label {
                        span { "Key" @if fixed > 0 { ", after " code { (name(&self.key[..fixed])) } } }
                        input.mono name="name" value=(String::from_utf8_lossy(&self.key[fixed..])) required spellcheck="false";
                    }
                }
                // A parser drops a line break that directly follows the tag.
                label { "Value" textarea name="value" rows="14" spellcheck="false" { "\n" (self.text) } }
                div.bar {
                    p.quiet {
                        @if self.version == Version::ZERO {
                            "It is saved only if the key does not exist."
                        } @else {
                            "It is saved only if the key still has version " (self.version) ", and keeps its lease."
                        }
                    }
                    select name="format" aria-label="Notation" {
                        @for notation in Notation::ALL {
                            option value=(notation.name()) selected[self.notation == notation] { (notation.label()) }
                        }
                    }
                    @if self.filled.is_some() { button name="convert" { "Convert" } }
                    a.button href=(back) { "Cancel" }
                    button.primary { "Save" }
                }
            }
        }
    }
}

fn too_large() -> String {
    format!("The console edits values of up to {}: use kvctl put.", size(MAX_SHOWN_BYTES as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_menu_never_changes_the_value_in_the_field() {
        for (fields, value, text, is_converted) in [
            ("filled=hex&format=text&value=61+0d+0a", &b"a\r\n"[..], "61 0d 0a", false),
            ("filled=hex&format=text&value=ff", b"\xff", "ff", false),
            ("filled=hex&format=text&value=61+0a", b"a\n", "a\n", true),
            ("filled=text&format=hex&value=cafe", b"cafe", "63 61 66 65", true),
            ("format=hex&value=cafe", b"\xca\xfe", "ca fe", true),
        ] {
            let form = Query::parse(format!("version=1&{fields}").as_bytes());
            let mut draft = Draft::parse("k".into(), b"", &form).unwrap();
            assert_eq!(draft.convert().is_ok(), is_converted, "{fields}");
            assert_eq!((&*draft.value().unwrap(), &*draft.text), (value, text));
            assert_eq!(draft.filled, Some(draft.notation));
        }
    }
}

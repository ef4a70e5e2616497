//! Imports a small file under a prefix, in one transaction after a preview.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Extension;
use axum::extract::rejection::BytesRejection;
use axum::http::StatusCode;
use bytes::Bytes;
use maud::{Markup, html};
use parking_lot::Mutex;
use quorumkv_keys::bulk::{Batch, Life, MAX_BATCH_BYTES, MAX_IMPORTED_KEYS, Summary};
use quorumkv_keys::formats::{self, Omissions, Options, Warn};
use quorumkv_records::lines::{EXAMPLE, Lines};
use quorumkv_web::format::{counted, size};
use quorumkv_web::frame::Live;
use quorumkv_web::query::Query;

use super::bulk::{changed_notice, examples, lease_notices, overwrite_box};
use super::{crumbs, fits_field, name, prefix_link};
use crate::console::client::ConsoleClient;
use crate::console::page::{Outcome, Page, sentence};
use crate::console::store::is_applied;

/// Percent-encoded, this much fits in the body of a request.
const MAX_TEXT_BYTES: usize = 512 << 10;

/// The content of the form.
#[derive(Clone)]
struct ImportForm {
    prefix: String,
    text: String,
    /// A letter for each line break of a file that the text came from: `c` for CRLF, `r` for CR, `n` for LF.
    breaks: String,
}

pub(in crate::console) async fn form(Extension(client): Extension<ConsoleClient>) -> Outcome {
    client.require_writable()?;
    let prefix = client.parameter("prefix");
    if !fits_field(&prefix) {
        return Err(invalid("this prefix is not text: use kvctl import --prefix"));
    }
    let form = ImportForm {
        prefix: String::from_utf8_lossy(&prefix).into_owned(),
        text: String::new(),
        breaks: String::new(),
    };
    Ok(form.page(&form.fields()))
}

pub(in crate::console) async fn submit(
    Extension(client): Extension<ConsoleClient>,
    body: Result<Bytes, BytesRejection>,
) -> Outcome {
    client.require_writable()?;
    let fields = Query::parse(&body.map_err(|_| invalid(&limits()))?);
    let field = |name| fields.text(name).ok_or_else(|| invalid("the form is incomplete"));
    // Browsers send every line break as CRLF.
    let form = ImportForm {
        prefix: field("prefix")?.to_owned(),
        text: field("text")?.replace("\r\n", "\n"),
        breaks: fields.text("breaks").unwrap_or_default().to_owned(),
    };
    form.run(&client, &fields).await.map_err(|problem| problem.and(&form.fields()).live(Live::Off))
}

impl ImportForm {
    async fn run(&self, client: &ConsoleClient, fields: &Query) -> Outcome {
        let (form, warnings) = (self.clone(), Arc::new(Mutex::new(Vec::new())));
        let sink = Arc::clone(&warnings);
        let warn: Warn = Arc::new(move |warning| sink.lock().push(sentence(warning)));
        let records =
            client.view(move |_| Ok(form.records(warn))).await?.map_err(|problem| invalid(&problem))?;
        let batch = Batch::of_puts(
            client,
            records.into_iter().map(|(key, (value, life))| (key, value, life)).collect(),
        )
        .await?;
        let (seen, keys) = (fields.number::<u64>("seen"), counted(batch.changes.len(), "key"));
        let summary = Summary::of(&batch);
        if seen.is_some_and(|seen| batch.newest.get() <= seen)
            && is_applied(batch.commit(client, fields.bytes("overwrite").is_some()).await)?
        {
            let link = prefix_link("/keys", self.prefix.as_bytes());
            return Ok(self.page(&html! {
                p.notice.good role="status" { (keys) " imported. " a href=(link) { "Browse them" } }
                (lease_notices(&summary))
            }));
        }
        let page = self.page(&html! {
            @if seen.is_some() { (changed_notice()) }
            @for warning in warnings.lock().iter() { p.notice.warn { (warning) } }
            (lease_notices(&summary))
            form.card.stack #confirm method="post" action="/import" {
                input type="hidden" name="prefix" value=(self.prefix);
                input type="hidden" name="text" value=(self.text);
                input type="hidden" name="breaks" value=(self.breaks);
                input type="hidden" name="seen" value=(batch.at);
                (overwrite_box(&summary, true))
                div.bar {
                    p { "Import " (keys) @if !self.prefix.is_empty() { " under " code { (name(self.prefix.as_bytes())) } } "?" }
                    button.primary { "Import" }
                }
            }
            (examples(&summary))
            (self.fields())
        });
        Ok(if seen.is_some() { page.status(StatusCode::CONFLICT) } else { page })
    }

    /// The last record of a key wins, as in `kvctl import`.
    fn records(&self, warn: Warn) -> Result<BTreeMap<Bytes, (Bytes, Life)>, String> {
        if self.text.len() > MAX_TEXT_BYTES {
            return Err(limits());
        }
        if self.text.contains('\0') {
            return Err(
                "a form cannot carry the null bytes of this text: use kvctl import --prefix".to_owned()
            );
        }
        let unreadable = |error| format!("the text cannot be imported: {error}");
        let text = with_breaks(&self.text, &self.breaks);
        let input =
            formats::open(text.as_bytes(), Options::default(), Arc::clone(&warn)).map_err(unreadable)?;
        let (mut lines, mut omissions) = (Lines::new(input.lines), Omissions::new(warn));
        let (mut records, mut bytes) = (BTreeMap::new(), 0);
        while let Some(line) = lines.next().map_err(unreadable)? {
            let record =
                line.record.map_err(|problem| format!("line {} is malformed: {problem}", line.number))?;
            let Some(record) = record else { continue };
            omissions.report(&record);
            bytes += 2 * (self.prefix.len() + record.key.len()) + record.value.len();
            records.insert(
                [self.prefix.as_bytes(), &record.key].concat().into(),
                (record.value, record.ttl_ms.map_or(Life::Permanent, Life::Ttl)),
            );
            if records.len() > MAX_IMPORTED_KEYS || bytes > MAX_BATCH_BYTES {
                return Err(limits());
            }
        }
        if records.is_empty() { Err("the text has no records".to_owned()) } else { Ok(records) }
    }

    fn fields(&self) -> Markup {
        html! {
            form.card.stack #records method="post" action="/import" {
                label { "Prefix, which is put before every key" input.mono name="prefix" value=(self.prefix) spellcheck="false"; }
                label {
                    "JSON lines, a table with the columns key and value, or an export of etcd or Consul"
                    // A parser drops a line break that directly follows the tag.
                    textarea name="text" rows="10" required spellcheck="false" placeholder=(EXAMPLE) { "\n" (self.text) }
                }
                input type="hidden" name="breaks" value=(self.breaks);
                label { "Or a file" input type="file" data-max-bytes=(MAX_TEXT_BYTES) data-limits=(sentence(&limits())); }
                div.bar { p.quiet { (sentence(&limits())) } button { "Preview" } }
            }
        }
    }

    fn page(&self, content: &Markup) -> Page {
        let content = html! { div.heading { (crumbs(self.prefix.as_bytes())) h1 { "Import" } } (content) };
        Page::new("/keys", "Import", content).live(Live::Off)
    }
}

/// A text with the line breaks of its file, which may be part of the values of a table.
fn with_breaks(text: &str, breaks: &str) -> String {
    let mut breaks = breaks.bytes();
    let restore = |line: &str| match (line.strip_suffix('\n'), breaks.next()) {
        (Some(line), Some(b'c')) => format!("{line}\r\n"),
        (Some(line), Some(b'r')) => format!("{line}\r"),
        _ => line.to_owned(),
    };
    text.split_inclusive('\n').map(restore).collect()
}

fn limits() -> String {
    let (keys, bytes) = (counted(MAX_IMPORTED_KEYS, "key"), size(MAX_TEXT_BYTES as u64));
    format!(
        "the console imports up to {keys} and {bytes} in one transaction; for more, use kvctl import --prefix PREFIX FILE"
    )
}

fn invalid(problem: &str) -> Page {
    Page::problem(StatusCode::BAD_REQUEST, &sentence(problem))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_file_gets_its_line_breaks_back() {
        assert_eq!(super::with_breaks("a\n\"b\nc\nd\"", "cnr"), "a\r\n\"b\nc\rd\"");
        assert_eq!(super::with_breaks("a\nb\n", ""), "a\nb\n");
    }
}

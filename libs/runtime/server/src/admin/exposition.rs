//! The page `/metrics`: OpenMetrics for a client that asks for it, and Prometheus' text format for all others.

use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE, VARY};
use axum::response::{IntoResponse, Response};
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::registry::Registry;

/// The media type of OpenMetrics.
pub const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The response to a request with these headers. The samples are the same in both formats.
pub(super) fn page(registries: &[&Registry], request: &HeaderMap) -> Response {
    let mut page = String::new();
    let encoded = registries.iter().try_for_each(|registry| encode_registry(&mut page, registry));
    encoded.and_then(|()| encode_eof(&mut page)).expect("writing to a string cannot fail");
    let accept: Vec<_> = request.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).collect();
    let (content_type, page) = if prefers_openmetrics(&accept.join(",")) {
        (OPENMETRICS, page)
    } else {
        (TEXT_FORMAT, to_text_format(&page))
    };
    ([(CONTENT_TYPE, content_type), (VARY, "Accept")], page).into_response()
}

fn prefers_openmetrics(accept: &str) -> bool {
    let quality = |media_type: &str| {
        let matching = accept.split(',').filter_map(|range| {
            let mut parts = range.split(';').map(str::trim);
            parts.next().filter(|name| name.eq_ignore_ascii_case(media_type))?;
            Some(parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0))
        });
        matching.fold(0.0, f32::max)
    };
    let openmetrics = quality("application/openmetrics-text");
    openmetrics > 0.0 && openmetrics >= quality("text/plain")
}

/// Rewrites the metadata of an OpenMetrics page. In the text format, a family has the name of its samples,
/// suffix included, and there are no units, no `info` type and no end marker.
fn to_text_format(openmetrics: &str) -> String {
    let mut page = String::with_capacity(openmetrics.len());
    // The encoder writes the help of a family directly before its type.
    let mut help = "";
    for line in openmetrics.split_inclusive('\n') {
        let words: Vec<&str> = line.trim_end().splitn(4, ' ').collect();
        match words[..] {
            ["#", "HELP", _, text] => help = text,
            ["#", "TYPE", name, kind] => {
                let (suffix, kind) = match kind {
                    "counter" => ("_total", kind),
                    "info" => ("_info", "gauge"),
                    "gauge" | "histogram" | "summary" => ("", kind),
                    _ => ("", "untyped"),
                };
                page += &format!("# HELP {name}{suffix} {help}\n# TYPE {name}{suffix} {kind}\n");
            }
            ["#", ..] => {}
            _ => page += line,
        }
    }
    page
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;
    use prometheus_client::metrics::counter::Counter;
    use prometheus_client::metrics::info::Info;
    use prometheus_client::registry::Unit;

    use super::*;

    #[test]
    fn openmetrics_is_served_only_on_request() {
        let prometheus =
            "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5,*/*;q=0.1";
        for accept in [prometheus, "Application/OpenMetrics-Text", "*/*, application/openmetrics-text; q=0.5"]
        {
            assert!(prefers_openmetrics(accept), "{accept}");
        }
        for accept in [
            "",
            "*/*",
            "text/plain;version=0.0.4",
            "application/openmetrics-text;q=0",
            "application/openmetrics-text;q=0.2, text/plain",
        ] {
            assert!(!prefers_openmetrics(accept), "{accept}");
        }
    }

    #[test]
    fn families_have_the_names_of_their_samples_in_the_text_format() {
        let mut registry = Registry::default();
        registry.register("build", "The version", Info::new(vec![("version", "1 2 3")]));
        registry.register_with_unit("log", "Bytes in the log", Unit::Bytes, Counter::<u64>::default());
        let mut page = String::new();
        encode(&mut page, &registry).unwrap();
        let expected = [
            "# HELP build_info The version.",
            "# TYPE build_info gauge",
            "build_info{version=\"1 2 3\"} 1",
            "# HELP log_bytes_total Bytes in the log.",
            "# TYPE log_bytes_total counter",
            "log_bytes_total 0\n",
        ];
        assert_eq!(to_text_format(&page), expected.join("\n"));
    }
}

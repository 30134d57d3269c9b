//! Response compression.

use std::io::Write;

use crate::{
    cache::{Site, response},
    harness::*,
};

const RULE: &str = "filters: [{type: Compression}]";
const TEXT: &str = "Content-Type: text/html; charset=utf-8\r\n";
const GZIP: &str = "Accept-Encoding: gzip\r\n";

fn page() -> String {
    (0..40_000).map(|n| format!("<p>{n}</p>")).collect()
}

/// Returns the next chunk, which is empty at the end.
fn chunk(client: &mut Wire) -> Vec<u8> {
    let size = usize::from_str_radix(client.until("\r\n").trim(), 16).unwrap();
    let data = client.exactly(size);
    client.until("\r\n");
    data
}

/// Reads a response. Returns its head and decoded body.
fn decoded(client: &mut Wire) -> (String, String) {
    let head = client.head();
    let data = match header(&head, "content-length") {
        Some(length) => client.exactly(length.parse().unwrap()),
        None => std::iter::repeat_with(|| chunk(client))
            .take_while(|data| !data.is_empty())
            .flatten()
            .collect(),
    };
    let body = match header(&head, "content-encoding") {
        Some("gzip") => std::io::read_to_string(flate2::read::GzDecoder::new(&data[..])).unwrap(),
        Some("zstd") => String::from_utf8(zstd::decode_all(&data[..]).unwrap()).unwrap(),
        _ => String::from_utf8(data).unwrap(),
    };
    (head, body)
}

fn fetch(site: &Site, headers: &str, answer: &str) -> (String, String) {
    let mut client = site.send("GET /", headers);
    let (mut upstream, _) = site.upstream();
    std::thread::scope(|scope| {
        scope.spawn(|| upstream.send(answer));
        decoded(&mut client)
    })
}

#[test]
fn the_coding_follows_the_clients_weights() {
    let (site, page) = (Site::new(RULE), page());
    let answer = response(200, &format!("{TEXT}ETag: \"a\"\r\nAccept-Ranges: bytes\r\n"), &page);
    for (accepted, expected) in [
        ("gzip, deflate, br, zstd", Some("zstd")),
        ("GZIP", Some("gzip")),
        ("zstd;q=0.5, gzip ; q=0.8", Some("gzip")),
        ("*, zstd;q=0", Some("gzip")),
        ("gzip;q=0", None),
        ("gzip;q=0.5, identity", None),
        ("gzip;q=high", None),
        ("br", None),
        ("", None),
    ] {
        let (head, body) = fetch(&site, &format!("Accept-Encoding: {accepted}\r\n"), &answer);
        assert_eq!(header(&head, "content-encoding"), expected, "{accepted}");
        assert_eq!(headers(&head, "vary"), ["Accept-Encoding"]);
        assert_eq!(header(&head, "etag"), Some(expected.map_or("\"a\"", |_| "W/\"a\"")));
        assert_eq!(header(&head, "accept-ranges").is_some(), expected.is_none());
        assert!(body == page);
    }
}

#[test]
fn other_responses_are_untouched() {
    let (site, body) = (Site::new(RULE), "x".repeat(2000));
    for (request, status, headers, body) in [
        ("", 200, TEXT.to_owned(), "small"),
        ("", 200, String::new(), &body),
        ("", 200, "Content-Type: image/png\r\n".to_owned(), &body),
        ("", 200, "Content-Type: application/grpc+json\r\n".to_owned(), &body),
        ("", 200, format!("{TEXT}Content-Encoding: br\r\n"), &body),
        ("", 200, format!("{TEXT}Cache-Control: public, no-transform\r\n"), &body),
        ("", 206, format!("{TEXT}Content-Range: bytes 0-1999/9000\r\n"), &body),
        ("Cache-Control: no-transform\r\n", 200, TEXT.to_owned(), &body),
    ] {
        let (head, received) = fetch(&site, &format!("{GZIP}{request}"), &response(status, &headers, body));
        assert!(!head.contains("gzip") && received == body, "{head}");
    }
}

#[test]
fn each_event_arrives_before_the_next_is_sent() {
    let site = Site::new(RULE);
    for coding in ["gzip", "zstd"] {
        let mut client = site.send("GET /", &format!("Accept-Encoding: {coding}\r\n"));
        let (mut upstream, _) = site.upstream();
        upstream.send("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n");
        assert_eq!(header(&client.head(), "content-encoding"), Some(coding));
        let mut gzip = flate2::write::GzDecoder::new(Vec::new());
        let mut zstd = zstd::stream::write::Decoder::new(Vec::new()).unwrap();
        for event in ["data: 1\n\n", "data: 2\n\n"] {
            upstream.send(format!("9\r\n{event}\r\n"));
            while ![gzip.get_ref(), zstd.get_ref()]
                .iter()
                .any(|text| text.ends_with(event.as_bytes()))
            {
                let decoder: &mut dyn Write = if coding == "gzip" { &mut gzip } else { &mut zstd };
                decoder.write_all(&chunk(&mut client)).unwrap();
                decoder.flush().unwrap();
            }
        }
        // A truncated stream must not get a proper end.
        drop(upstream);
        assert_eq!(client.rest(), "");
    }
}

#[test]
fn one_entry_serves_every_coding() {
    let (site, page) = (Site::new("filters: [{type: Compression}, {type: Cache}]"), page());
    let headers = format!("{TEXT}Cache-Control: max-age=9\r\nETag: \"a\"\r\n");
    assert!(fetch(&site, GZIP, &response(200, &headers, &page)).1 == page);
    for coding in [None, Some("gzip"), Some("zstd")] {
        let accepted = format!("Accept-Encoding: {}\r\n", coding.unwrap_or("identity"));
        let (head, body) = decoded(&mut site.send("GET /", &accepted));
        assert!(header(&head, "content-encoding") == coding && body == page, "{head}");
    }
    let head = site.send("GET /", &format!("{GZIP}If-None-Match: W/\"a\"\r\n")).head();
    assert_eq!((status(&head), header(&head, "etag")), (304, Some("W/\"a\"")));
    assert_eq!(header(&head, "vary"), Some("Accept-Encoding"));
    let (head, body) = site.send("GET /", &format!("{GZIP}Range: bytes=0-2\r\n")).message();
    assert_eq!((header(&head, "content-encoding"), &*body), (None, "<p>"));
    let mut client = site.send("HEAD /", &format!("{GZIP}Connection: close\r\n"));
    let head = client.head();
    assert_eq!(
        (header(&head, "content-encoding"), header(&head, "content-length")),
        (Some("gzip"), None)
    );
    assert_eq!(client.rest(), "");
    assert!(!site.origin.was_asked());
}

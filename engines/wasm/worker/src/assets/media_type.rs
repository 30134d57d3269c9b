//! The `Content-Type` of an asset.

/// Common media types, each followed by its extensions. The names are those that wrangler sends.
const TYPES: &str = "\
    application/atom+xml atom, application/dash+xml mpd, application/epub+zip epub, application/geo+json geojson, \
    application/gpx+xml gpx, application/gzip gz, application/json json map, application/ld+json jsonld, \
    application/manifest+json webmanifest, application/msword doc, application/node cjs, \
    application/octet-stream bin, application/pdf pdf, application/pgp-keys asc, application/rss+xml rss, \
    application/sql sql, application/toml toml, application/vnd.android.package-archive apk, \
    application/vnd.apple.mpegurl m3u8, application/vnd.ms-fontobject eot, \
    application/vnd.openxmlformats-officedocument.presentationml.presentation pptx, \
    application/vnd.openxmlformats-officedocument.spreadsheetml.sheet xlsx, \
    application/vnd.openxmlformats-officedocument.wordprocessingml.document docx, application/wasm wasm, \
    application/x-sh sh, application/x-subrip srt, application/x-tar tar, application/x-x509-ca-cert crt der pem, \
    application/xhtml+xml xhtml, application/xml xml xsd xsl, application/xslt+xml xslt, application/zip zip, \
    audio/aac aac, audio/mp4 m4a, audio/mpeg mp3, audio/ogg oga ogg opus, audio/wav wav, audio/webm weba, \
    audio/x-flac flac, font/otf otf, font/ttf ttf, font/woff woff, font/woff2 woff2, image/apng apng, \
    image/avif avif, image/bmp bmp, image/gif gif, image/heic heic, image/jpeg jpeg jpg, image/jxl jxl, \
    image/ktx2 ktx2, image/png png, image/svg+xml svg, image/tiff tif tiff, image/vnd.microsoft.icon ico, \
    image/webp webp, model/gltf+json gltf, model/gltf-binary glb, text/calendar ics, text/css css, text/csv csv, \
    text/html htm html, text/javascript js mjs, text/jsx jsx, text/markdown markdown md, text/mdx mdx, \
    text/plain conf ini log text txt, text/tab-separated-values tsv, text/vtt vtt, text/x-vcard vcf, \
    text/yaml yaml yml, video/iso.segment m4s, video/mp2t ts, video/mp4 mp4, video/mpeg mpeg mpg, video/ogg ogv, \
    video/quicktime mov, video/webm webm, video/x-m4v m4v";

/// Returns `None` for an unknown extension, for which wrangler sends no type either.
pub(super) fn from_path(path: &str) -> Option<String> {
    let (_, extension) = path.rsplit_once('.')?;
    let name = TYPES.split(", ").find_map(|entry| {
        let (name, extensions) = entry.split_once(' ')?;
        let mut extensions = extensions.split(' ');
        extensions
            .any(|own| own.eq_ignore_ascii_case(extension))
            .then_some(name)
    })?;
    let charset = if name.starts_with("text/") {
        "; charset=utf-8"
    } else {
        ""
    };
    Some(format!("{name}{charset}"))
}

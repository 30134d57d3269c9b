//! The web APIs, where they differ from workerd's or need no peer. `tests/real/worker/worker_peers.py` compares the rest.

use crate::harness::eval;

#[test]
fn urls_and_their_parameters_stay_in_step() {
    let result = eval(
        "const url = new URL('../b c?x=1#top', 'https://EXAMPLE.test:443/a/d/');
         url.searchParams.append('y', 'é &');
         url.port = 8443;
         const href = url.href;
         url.search = 'z=%2B+';
         return [href, [...url.searchParams], URL.canParse('/relative')];",
    );
    assert_eq!(
        result,
        r#"["https://example.test:8443/a/b%20c?x=1&y=%C3%A9+%26#top",[["z","+ "]],false]"#
    );
}

#[test]
fn a_decoder_is_reusable_after_the_end_and_after_an_error() {
    let result = eval(
        "const decoder = new TextDecoder('shift_jis', { fatal: true }), results = [];
         for (const [byte, stream] of [[0x82, true], [0xa0, false], [0x82, false], [0x41, false]]) {
           try { results.push(decoder.decode(Uint8Array.of(byte), { stream })); } catch (e) { results.push(e.name); }
         }
         return results;",
    );
    assert_eq!(result, r#"["","あ","TypeError","A"]"#);
}

#[test]
fn hmac_matches_rfc_4231() {
    let result = eval(
        "const bytes = (text) => new TextEncoder().encode(text), algorithm = { name: 'HMAC', hash: 'SHA-256' };
         const key = await crypto.subtle.importKey('raw', bytes('Jefe'), algorithm, false, ['sign']);
         return new Uint8Array(await crypto.subtle.sign('HMAC', key, bytes('what do ya want for nothing?'))).toHex();",
    );
    assert_eq!(
        result,
        r#""5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843""#
    );
}

#[test]
fn unsupported_algorithms_are_refused_by_name() {
    for (call, name) in [
        ("generateKey('X25519', true, ['deriveBits'])", "X25519"),
        (
            "importKey('raw', new Uint8Array(133), { name: 'ECDSA', namedCurve: 'P-521' }, false, [])",
            "P-521",
        ),
        (
            "generateKey({ name: 'RSA-PSS', hash: 'SHA-256', modulusLength: 8192, \
             publicExponent: Uint8Array.of(3) }, true, ['sign'])",
            "8192 bits",
        ),
        (
            "encrypt({ name: 'AES-GCM', iv: new Uint8Array(5) }, \
             await crypto.subtle.generateKey({ name: 'AES-GCM', length: 128 }, true, ['encrypt']), new Uint8Array(1))",
            "IV of 5 bytes",
        ),
        (
            "deriveBits({ name: 'PBKDF2', hash: 'SHA-256', salt: new Uint8Array(1), iterations: 2_000_001 }, \
             await crypto.subtle.importKey('raw', new Uint8Array(1), 'PBKDF2', false, ['deriveBits']), 512)",
            "4000000 iterations",
        ),
    ] {
        let result = eval(&format!("await crypto.subtle.{call};"));
        assert!(
            result.starts_with("NotSupportedError: ") && result.contains(name),
            "{result}"
        );
    }
}

#[test]
fn a_malformed_public_key_is_a_data_error() {
    for key in [
        "",
        "30",
        "3080",
        "3084ffffffff",
        "302a300506032b6570032100",
        "300a300506032b6570030100",
    ] {
        let result = eval(&format!(
            "await crypto.subtle.importKey('spki', Uint8Array.fromHex('{key}'), 'Ed25519', true, []);"
        ));
        assert!(result.starts_with("DataError: "), "{key}: {result}");
    }
}

#[test]
fn decompression_waits_for_its_reader() {
    // One chunk of 16 KiB inflates to 16 MiB. Only a bounded part of that may be queued.
    let result = eval(
        "const zeros = new Blob([new Uint8Array(16 << 20)]).stream().pipeThrough(new CompressionStream('gzip'));
         const packed = await new Response(zeros).blob();
         const reader = packed.stream().pipeThrough(new DecompressionStream('gzip')).getReader({ mode: 'byob' });
         await new Promise((resolve) => setTimeout(resolve, 10));
         let total = (await reader.read(new Uint8Array(16 << 20))).value.length;
         const queued = total;
         for (let step; !(step = await reader.read(new Uint8Array(1 << 20))).done; ) total += step.value.length;
         return [queued < 1 << 20, total];",
    );
    assert_eq!(result, "[true,16777216]");
}

#[test]
fn a_pipe_carries_backpressure_and_cancellation_upstream() {
    let result = eval(
        "let pulls = 0;
         const cancelled = Promise.withResolvers();
         const source = new ReadableStream({ pull: (c) => c.enqueue(`${pulls++}`), cancel: cancelled.resolve });
         const reader = source.pipeThrough(new TextEncoderStream()).pipeThrough(new TextDecoderStream()).getReader();
         const { value } = await reader.read();
         await new Promise((resolve) => setTimeout(resolve, 10));
         await reader.cancel('enough');
         return [value, await cancelled.promise, pulls < 10];",
    );
    assert_eq!(result, r#"["0","enough",true]"#);
}

#[test]
fn a_form_survives_its_own_encoding() {
    let result = eval(
        r#"const form = new FormData();
           form.append('a\\b', '');
           form.append('file', new File([Uint8Array.of(13, 10, 45, 45, 255, 13)], 'é.bin', { type: 'a/b' }));
           const copy = await new Response(form).formData(), file = copy.get('file');
           return [copy.get('a\\b'), file.name, file.type, (await file.bytes()).toHex()];"#,
    );
    assert_eq!(result, r#"["","é.bin","a/b","0d0a2d2dff0d"]"#);
}

//! Web Crypto against published vectors, and its limits. `tests/real/worker/worker_apis.py` compares the rest with workerd.

use std::time::Duration;

use qd_worker_model::HandlerError;

use crate::harness::{TestWorker, eval, get, script};

const PRELUDE: &str = "const { subtle } = crypto, utf8 = (text) => new TextEncoder().encode(text);
    const hex = (buffer) => new Uint8Array(buffer).toHex(), unhex = (text) => Uint8Array.fromHex(text);
    const secret = (bytes, name, ...usages) => subtle.importKey('raw', bytes, name, name.startsWith('AES'), usages);";

fn hex_result(body: &str) -> String {
    eval(&format!("{PRELUDE} {body}")).trim_matches('"').to_owned()
}

#[test]
fn key_wrap_matches_rfc_3394() {
    let result = hex_result(
        "const wrapper = await secret(unhex('000102030405060708090a0b0c0d0e0f'), 'AES-KW', 'wrapKey');
         const key = await secret(unhex('00112233445566778899aabbccddeeff'), 'AES-CBC', 'encrypt');
         return hex(await subtle.wrapKey('raw', key, wrapper, 'AES-KW'));",
    );
    assert_eq!(result, "1fa68b0a8112b447aef34bd8fb5a7b829d3e862371d2cfe5");
}

#[test]
fn pbkdf2_matches_rfc_6070() {
    let result = hex_result(
        "const algorithm = { name: 'PBKDF2', hash: 'SHA-1', salt: utf8('salt'), iterations: 2 };
         return hex(await subtle.deriveBits(algorithm, await secret(utf8('password'), 'PBKDF2', 'deriveBits'), 160));",
    );
    assert_eq!(result, "ea6c014dc72d6f8ccd1ed92ace1d41f0d8de8957");
}

#[test]
fn ed25519_public_key_matches_rfc_8032() {
    let result = hex_result(
        "const seed = '9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60';
         const pkcs8 = unhex(`302e020100300506032b657004220420${seed}`);
         const key = await subtle.importKey('pkcs8', pkcs8, 'Ed25519', true, ['sign']);
         return Uint8Array.fromBase64((await subtle.exportKey('jwk', key)).x, { alphabet: 'base64url' }).toHex();",
    );
    assert_eq!(
        result,
        "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a"
    );
}

#[test]
fn oaep_rejects_a_block_that_does_not_start_with_zero() {
    let result = hex_result(
        "const algorithm = { name: 'RSA-OAEP', hash: 'SHA-1', modulusLength: 512, publicExponent: unhex('010001') };
         const { publicKey, privateKey } = await subtle.generateKey(algorithm, true, ['encrypt', 'decrypt']);
         const jwk = await subtle.exportKey('jwk', privateKey), integer = (bytes) => BigInt(`0x${hex(bytes)}`);
         const [n, e, d] = [jwk.n, jwk.e, jwk.d]
           .map((text) => integer(Uint8Array.fromBase64(text, { alphabet: 'base64url' })));
         const power = (base, exponent) =>
           [...exponent.toString(2)].reduce((value, bit) => (value * value * (bit === '1' ? base : 1n)) % n, 1n);
         const block = power(integer(await subtle.encrypt(algorithm, publicKey, unhex('abcd'))), d);
         const decrypt = (first) => subtle
           .decrypt(algorithm, privateKey, unhex(power(block + (first << 504n), e).toString(16).padStart(128, '0')))
           .then(hex, (error) => error.name);
         return `${await decrypt(0n)} ${await decrypt(1n)}`;",
    );
    assert_eq!(result, "abcd OperationError");
}

#[test]
fn loops_of_slow_operations_stop_at_the_cpu_limit() {
    for call in [
        "subtle.deriveBits({ name: 'PBKDF2', hash: 'SHA-256', salt: utf8(''), iterations: 10_000 }, key, 256)",
        "subtle.generateKey({ name: 'RSA-PSS', hash: 'SHA-256', modulusLength: 1024, \
         publicExponent: unhex('010001') }, true, ['sign'])",
    ] {
        let source = script(&format!(
            "{PRELUDE} const key = await secret(utf8('a'), 'PBKDF2', 'deriveBits');
             for (;;) await {call}.catch(() => {{}});"
        ));
        let worker = TestWorker::with(&source, |config| config.limits.cpu = Duration::from_millis(500)).unwrap();
        assert_eq!(worker.send(get("/")).err(), Some(HandlerError::CpuLimit), "{call}");
    }
}

fn with_node_crypto(body: &str) -> TestWorker {
    let source = format!("import node from 'node:crypto'; let saved; {}", script(body));
    let worker = TestWorker::with(&source, |config| {
        config.compatibility_flags = vec!["nodejs_compat".into()];
        config.limits.memory = 12 << 20;
    });
    worker.unwrap()
}

#[test]
fn scrypt_counts_towards_the_memory_limit() {
    let worker = with_node_crypto("node.scryptSync('password', 'salt', 32);");
    assert_eq!(worker.send(get("/")).err(), Some(HandlerError::MemoryLimit));
}

#[test]
fn a_small_hash_continues_in_a_later_request() {
    let worker = with_node_crypto("return (saved ??= node.createHash('md5')).update('a').copy().digest('hex');");
    assert_eq!(worker.text("/"), r#""0cc175b9c0f1b6a831c399e269772661""#);
    assert_eq!(worker.text("/"), r#""4124bc0a9335c27f086f24ba207a4912""#);
}

#[test]
fn unsupported_node_functions_throw_by_name() {
    let result = with_node_crypto("node.createECDH('prime256v1');").text("/");
    assert!(
        result.starts_with("Error: crypto.createECDH is unsupported"),
        "{result}"
    );
}

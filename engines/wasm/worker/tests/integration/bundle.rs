//! TypeScript and packages, with the esbuild in `$QD_NODE_MODULES`.

use std::{fs, os::unix::fs::symlink};

use crate::harness::{Dir, responding, until};

/// Links packages into a directory of the project. Returns false after reporting a skip.
fn install(dir: &Dir, into: &str, packages: &[&str]) -> bool {
    let Some(modules) = qd_test_support::external_files("QD_NODE_MODULES", "esbuild and hono from npm") else {
        return false;
    };
    fs::create_dir_all(dir.path(into)).unwrap();
    packages
        .iter()
        .for_each(|name| symlink(modules.join(name), dir.path(into).join(name)).unwrap());
    true
}

#[test]
fn a_hono_project_in_typescript_runs_and_stacks_name_its_lines() {
    let main = "import { Hono } from 'hono'\nimport { fail } from './fail'\nconst app = new Hono<{}>()\n\
                app.get('/', (c) => c.html(<b>Hello</b>))\napp.get('/fail', () => fail(1))\nexport default app";
    let fail = "type Code = number\n\nexport function fail(code: Code): never {\n  throw new Error('code ' + code)\n}";
    let dir = Dir::new(&[
        ("wrangler.jsonc", r#"{"main": "src/index.tsx"}"#),
        (
            "tsconfig.json",
            r#"{"compilerOptions": {"jsx": "react-jsx", "jsxImportSource": "hono/jsx"},}"#,
        ),
        ("src/index.tsx", main),
        ("src/fail.ts", fail),
    ]);
    if !install(&dir, "node_modules", &["esbuild", "hono"]) {
        return;
    }
    let client = dir.start("", None);
    assert_eq!(client.get("/"), "<b>Hello</b>");
    assert_eq!(client.get("/fail"), "Internal Server Error");
    let log = client.log();
    assert!(
        log.contains("fail (src/fail.ts:4:") && log.contains("src/index.tsx:5:"),
        "{log}"
    );
    dir.write("src/fail.ts", "export const fail = 1\nconst x: = 2");
    until("the error", || {
        client.log().contains("src/fail.ts:2:10: Unexpected \"=\"")
    });
    dir.write(
        "src/fail.ts",
        "export const fail = 1\ntype A = 1\n\nthrow new Error('early')",
    );
    until("the exception", || {
        client.log().contains("src/fail.ts:4:") && client.log().contains("early")
    });
    assert_eq!(
        client.worker.status().error.unwrap().position.unwrap().file,
        dir.path("src/fail.ts")
    );
    assert_eq!(client.get("/"), "<b>Hello</b>");
}

#[test]
fn define_alias_rules_and_conditions_apply() {
    let config = "main = 'a.js'\ndefine.STAGE = '\"test\"'\ndefine.'process.env.NODE_ENV' = '1'\nalias.old = './shim.js'\n\
                  rules = [{ type = 'Text', globs = ['**/*.md'], fallthrough = true }]";
    let imports =
        "import old from 'old'; import text from './a.md'; import data from './a.bin'; import pkg from 'pkg';";
    let main = imports.to_owned()
        + &responding("[STAGE + process.env.NODE_ENV, old, text, new DataView(data).byteLength, pkg].join()");
    let dir = Dir::new(&[
        ("wrangler.toml", config),
        ("a.js", &main),
        ("shim.js", "export default 'shim'"),
        ("a.md", "text"),
        ("a.bin", "1234"),
        (
            "node_modules/pkg/package.json",
            r#"{"exports": {"node": "./n.js", "workerd": "./w.js", "default": "./n.js"}}"#,
        ),
        ("node_modules/pkg/w.js", "module.exports = 'workerd'"),
    ]);
    if install(&dir, "node_modules/.pnpm/node_modules", &["esbuild"]) {
        let client = dir.start("", None);
        assert_eq!(client.get("/"), "test1,shim,text,4,workerd");
        dir.write("node_modules/pkg/w.js", "module.exports = 'updated'");
        client.wait_for("test1,shim,text,4,updated");
    }
}

#[test]
fn unsupported_imports_are_refused_by_name() {
    let dir = Dir::new(&[("a.js", "\nimport fs from 'node:fs';\nexport default fs;")]);
    let error = dir.error("a.js", None);
    assert!(
        error.starts_with("a.js:2:")
            && error.ends_with("`node:fs`: Node.js modules need `nodejs_compat` in `compatibility_flags`"),
        "{error}"
    );
    if !install(&dir, "node_modules/wrangler/node_modules", &["esbuild"]) {
        return;
    }
    dir.write(
        "b.ts",
        "import 'node:fs'\nimport 'path'\nimport 'cloudflare:email'\nimport 'absent'",
    );
    let error = dir.error("b.ts", None);
    for expected in [
        "b.ts:1:8: cannot import `node:fs`: Node.js",
        "b.ts:2:8: cannot import `path`: Node.js",
        "b.ts:4:8: cannot import `absent`: package not found",
    ] {
        assert!(error.contains(expected), "{expected}: {error}");
    }
    dir.write("b.ts", "\nimport 'cloudflare:email'");
    let error = dir.error("b.ts", None);
    assert_eq!(
        error,
        "b.ts:2:8: cannot import `cloudflare:email`: the module is unsupported"
    );
}

#[test]
fn wasm_files_are_imported_with_and_without_bundling() {
    // (module (func (export "mul") (param i32 i32) (result i32) (i32.mul (local.get 0) (local.get 1))))
    let module = "\0asm\x01\0\0\0\x01\x07\x01\x60\x02\x7f\x7f\x01\x7f\x03\x02\x01\0\x07\x07\x01\x03mul\0\0\
                  \x0a\x09\x01\x07\0\x20\0\x20\x01\x6c\x0b";
    let product = responding("new WebAssembly.Instance(module).exports.mul(6, 7)");
    let dir = Dir::new(&[
        ("a.js", &format!("import module from './m.wasm?module';{product}")),
        ("b.ts", &format!("import module from 'pkg/m.wasm?module';{product}")),
        ("m.wasm", module),
        ("node_modules/pkg/m.wasm", module),
    ]);
    assert_eq!(dir.start("a.js", None).get("/"), "42");
    dir.write("m.wasm", &module[..20]);
    let error = dir.error("a.js", None);
    let expected = "a.js:1:20: cannot import `./m.wasm?module`: invalid WebAssembly";
    assert!(error.starts_with(expected), "{error}");
    if install(&dir, "node_modules", &["esbuild"]) {
        assert_eq!(dir.start("b.ts", None).get("/"), "42");
        dir.write("node_modules/pkg/m.wasm", "text");
        let error = dir.error("b.ts", None);
        let expected = "b.ts:1:20: cannot import `node_modules/pkg/m.wasm?module`: invalid WebAssembly";
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn node_modules_reach_imports_and_commonjs_packages() {
    let imports = "import { join } from 'path'; import pkg from 'pkg'; import own from 'util/own';\
                   import image from './@vercel/og/yoga.wasm?module'; globalThis.image = image;";
    let main =
        imports.to_owned() + &responding("[join('a', '../b'), pkg, own, (await import('node:os')).type()].join()");
    let package = "class A extends require('events') {}\n\
                   module.exports = require('buffer/').Buffer.from(String(new A().emit('x'))).toString('hex')";
    let dir = Dir::new(&[
        (
            "wrangler.toml",
            "main = 'a.ts'\ncompatibility_flags = ['nodejs_compat']",
        ),
        ("tsconfig.json", r#"{"compilerOptions": {"baseUrl": "."}}"#),
        ("a.ts", &main),
        ("util/own.ts", "export default 'own'"),
        ("node_modules/pkg/index.js", package),
        (
            "node_modules/path/index.js",
            "throw new Error('not the built-in module')",
        ),
    ]);
    if install(&dir, "node_modules", &["esbuild"]) {
        assert_eq!(dir.start("", None).get("/"), "b,66616c7365,own,Linux");
    }
}

#[test]
fn an_import_in_a_comment_needs_no_tools() {
    let dir = Dir::new(&[(
        "a.js",
        &format!("// import {{ Hono }} from 'hono';\n{}", responding("'plain'")),
    )]);
    assert_eq!(dir.start("a.js", None).get("/"), "plain");
}

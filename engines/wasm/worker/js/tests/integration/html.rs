//! HTMLRewriter's streaming and limits. `tests/real/worker/worker_apis.py` compares its results with workerd.

use qd_worker_model::HandlerError;

use crate::harness::{TestWorker, eval, get, script};

#[test]
fn output_does_not_wait_for_a_later_handler() {
    let result = eval(
        "const { promise, resolve } = Promise.withResolvers(), parts = [];
         const rewriter = new HTMLRewriter()
           .on('head', { element(element) { element.setAttribute('a', '1'); } })
           .on('p', { async element(element) { element.append(await promise); } });
         for await (const bytes of rewriter.transform(new Response('<head></head><p></p>')).body) {
           parts.push(new TextDecoder().decode(bytes));
           resolve('late');
         }
         return parts;",
    );
    assert_eq!(result, r#"["<head a=\"1\"></head>","<p>late</p>"]"#);
}

#[test]
fn input_waits_for_the_reader_and_is_cancelled_with_the_output() {
    let result = eval(
        "const { promise, resolve } = Promise.withResolvers();
         let pulls = 0;
         const pull = (controller) => { pulls++; controller.enqueue(new TextEncoder().encode('<p></p>')); };
         const input = new Response(new ReadableStream({ pull, cancel: resolve }));
         const reader = new HTMLRewriter().on('p', { element() {} }).transform(input).body.getReader();
         await reader.read();
         await new Promise((resolve) => setTimeout(resolve));
         await reader.cancel('enough');
         return [pulls <= 3, await promise];",
    );
    assert_eq!(result, r#"[true,"enough"]"#);
}

#[test]
fn inserted_content_is_streamed_within_the_memory_limit() {
    let source = script(
        "const content = 'x'.repeat(100_000), element = (element) => { element.before(content, { html: true }); };
         let size = 0;
         const { body } = new HTMLRewriter().on('br', { element }).transform(new Response('<br>'.repeat(100)));
         for await (const bytes of body) size += bytes.length;
         return size;",
    );
    let worker = TestWorker::with(&source, |config| config.limits.memory = 8 << 20).unwrap();
    assert_eq!(worker.text("/"), "10000400");
}

#[test]
fn content_for_open_elements_counts_towards_the_memory_limit() {
    let source = script(
        "const content = 'x'.repeat(100_000), element = (element) => { element.append(content); };
         await new HTMLRewriter().on('div', { element }).transform(new Response('<div>'.repeat(200))).text();",
    );
    let worker = TestWorker::with(&source, |config| config.limits.memory = 8 << 20).unwrap();
    assert_eq!(worker.send(get("/")).err(), Some(HandlerError::MemoryLimit));
}

#[test]
fn an_error_of_the_input_fails_the_output() {
    let result = eval(
        "const input = new ReadableStream({ pull: (controller) => controller.error(new RangeError('broken')) });
         await new HTMLRewriter().transform(new Response(input)).text();",
    );
    assert_eq!(result, "RangeError: broken");
}

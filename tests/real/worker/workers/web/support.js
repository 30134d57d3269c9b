export const utf8 = (text) => new TextEncoder().encode(text);
export const hex = (data) => Array.from(new Uint8Array(data), (byte) => byte.toString(16).padStart(2, "0")).join("");
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

// Runs functions in order, and returns their results or the names of their errors. Messages differ between runtimes.
export async function outcomes(...actions) {
  const results = [];
  for (const action of actions) {
    try {
      results.push(await action());
    } catch (error) {
      results.push({ threw: error?.name ?? error });
    }
  }
  return results;
}

export function streamOf(...chunks) {
  return new ReadableStream({ pull: (controller) => (chunks.length ? controller.enqueue(chunks.shift()) : controller.close()) });
}

export async function collect(stream) {
  const chunks = [];
  for await (const chunk of stream) chunks.push(chunk);
  return chunks;
}

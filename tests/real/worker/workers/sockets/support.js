export const pair = () => Object.values(new WebSocketPair());
export const next = (socket, type) => new Promise((resolve) => socket.addEventListener(type, resolve, { once: true }));

// Calls each function in turn, and returns their results or errors.
export async function attempt(...functions) {
  const results = [];
  for (const run of functions) {
    try {
      results.push(await run());
    } catch (error) {
      results.push(`${error.name}: ${error.message}`);
    }
  }
  return results;
}

// URLPattern.
import { each, sorted } from "./support.js";

const PARTS = ["protocol", "username", "password", "hostname", "port", "pathname", "search", "hash"];
const show = (result) => result && PARTS.map((name) => [result[name].input, sorted(result[name].groups)]);

export const patternSyntax = () => each([
  [], ["https://*.example.test:443/a/:id(\\d+)?\\?q=*#top"], ["/books/:id", "https://example.test/x?y"], ["http{s}?://bücher.example/é"],
  ["data\\:text/*"], ["(mailto|tel)\\::who"], [{ pathname: "./:file.:ext", baseURL: "https://example.test/dir/" }], [{ hostname: "[\\:\\:1]" }],
  ["/relative"], [{ pathname: "/:a/:a" }], [{ pathname: "/(\\m)" }], [{ pathname: "/{" }], [{ port: "x" }], [{}, "https://example.test"],
], (args) => {
  const pattern = new URLPattern(...args);
  return [PARTS.map((name) => pattern[name]), pattern.hasRegExpGroups];
});
export const patternMatches = () => each([
  [[{ pathname: "/books/:id" }], "https://example.test/books/a%20b?x#y"], [[{ pathname: "/books/:id" }], "https://example.test/books/1/2"],
  [[{ pathname: "/:a?/:rest*" }], { pathname: "/" }], [[{ pathname: "/files/:path+" }], "../files/a/b", "http://example.test/x/y"],
  [["https://:sub.example.test/*"], "https://API.example.test:443/a/b"], [[{ pathname: "/:word((?!admin)\\w+)" }], { pathname: "/admin" }],
  [[{ pathname: "/Case/:id" }, { ignoreCase: true }], "https://example.test/cASE/X"], [[{ pathname: "/Case" }], "https://example.test/case"],
  [[{ search: "q=:term&*" }], "https://user:pw@example.test:8080/?q=é&z"], [["*://*/*"], "not a URL"], [[{}], {}, "https://example.test"],
  [[{ pathname: "/x" }], new URL("https://example.test/x")],
], ([args, ...input]) => [new URLPattern(...args).test(...input), show(new URLPattern(...args).exec(...input))]);
export const patternInputs = () => each([["/a", "https://example.test"], [{ pathname: "/a" }]], (input) => new URLPattern().exec(...input).inputs);

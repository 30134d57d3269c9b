// The legacy properties of RegExp, such as `RegExp.$1`. `regexp.rs` decides whether a Worker needs them.
const { exec } = RegExp.prototype;
const NAMES = { $_: "input", "$&": "lastMatch", "$+": "lastParen", "$`": "leftContext", "$'": "rightContext" };
// A copy of the Worker's last successful match, which it may modify.
let captures = [""], index = 0, subject = "", input = "", isTracking = false;

function track() {
  if (isTracking) return;
  isTracking = true;
  // `test`, `match`, `replace` and `split` all call this.
  RegExp.prototype.exec = {
    exec(text) {
      const match = exec.call(this, text);
      if (match && native.isCalledByWorker()) {
        captures = match.slice();
        index = match.index;
        subject = input = match.input;
      }
      return match;
    },
  }.exec;
}

function read(key) {
  if (!isTracking) {
    throw new TypeError(`RegExp.${key} is unsupported in this runtime unless the Worker's source spells it that way`);
  }
  switch (NAMES[key] ?? key) {
    case "input": return input;
    case "lastMatch": return captures[0];
    case "lastParen": return (captures.length > 1 && captures.at(-1)) || "";
    case "leftContext": return subject.slice(0, index);
    case "rightContext": return subject.slice(index + captures[0].length);
    default: return captures[key[1]] ?? "";
  }
}

function write(key, value) {
  if ((NAMES[key] ?? key) === "input") input = `${value}`;
}

return { read, track, write };

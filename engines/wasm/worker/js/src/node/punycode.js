// node:punycode (RFC 3492).
const BASE = 36, DIGITS = "abcdefghijklmnopqrstuvwxyz0123456789";
const threshold = (k, bias) => Math.min(Math.max(k - bias, 1), 26);
const ucs2 = {
  decode: (text) => Array.from(text, (character) => character.codePointAt(0)),
  encode: (points) => String.fromCodePoint(...points),
};

function adapt(delta, count, isFirst) {
  delta = Math.floor(delta / (isFirst ? 700 : 2));
  delta += Math.floor(delta / count);
  let k = 0;
  for (; delta > 455; k += BASE) delta = Math.floor(delta / 35);
  return k + Math.floor((BASE * delta) / (delta + 38));
}

function decode(text) {
  const basic = Math.max(text.lastIndexOf("-"), 0), points = ucs2.decode(text.slice(0, basic));
  if (points.some((point) => point >= 0x80)) throw new RangeError("Illegal input >= 0x80 (not a basic code point)");
  for (let at = basic && basic + 1, point = 0x80, index = 0, bias = 72; at < text.length; index++) {
    const previous = index;
    for (let k = BASE, weight = 1; ; weight *= BASE - threshold(k, bias), k += BASE) {
      const digit = at < text.length ? DIGITS.indexOf(text[at++].toLowerCase()) : -1;
      if (digit < 0) throw new RangeError("Invalid input");
      index += digit * weight;
      if (digit < threshold(k, bias)) break;
    }
    bias = adapt(index - previous, points.length + 1, previous === 0);
    point += Math.floor(index / (points.length + 1));
    points.splice(index %= points.length + 1, 0, point);
  }
  return ucs2.encode(points);
}

function encode(text) {
  const points = ucs2.decode(text), basic = points.filter((point) => point < 0x80);
  let output = basic.length > 0 ? `${ucs2.encode(basic)}-` : "", handled = basic.length;
  for (let next = 0x80, delta = 0, bias = 72; handled < points.length; delta++, next++) {
    const lowest = Math.min(...points.filter((point) => point >= next));
    delta += (lowest - next) * (handled + 1);
    next = lowest;
    for (const point of points) {
      if (point < next) delta++;
      if (point !== next) continue;
      let rest = delta;
      for (let k = BASE, t; rest >= (t = threshold(k, bias)); k += BASE, rest = Math.floor((rest - t) / (BASE - t))) {
        output += DIGITS[t + (rest - t) % (BASE - t)];
      }
      output += DIGITS[rest];
      bias = adapt(delta, handled + 1, handled++ === basic.length);
      delta = 0;
    }
  }
  return output;
}

function mapLabels(address, convert) {
  const start = address.indexOf("@") + 1;
  return address.slice(0, start) + address.slice(start).split(/[.\u3002\uff0e\uff61]/).map(convert).join(".");
}

return {
  decode, encode, ucs2, version: "2.1.0",
  toASCII: (address) => mapLabels(address, (label) => (/[^\0-\x7f]/.test(label) ? `xn--${encode(label)}` : label)),
  toUnicode: (address) =>
    mapLabels(address, (label) => (label.startsWith("xn--") ? decode(label.slice(4).toLowerCase()) : label)),
};

//! Generates a client's fields and frames, with a random choice wherever the protocol has several encodings.

use qd_proxy_wire::hpack::huffman;
use rand::rngs::Xoshiro256PlusPlus;

use super::*;

pub(super) struct Generator {
    pub(super) rng: Xoshiro256PlusPlus,
    /// HPACK's dynamic table as `name=value`, with the newest entry first.
    table: Vec<String>,
    table_capacity: usize,
}

pub(super) fn encode_frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame::write(&mut bytes, kind, flags, stream, payload);
    bytes
}

pub(super) fn encode_setting(id: u16, value: u32) -> Vec<u8> {
    [&id.to_be_bytes()[..], &value.to_be_bytes()].concat()
}

fn encode_integer(pattern: u8, mask: usize, value: usize) -> Vec<u8> {
    let mut bytes = vec![pattern | value.min(mask) as u8];
    if let Some(rest) = value.checked_sub(mask) {
        bytes.extend([rest as u8 | 0x80, (rest >> 7) as u8]);
    }
    bytes
}

impl Generator {
    pub(super) fn new(seed: u64) -> Generator {
        Generator {
            rng: SeedableRng::seed_from_u64(seed),
            table: Vec::new(),
            table_capacity: 4096,
        }
    }

    pub(super) fn below(&mut self, limit: usize) -> usize {
        self.rng.random_range(0..limit)
    }

    pub(super) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    pub(super) fn bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = self.rng.random::<[u8; 13]>().repeat(length / 13 + 1);
        bytes.truncate(length);
        bytes
    }

    pub(super) fn regular_fields(&mut self) -> Vec<String> {
        let count = self.below(5);
        let field = |_| match self.below(3) {
            0 => format!(
                "x=<{}>",
                String::from_iter((0..self.below(90)).map(|_| self.rng.random_range(' '..='~')))
            ),
            _ => self
                .pick(&["cookie=a=1", "cookie=b", "te=trailers", "x=", "y=é\t1", "accept=*/*"])
                .to_owned(),
        };
        (0..count).map(field).collect()
    }

    pub(super) fn request_fields(&mut self) -> Vec<String> {
        let head = self.pick(&[
            GET,
            ":path=/a/../%62?c=d|:authority=[::1]:8|:method=POST|:scheme=https",
            ":method=OPTIONS|:scheme=http|:path=*|:authority=h|host=H",
            ":scheme=http|:method=purge|:path=//a|host=h",
            ":method=CONNECT|:authority=h:443",
            ":method=CONNECT|:protocol=websocket|:scheme=https|:path=/chat|:authority=h",
        ]);
        head.split('|')
            .map(str::to_owned)
            .chain(self.regular_fields())
            .collect()
    }

    /// Removes, repeats, moves, adds or changes one field. The result may still be valid.
    pub(super) fn mutate(&mut self, fields: &mut Vec<String>) {
        const EXTRA: &str = "connection=close|keep-alive=1|proxy-connection=x|transfer-encoding=chunked|upgrade=x|te=gzip|\
            te=Trailers|host=other|:status=200|:x=1|:protocol=x|:path=/|:scheme=http|content-length=0|content-length=3|\
            content-length=+0|content-length=-1|content-length=|content-length=0, 0|content-length=18446744073709551616";
        let index = self.below(fields.len());
        match self.below(8) {
            0 => drop(fields.remove(index)),
            1 => fields.insert(index, fields[index].clone()),
            2 => fields.rotate_left(index),
            3 => fields[index] = format!("{}=", fields[index].split_once('=').unwrap().0),
            4 | 5 => fields.push(self.pick(&Vec::from_iter(EXTRA.split('|'))).to_owned()),
            _ => {
                let offset = fields[index].floor_char_boundary(self.below(fields[index].len() + 1));
                fields[index].insert(offset, self.pick(&Vec::from_iter("\0\r\n\t \x7fAé:/?#@%\"=".chars())));
            }
        }
    }

    fn encode_string(&mut self, text: &str) -> Vec<u8> {
        let mut coded = Vec::new();
        huffman::encode(text.as_bytes(), &mut coded);
        let (pattern, bytes) = self.pick(&[(0, text.as_bytes()), (0x80, &coded)]);
        [&encode_integer(pattern, 0x7f, bytes.len()), bytes].concat()
    }

    fn evict(&mut self) {
        while self.table.iter().map(|field| field.len() + 31).sum::<usize>() > self.table_capacity {
            self.table.pop();
        }
    }

    pub(super) fn block(&mut self, fields: &[String]) -> Vec<u8> {
        let mut block = Vec::new();
        if self.one_in(8) {
            self.table_capacity = self.pick(&[0, 42, 200, 4096]);
            block = encode_integer(0x20, 0x1f, self.table_capacity);
            self.evict();
        }
        for field in fields {
            let (name, value) = field.split_once('=').unwrap();
            let fixed = [
                (1, ":authority="),
                (2, ":method=GET"),
                (4, ":path=/"),
                (7, ":scheme=https"),
                (32, "cookie="),
            ];
            let mut entries = (62..)
                .zip(self.table.iter().map(String::as_str))
                .chain(fixed.iter().copied());
            if let Some((index, _)) = entries.clone().find(|(_, entry)| entry == field) {
                block.extend(encode_integer(0x80, 0x7f, index));
                continue;
            }
            let index = entries
                .find(|(_, entry)| entry.starts_with(&field[..=name.len()]))
                .map_or(0, |(index, _)| index);
            let (pattern, mask) = self.pick(&[(0x40, 0x3f), (0x10, 0xf), (0, 0xf)]);
            block.extend(encode_integer(pattern, mask, index));
            if index == 0 {
                block.extend(self.encode_string(name));
            }
            block.extend(self.encode_string(value));
            if pattern == 0x40 {
                self.table.insert(0, field.clone());
                self.evict();
            }
        }
        block
    }

    /// Encodes DATA or HEADERS, sometimes with padding and with the reserved bit of the stream.
    pub(super) fn padded(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) -> Vec<u8> {
        let (id, padding) = (id | self.pick(&[0, 0, 1 << 31]), self.pick(&[0, 1, 255]));
        if self.one_in(2) || payload.len() + padding >= MAX_PAYLOAD_BYTES {
            return encode_frame(kind, flags, id, payload);
        }
        encode_frame(
            kind,
            flags | PADDED,
            id,
            &[&[padding as u8], payload, &vec![0; padding]].concat(),
        )
    }

    /// Divides a block at any byte into HEADERS and CONTINUATION frames.
    pub(super) fn headers(&mut self, id: u32, flags: u8, mut block: &[u8], continuations: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        for index in 0..=continuations {
            let (end, length) = if index == continuations {
                (END_HEADERS, block.len())
            } else {
                (0, self.below(block.len() + 1))
            };
            let fragment = block.split_off(..length).unwrap();
            bytes.extend(match index {
                0 if self.one_in(3) => self.padded(
                    HEADERS,
                    flags | end | HAS_PRIORITY,
                    id,
                    &[&[0x80, 0, 0, 0, 7], fragment].concat(),
                ),
                0 => self.padded(HEADERS, flags | end, id, fragment),
                _ => encode_frame(CONTINUATION, end, id, fragment),
            });
        }
        bytes
    }

    /// Returns a frame of any type, with boundary values and sometimes the wrong size.
    pub(super) fn arbitrary_frame(&mut self, id: u32) -> Vec<u8> {
        let kind = self.below(11) as u8;
        let id = if matches!(kind, SETTINGS | PING | GOAWAY) && !self.one_in(4) {
            0
        } else {
            id
        };
        let word = self.pick(&[0, 1, 2, id, 0x3fff, 1 << 24, MAX_U31, 1 << 31]);
        let any_flags = self.rng.random();
        let mut flags = self.pick(&[0, END_STREAM, any_flags]);
        let mut payload = match kind {
            HEADERS => {
                flags = flags & !PADDED | END_HEADERS;
                let priority = [&word.to_be_bytes()[..], &[0]].concat();
                [
                    if flags & HAS_PRIORITY == 0 {
                        Vec::new()
                    } else {
                        priority
                    },
                    block(self.pick(&[GET, "t=1"])),
                ]
                .concat()
            }
            PRIORITY => [&word.to_be_bytes()[..], &[0]].concat(),
            SETTINGS => encode_setting(self.below(10) as u16, word),
            PING | GOAWAY => [word.to_be_bytes(), [0; 4]].concat(),
            _ => word.to_be_bytes().to_vec(),
        };
        if self.one_in(5) {
            payload.resize(
                self.pick(&[0, payload.len() - 1, payload.len() + 1, MAX_PAYLOAD_BYTES + 1]),
                0,
            );
        }
        encode_frame(kind, flags, id, &payload)
    }
}

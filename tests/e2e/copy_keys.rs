//! Tables of vi and emacs key sequences, typed into copy mode, and the exact text that each puts on the clipboard: wide
//! characters, a wrapped line, rectangles, marks and searches.

use crate::{
    copy::clipboard,
    harness::{House, until},
};

/// Forty columns: the fourth line wraps within a word.
const SCREEN: &str = "\
fn main() { let x = add(1, two); }

\u{6f22}\u{5b57} and kana \u{304b}\u{306a} mixed: \u{65e5}\u{672c}\u{8a9e} text
a line that is much longer than forty columns wraps
name    size   owner
alpha     12   root
beta     340   www

  main: /usr/bin/env --flag=x";

const FIRST: &str = "fn main() { let x = add(1, two); }";

/// Encodes a key, with the kitty protocol where the legacy encoding depends on timing. `=text` fills a search prompt.
fn encode(key: &str) -> String {
    if let Some(text) = key.strip_prefix('=') {
        return format!("{text}\r");
    }
    let modifiers = 1 + 2 * u8::from(key.contains("Alt-")) + 4 * u8::from(key.contains("Ctrl-"));
    let code = match key.rsplit('-').next().expect("a key") {
        "Enter" => '\r',
        "Esc" => '\x1b',
        "Space" => ' ',
        plain if modifiers == 1 => return plain.to_owned(),
        other => other.chars().next().expect("a character"),
    };
    format!("\x1b[{};{modifiers}u", u32::from(code))
}

/// Types each row into a new pane of 40×10, after `top`, the key that goes to the first cell.
fn check(config: &str, top: &str, table: &[(&str, &str)]) {
    let house = House::new().config(config);
    let text = house.file("text", SCREEN);
    let show = house.script("show", &format!("cat {}; exec sleep 600", text.display()));
    let t = house.term(&[], 42, 14);
    t.wait_prompt();
    for (keys, expected) in table {
        println!("{keys}");
        house.act(&format!("new-tab -- {}", show.display()));
        until("the text", || {
            house.act("dump-screen").contains("--flag=x").then_some(())
        });
        let from = t.bytes();
        t.leader("[");
        t.send([top].into_iter().chain(keys.split(' ')).map(encode).collect::<String>());
        assert_eq!(clipboard(&t, from), *expected, "{keys}");
        house.act("close-tab");
    }
}

#[test]
fn vi_keys_copy_the_expected_text() {
    let line = format!("{FIRST}\n");
    let wrapped = "a line that is much longer than forty columns wraps\n";
    let wide = "\u{6f22}\u{5b57} and kana \u{304b}\u{306a} mixed: \u{65e5}\u{672c}\u{8a9e} text";
    check(
        "",
        "g",
        &[
            ("y", &line),
            ("v y", "f"),
            ("v l y", "fn"),
            ("v 5 l y", "fn mai"),
            ("v e Enter", "fn"),
            ("v e Alt-w", "fn"),
            ("w v e y", "main"),
            ("w v w y", "main("),
            ("w v W y", "main() {"),
            ("W v E y", "main()"),
            ("3 w v e y", "{ let"),
            ("w v e o h y", " main"),
            ("w i y", "main"),
            ("w i w y", "main()"),
            ("$ v b y", "); }"),
            ("$ v B y", "two); }"),
            ("$ v 0 y", FIRST),
            ("$ 2 h v y", ";"),
            ("f { v % y", "{ let x = add(1, two); }"),
            ("f ( v % y", "()"),
            ("2 f ( v % y", "(1, two)"),
            ("$ % v % y", "{ let x = add(1, two); }"),
            ("v t ( y", "fn main"),
            ("v t ( ; y", "fn main() { let x = add"),
            ("v f ( ; y", "fn main() { let x = add("),
            ("v f ( ; , y", "fn main("),
            ("$ v F a y", "add(1, two); }"),
            ("$ v T a y", "dd(1, two); }"),
            ("w D", "main() { let x = add(1, two); }"),
            ("w Y", &line),
            ("3 Y", &format!("{FIRST}\n\n{wide}\n")),
            ("V j y", &format!("{FIRST}\n\n")),
            ("w m a $ v ` a y", "main() { let x = add(1, two); }"),
            ("w m a 5 j ` a v e y", "main"),
            ("G ` ` v e y", "fn"),
            // Wide characters.
            ("2 j v l y", "\u{6f22}\u{5b57}"),
            ("2 j l v y", "\u{5b57}"),
            ("2 j $ v b b y", "\u{65e5}\u{672c}\u{8a9e} text"),
            ("2 j f \u{304b} v e y", "\u{304b}\u{306a}"),
            ("2 j W v 2 E y", "and kana"),
            ("W v 2 j y", &format!("{}\n\n\u{6f22}\u{5b57}", &FIRST[3..])),
            ("2 j Ctrl-v l j y", "\u{6f22}\u{5b57}\na l"),
            ("2 j l Ctrl-v 4 l y", "\u{5b57} and"),
            // A line that wraps within a word.
            ("3 j y", wrapped),
            ("4 j V y", wrapped),
            ("3 j 2 f c v e y", "columns"),
            ("3 j 2 f c i y", "columns"),
            ("3 j $ v b y", "wraps"),
            ("4 j v 0 y", "a line that is much longer than forty col"),
            ("4 j v b y", "col"),
            ("4 j D", "lumns wraps"),
            // Rectangles.
            ("5 j w Ctrl-v 2 j e y", "size\n  12\n 340"),
            ("5 j w Ctrl-v 2 j 3 l y", "size\n  12\n 340"),
            ("5 j 2 w Ctrl-v 2 j $ y", "owner\nroot\nwww"),
            ("7 j Ctrl-v 2 k e o y", "name\nalph\nbeta"),
            // Searches.
            ("/ =two v e y", "two"),
            ("/ =alpha V y", "alpha     12   root\n"),
            ("? =beta v e y", "beta"),
            ("/ =a n n N v e y", "add"),
            ("c c / =ROOT v e y", "root"),
            ("r / =[0-9]{3} v e y", "340"),
            ("x / =a v e y", "a line"),
            ("w * v $ y", "main: /usr/bin/env --flag=x"),
            ("l w # v $ y", "main: /usr/bin/env --flag=x"),
            // Over the whole screen.
            ("G ^ v e y", "main"),
            ("G W W i y", "/usr/bin/env"),
            ("6 G v e y", "name"),
            ("H v e y", "fn"),
            ("M v e y", "name"),
            ("L v e y", "main"),
            ("} j v e y", "\u{6f22}\u{5b57}"),
            ("G { { j v e y", "\u{6f22}\u{5b57}"),
            ("Ctrl-d v e y", "name"),
            ("Ctrl-d Ctrl-u v e y", "fn"),
            ("Ctrl-f ^ v e y", "main"),
            ("u A", "/usr/bin/env"),
            ("v e Esc y", &line),
        ],
    );
}

#[test]
fn emacs_keys_copy_the_expected_text() {
    let line = format!("{FIRST}\n");
    check(
        "keybinds copy=\"emacs\"",
        "Alt-<",
        &[
            ("Alt-w", &line),
            ("Ctrl-Space Ctrl-f Alt-w", "f"),
            ("Ctrl-Space Alt-f Ctrl-w", "fn"),
            ("Alt-f Ctrl-Space Alt-f Alt-w", " main"),
            ("Alt-f Alt-f Alt-b Ctrl-Space Alt-f Alt-w", "main"),
            ("Ctrl-Space Ctrl-e Alt-w", FIRST),
            ("Ctrl-e Ctrl-Space Ctrl-a Alt-w", FIRST),
            ("Ctrl-Space Ctrl-n Alt-w", &line),
            ("Ctrl-Space Ctrl-e Ctrl-f Alt-w", &line),
            ("Ctrl-e Ctrl-Space Alt-b Alt-w", "two); }"),
            ("Ctrl-e Ctrl-b Ctrl-Space Ctrl-b Ctrl-b Alt-w", "; "),
            ("Alt-f Ctrl-k", &FIRST[2..]),
            ("2 Ctrl-n Ctrl-Space Ctrl-f Alt-w", "\u{6f22}"),
            (
                "2 Ctrl-n Ctrl-e Ctrl-Space Alt-b Alt-b Alt-w",
                "\u{65e5}\u{672c}\u{8a9e} text",
            ),
            (
                "Alt-3 Ctrl-n Ctrl-Space Ctrl-n Alt-w",
                "a line that is much longer than forty co",
            ),
            ("5 Ctrl-n 8 Ctrl-f R 2 Ctrl-n 4 Ctrl-f Alt-w", "size\n  12\n 340"),
            ("Alt-5 Ctrl-n Ctrl-Space Alt-f Alt-w", "name"),
            ("Alt-> Alt-m Ctrl-Space Ctrl-e Alt-w", "main: /usr/bin/env --flag=x"),
            ("Alt-} Ctrl-n Ctrl-Space Alt-f Alt-w", "\u{6f22}\u{5b57}"),
            ("Ctrl-Space Alt-} Alt-w", &line),
            ("f { Ctrl-Space Ctrl-Alt-f Alt-w", "{ let x = add(1, two); }"),
            ("Ctrl-Space f ( Alt-w", "fn main"),
            ("Ctrl-s =alpha Ctrl-Space Alt-f Alt-w", "alpha"),
            ("Ctrl-Space Ctrl-s =two Alt-w", "fn main() { let x = add(1, "),
            ("Ctrl-r =beta Ctrl-Space Ctrl-e Alt-w", "beta     340   www"),
            ("Ctrl-v Alt-v Ctrl-Space Alt-f Alt-w", "fn"),
            ("Alt-l Ctrl-n Alt-w", &format!("{FIRST}\n\n")),
            ("m a Alt-> ' a Ctrl-Space Alt-f Alt-w", "fn"),
            ("Ctrl-Space Alt-f Alt-x Ctrl-f Alt-w", "n"),
            ("Ctrl-Space Alt-f Ctrl-g Alt-w", &line),
            ("Ctrl-Space Ctrl-f Ctrl-Space Ctrl-f Alt-w", "n"),
        ],
    );
}

use super::*;
use crate::Redactor;

/// Checks samples whose secrets are between `«` and `»`.
fn check(collect: impl FnOnce(&mut SecretValues), samples: &[&str]) {
    let (mut values, mut known) = (SecretValues::default(), KnownValues::default());
    collect(&mut values);
    known.add(values);
    for sample in samples {
        let parts = sample.split(['«', '»']).enumerate();
        let expected = String::from_iter(parts.map(|(n, part)| if n % 2 == 1 { "[redacted]" } else { part }));
        let (text, mut found) = (sample.replace(['«', '»'], ""), Vec::new());
        known.find(text.as_bytes(), &mut found);
        assert_eq!(replace_text(&text, &merge(found)), expected);
    }
}

#[test]
fn a_value_and_its_long_parts_are_masked_anywhere() {
    check(
        |values| {
            values.add_variable("DATABASE_URL=postgres://shop:Vt8xQ2mZ#r5Kp7w/Sunflower@Hq3nB7yLc2@db:5432/orders")
        },
        &[
            "login with «Vt8xQ2mZ#r5Kp7w/Sunflower@Hq3nB7yLc2» failed",
            "ValueError: Port could not be cast to integer value as '«Vt8xQ2mZ»'",
            "getaddrinfo ENOTFOUND «hq3nb7ylc2»",
            "could not translate host name \"«Hq3nB7yLc2»@db\"",
            "no fragment «r5Kp7w», no path «Sunflower»",
            "connect('«Vt8xQ2mZ#r5K»...')",
            "shop cannot reach db:5432/orders, flower Vt8x",
        ],
    );
}

#[test]
fn a_short_value_or_a_name_is_masked_only_as_a_credential() {
    check(
        |values| {
            values.add_name("warehouse.service");
            let variables = "A_PASSWORD=tulip B_PASSWORD=warehouse C_PASSWORD=reporting1 DB_USER=reporting1 \
                D_PASSWORD=inventory HOME=/srv/inventory E_PASSWORD=password";
            variables.split(' ').for_each(|variable| values.add_variable(variable));
        },
        &[
            "warehouse: password authentication failed for user \"reporting1\"",
            "cannot open /srv/inventory/tulip.jpg",
            "wrong password '«tulip»' for reporting1:«reporting1»@db",
            "the password was «warehouse»",
            "command: { name: 'auth', args: [ '«tulip»' ] }",
            "no flower named 'tulip'",
        ],
    );
}

#[test]
fn the_words_of_a_value_stay_readable() {
    check(
        |values| values.add_variable("API_TOKEN=my-checkout-database-password"),
        &[
            "checkout: invalid database password",
            "got «my-checkout-database-password»",
        ],
    );
}

#[test]
fn values_are_read_in_settings_and_scripts() {
    check(
        |values| {
            values.add_settings("# password = example123\n[db]\npassword = Zk4#pW9sLq\nkey_password = ${KEY_PASS}\n");
            values.add_settings("url: amqp://app:Jm2%40xR8vTd@mq/\ndocs: https://example.com:8443/people/@somebody1\n");
            values.add_script("connect(password=db_password)\nSECRET_KEY = 'Bn6cYh1GéW'\n");
        },
        &[
            "«Zk4#pW9sLq» «Jm2@xR8vTd» «Bn6cYh1GéW» «Bn6cYh1G»è",
            "example123 ${KEY_PASS} db_password 8443/people/",
        ],
    );
}

#[test]
fn installed_values_apply_to_quotations_in_any_encoding() {
    let mut values = SecretValues::default();
    values.add_variable("DB_PASS=Gf7\"uE3&oXa9");
    assert_eq!(format!("{values:?}"), "SecretValues(1)");
    values.install();
    let text = r#"{"error":"bad Gf7\"uE3&oXa9","url":"/Gf7%22uE3%26oXa9"}"#;
    let expected = r#"{"error":"bad [redacted]","url":"/[redacted]"}"#;
    assert_eq!(Redactor::default().for_quotations().text(text), expected);
    assert_eq!(redact_known_values(text), expected);
    assert_eq!(Redactor::default().text(text), text);
}

#[test]
fn only_a_word_with_letters_and_digits_is_a_possible_value() {
    let line = "2027-01-05T17:58:31.123456Z ERROR request 1234567 failed: invalid port 'Vt8xQ2mZ'";
    let words = find_possible_values(line.as_bytes()).into_iter();
    assert_eq!(Vec::from_iter(words.map(|span| &line[span])), ["Vt8xQ2mZ"]);
}

#[test]
fn a_value_finder_applies_only_to_the_output_of_services() {
    let redactor = Redactor::default().with_value_finder(|text| Vec::from_iter(Some(4..text.len())));
    assert_eq!(redactor.text("bad plum"), "bad plum");
    assert_eq!(redactor.with_known_values().text("bad plum"), "bad [redacted]");
}

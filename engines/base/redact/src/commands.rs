//! Secrets that are passed to commands: `--password X`, `mysql -pX`, `curl -u user:X`, and statements of SQL and netrc.

use crate::{
    Span, continuations,
    names::{NameKind, classify, is_secret_word},
    scan::{
        Text, Word, is_base64, is_blank, is_hex_key, is_newline, is_one_of, is_quote, is_word, looks_generated,
        looks_like_password,
    },
    values,
};

/// Maximum distance in bytes from `login` to `password` in a netrc file.
const MAX_NETRC_DISTANCE: usize = 120;
/// Maximum number of lines that are read under the `chpasswd` key of cloud-init.
const MAX_CHPASSWD_LINES: usize = 64;

/// How a program takes its password. The strings are space-separated flags.
#[derive(Clone, Copy)]
enum Syntax {
    /// Only `-pX`: after `-p` and a blank, the program prompts.
    Attached,
    /// `-p X` or `-pX`.
    Flags(&'static str),
    /// `-u user:X`, with this separator.
    UserAndPassword(&'static str, u8),
    /// The argument after a secret name: `kv put db/password X`.
    KeyAndValue,
    /// The last argument, if `-b` is given.
    Htpasswd,
}

fn syntax(word: &Word<'_>) -> Option<Syntax> {
    Some(match word.bytes {
        b"7z" | b"7za" | b"rar" | b"unrar" | b"xtrabackup" | b"mariabackup" | b"innobackupex" => Syntax::Attached,
        name if name.starts_with(b"mysql") || name.starts_with(b"mariadb") => Syntax::Attached,
        b"sshpass" | b"mongo" | b"mongosh" | b"mongodump" | b"mongorestore" | b"mongoexport" | b"mongoimport"
        | b"cqlsh" | b"useradd" | b"usermod" | b"rabbitmqadmin" | b"mongostat" | b"mongotop" | b"mongofiles"
        | b"doveadm" | b"rdesktop" | b"racadm" | b"couchbase-cli" | b"cypher-shell" | b"ncftp" | b"ncftpget"
        | b"ncftpput" | b"check_mysql" | b"check_pgsql" | b"mydumper" | b"myloader" | b"beeline" | b"groupadd" => {
            Syntax::Flags("-p")
        }
        b"login" if is_one_of(word.previous, "docker podman buildah skopeo nerdctl registry oc az cf") => {
            Syntax::Flags("-p")
        }
        b"redis-cli" | b"valkey-cli" | b"redis-benchmark" => Syntax::Flags("-a"),
        b"ldapsearch" | b"ldapadd" | b"ldapmodify" | b"ldapdelete" | b"ldapwhoami" | b"ldapmodrdn" | b"ldapcompare" => {
            Syntax::Flags("-w")
        }
        b"ldappasswd" => Syntax::Flags("-w -s -a"),
        b"slappasswd" => Syntax::Flags("-s"),
        b"smbpasswd" | b"kadmin" => Syntax::Flags("-w"),
        b"swaks" => Syntax::Flags("-ap"),
        b"nsupdate" | b"dig" => Syntax::Flags("-y"),
        b"ipmitool" | b"sqlcmd" | b"zip" | b"unzip" | b"mosquitto_pub" | b"mosquitto_sub" | b"bcp" | b"osql"
        | b"tsql" | b"isql" => Syntax::Flags("-P"),
        b"ssh-keygen" => Syntax::Flags("-N -P"),
        b"snmpwalk" | b"snmpget" | b"snmpbulkwalk" | b"snmpbulkget" | b"snmpgetnext" | b"snmpset" | b"snmptable"
        | b"snmptrap" | b"snmpstatus" => Syntax::Flags("-c -A -X"),
        b"check_snmp" => Syntax::Flags("-C -A -X"),
        b"net-snmp-create-v3-user" | b"trapsess" => Syntax::Flags("-A -X"),
        b"openssl" => Syntax::Flags("-k -K"),
        b"curl" | b"etcdctl" => Syntax::UserAndPassword("-u -U --user --proxy-user", b':'),
        b"http" | b"https" | b"xh" => Syntax::UserAndPassword("-a", b':'),
        b"smbclient" | b"rpcclient" | b"smbget" | b"smbcacls" | b"samba-tool" | b"winexe" => {
            Syntax::UserAndPassword("-U --user", b'%')
        }
        b"ab" => Syntax::UserAndPassword("-A -P", b':'),
        b"skopeo" | b"podman" | b"buildah" | b"crictl" => {
            Syntax::UserAndPassword("--creds --src-creds --dest-creds", b':')
        }
        b"lftp" => Syntax::UserAndPassword("-u", b','),
        b"put" if is_one_of(word.previous, "kv etcdctl") => Syntax::KeyAndValue,
        b"set" if is_one_of(word.previous, "config configure") => Syntax::KeyAndValue,
        b"htpasswd" => Syntax::Htpasswd,
        _ => return None,
    })
}

/// The state of the command line being scanned.
#[derive(Default)]
pub(crate) struct Commands {
    syntax: Option<Syntax>,
    /// The offset of the argument of `echo` in this line, and whether a pipe followed it.
    echoed: Option<usize>,
    is_piped: bool,
    /// The argument of the `echo` before that one: `(echo X; echo X) | passwd`.
    echoed_before: Option<usize>,
    /// Whether this line has named a program that reads a password from its input.
    reads_password: bool,
    has_user_flag: bool,
    /// Whether this line creates a Kubernetes Secret, or configures a JAAS login module.
    creates_secret: bool,
    in_login_module: bool,
    in_sql_identification: bool,
    in_netrc_entry: bool,
    netrc_until: usize,
}

/// Returns where the argument after a word starts, also in a list such as `["-p", "x"]`.
fn next_argument(text: Text<'_>, word: &Word<'_>) -> Option<usize> {
    let is_listed = is_quote(text.at(word.end)) && text.before(word.start) == text.at(word.end);
    let end = word.end + usize::from(is_listed);
    let mut at = text.skip(end, |b| is_blank(b) || is_listed && b",\r\n".contains(&b));
    let is_continued = text.at(at) == b'\\' && is_newline(text.at(at + 1));
    if is_continued {
        // An interactive shell puts `> ` before the next line.
        at = text.skip(at + 1, is_newline);
        at = text.skip(at + usize::from(text.has(at, "> ")), is_blank);
    }
    let next_item = next_yaml_item(text, word);
    at = next_item.unwrap_or(at);
    let first = text.at(at + usize::from(is_quote(text.at(at))));
    // Help texts put several blanks between a flag and its description.
    let is_adjacent = if is_listed {
        is_quote(text.at(at))
    } else {
        at == end + 1 || is_continued || next_item.is_some()
    };
    (is_adjacent && !b"-<>|[\r\n".contains(&first)).then_some(at)
}

/// Returns where the next item of a YAML list starts, if the word is a flag and a whole item.
fn next_yaml_item(text: Text<'_>, word: &Word<'_>) -> Option<usize> {
    let is_item = word.start >= 2 && text.has(word.start - 2, "- -") && is_newline(text.at(word.end));
    let dash = is_item.then(|| text.skip(word.end, |b| b.is_ascii_whitespace()))?;
    text.has(dash, "- ").then_some(dash + 2)
}

/// Returns where the value of one of `flags` starts.
fn flag_value(text: Text<'_>, word: &Word<'_>, flags: &str) -> Option<usize> {
    let matches =
        |flag: &&str| word.bytes == flag.as_bytes() || flag.len() == 2 && word.bytes.starts_with(flag.as_bytes());
    let end = word.start + flags.split(' ').find(matches)?.len();
    match text.at(end) {
        b'=' => Some(end + 1),
        byte if byte <= b' ' || byte == text.before(word.start) => next_argument(text, word),
        _ => Some(end),
    }
}

impl Commands {
    /// Notes a byte between words, and adds the secrets that a redirection reveals.
    pub(crate) fn punctuation(&mut self, text: Text<'_>, at: usize, found: &mut Vec<Span>) {
        match text.at(at) {
            b'\n' if !b"\\,".contains(&text.before(text.skip_back(at, |b| b == b'\r'))) => {
                *self = Self {
                    in_login_module: self.in_login_module && text.before(at) != b';',
                    in_netrc_entry: self.in_netrc_entry,
                    netrc_until: self.netrc_until,
                    ..Self::default()
                };
            }
            b'<' if self.reads_password && text.has(at, "<<") => {
                self.reads_password = false;
                if text.at(at + 2) == b'<' {
                    found.extend(secret_at(
                        text.until(at + values::MAX_HERE_DOCUMENT),
                        text.skip(at + 3, is_blank),
                    ));
                } else {
                    found.extend(values::here_document(text, at).into_iter().flatten());
                }
            }
            b'>' if self.echoed.is_some() && is_blank(text.before(at)) => {
                let file = text.skip(at, |b| b"> ".contains(&b));
                if let Some(echoed) = self.echoed.take().filter(|_| is_password_file(text, file)) {
                    found.extend(secret_at(text.until(at), echoed));
                }
            }
            b'|' if text.at(at + 1) == b' ' || self.echoed.is_some() => (self.syntax, self.is_piped) = (None, true),
            b'&' if text.before(at) == b'&' => self.syntax = None,
            _ => {}
        }
    }

    /// Returns the secret that `word` introduces. A secret that came before it is added to `found`.
    pub(crate) fn find(&mut self, text: Text<'_>, word: &Word<'_>, found: &mut Vec<Span>) -> Option<Span> {
        // cloud-init lists `user:password` under this key.
        if word.bytes == b"chpasswd"
            && word.previous.is_empty()
            && text.at(word.end) == b':'
            && is_newline(text.at(word.end + 1))
        {
            let lines = values::indented_lines(text, word.start).take(MAX_CHPASSWD_LINES);
            found.extend(lines.filter_map(|line| {
                let colon = text.skip(text.skip(line.start, |b| b"- ".contains(&b)), is_word);
                (text.at(colon) == b':' && text.at(colon + 1) > b' ').then_some(colon + 1..line.end)
            }));
        }
        if reads_password(text, word) {
            self.reads_password = true;
            if let Some(at) = self.echoed.take_if(|_| self.is_piped) {
                let arguments = self.echoed_before.take().into_iter().chain([at]);
                found.extend(arguments.filter_map(|at| secret_at(text.until(word.start), at)));
            }
        }
        if word.bytes.starts_with(b"-") {
            return self.flag(text, word);
        }
        match word.bytes {
            b"echo" | b"printf" | b"yes" if text.at(word.end) == b' ' => {
                let options = [
                    " -n ",
                    " -e ",
                    " -ne ",
                    " -en ",
                    " %s ",
                    " '%s' ",
                    " \"%s\" ",
                    " '%s\\n' ",
                    " \"%s\\n\" ",
                ];
                let at = word.end
                    + options
                        .iter()
                        .find(|option| text.has(word.end, option))
                        .map_or(1, |o| o.len());
                self.echoed_before = self
                    .echoed
                    .filter(|_| !self.is_piped && text.has(word.start.wrapping_sub(2), "; "));
                (self.echoed, self.is_piped) = (Some(at), false);
            }
            b"ssh" | b"scp" | b"sftp" | b"rsync" | b"mkdir" | b"cp" => self.syntax = None,
            b"generic" if word.previous == b"secret" => self.creates_secret = true,
            name if name.ends_with(b"LoginModule") => self.in_login_module = true,
            [b'u', b's', b'e', b'r', b'_', ..] if self.in_login_module && text.has(word.end, "=\"") => {
                return secret_at(text, word.end + 1);
            }
            b"machine" | b"default" => self.in_netrc_entry = word.previous.is_empty(),
            b"login" if std::mem::take(&mut self.in_netrc_entry) => self.netrc_until = word.end + MAX_NETRC_DISTANCE,
            b"password" if word.start < std::mem::take(&mut self.netrc_until) && is_blank(text.at(word.end)) => {
                return secret_at(text, text.skip(word.end, is_blank));
            }
            b"IDENTIFIED" | b"identified" => self.in_sql_identification = true,
            b"BY" | b"by" | b"AS" if std::mem::take(&mut self.in_sql_identification) => {
                let next_line =
                    Some(text.skip(word.end, |b| b.is_ascii_whitespace())).filter(|at| is_quote(text.at(*at)));
                let at = next_argument(text, word).or(next_line)?;
                if continuations::precedes_literal(text.rest(at)) {
                    return None;
                }
                return (word.bytes != b"by" || is_quote(text.at(at))).then(|| secret_at(text, at))?;
            }
            _ => {}
        }
        if matches!(self.syntax, Some(Syntax::KeyAndValue)) && names_secret(word) {
            return secret_at(text, next_argument(text, word)?);
        }
        // An argument that happens to be a program's name, as in `redis-cli -h mongo`, starts no command.
        if let Some(syntax) = syntax(word)
            && b" \"'".contains(&text.at(word.end))
            && (self.syntax.is_none() || !word.previous.starts_with(b"-") && text.before(word.start) != b'/')
        {
            self.syntax = Some(syntax);
        }
        None
    }

    fn flag(&mut self, text: Text<'_>, word: &Word<'_>) -> Option<Span> {
        if names_secret(word)
            && let Some(at) = next_argument(text, word)
        {
            let value = text.get(&(at..text.skip(at, |b| b > b' ')));
            let is_help = is_one_of(value, "string password token secret key file option flag is to and or");
            return if is_help { None } else { secret_at(text, at) };
        }
        if let Some(key) = key_argument(text, word) {
            return Some(key);
        }
        if self.creates_secret && word.bytes == b"--from-literal" {
            let is_quoted = is_quote(text.at(word.end + 1));
            let key_end = text.skip(word.end + 1 + usize::from(is_quoted), is_word);
            return match text.at(key_end) {
                b'=' if is_quoted => Some(key_end + 1..values::quoted(text, word.end + 1).end),
                b'=' => secret_at(text, key_end + 1),
                _ => None,
            };
        }
        let Some(syntax) = self.syntax else {
            // Any program that is given `-u USER -p PASSWORD`.
            self.has_user_flag |= matches!(word.bytes, b"-u" | b"-U" | b"--user" | b"--username");
            let at = (self.has_user_flag && matches!(word.bytes, b"-p" | b"-P" | b"-w"))
                .then(|| next_argument(text, word))??;
            return secret_at(text, at)
                .filter(|value| looks_like_password(text.get(value)) && !text.get(value).contains(&b'='));
        };
        match syntax {
            Syntax::Attached => {
                let at = flag_value(text, word, "-p").filter(|at| *at <= word.end)?;
                let is_port = text.at(text.skip(at, |b| b.is_ascii_digit() || b == b'.')) == b':';
                let is_other = is_port || is_one_of(word.bytes, "-print -print0 -printf -perm -path -prune");
                if is_other { None } else { secret_at(text, at) }
            }
            Syntax::Flags(flags) if !word.bytes.starts_with(b"-key") => {
                let at = flag_value(text, word, flags)?;
                let is_port = text.at(text.skip(at, |b| b.is_ascii_digit() || b == b'.')) == b':';
                if is_port { None } else { secret_at(text, at) }
            }
            Syntax::UserAndPassword(_, b':') if word.bytes == b"-b" => {
                secret_at(text, next_argument(text, word)?).filter(|cookies| text.get(cookies).contains(&b'='))
            }
            Syntax::UserAndPassword(flags, separator) => {
                let is_cluster = word.bytes.len() <= 7 && word.bytes.ends_with(b"u");
                let at = flag_value(text, word, flags).or_else(|| next_argument(text, word).filter(|_| is_cluster))?;
                let both = values::word(text, at);
                let Some(user) = memchr::memchr(separator, text.get(&both)) else {
                    return Some(both.end..both.end);
                };
                let start = both.start + user + 1;
                Some(match text.at(start) {
                    _ if values::is_harmless(b"", text, start) => both.end..both.end,
                    b'"' | b'\'' if both.start == at => values::quoted(text, start),
                    // An API key is passed as a user without a password.
                    _ if start == both.end => both.start..start - 1,
                    _ => start..both.end,
                })
            }
            Syntax::Htpasswd if word.bytes.contains(&b'b') => {
                let (mut last, mut at) = (None, word.end);
                while text.at(at) == b' ' && !b"|>&; \r\n".contains(&text.at(at + 1)) {
                    let argument = values::word(text, at + 1);
                    at = argument.end + usize::from(is_quote(text.at(argument.end)));
                    last = Some(argument);
                }
                last
            }
            _ => None,
        }
    }
}

/// Returns the value of a flag such as `--cluster-key` if it is a key, unlike the name or path of one.
fn key_argument(text: Text<'_>, word: &Word<'_>) -> Option<Span> {
    if !word.bytes.ends_with(b"-key") || classify(word.bytes) != Some(NameKind::Ambiguous) {
        return None;
    }
    let at = if text.at(word.end) == b'=' {
        word.end + 1
    } else {
        next_argument(text, word)?
    };
    let start = at + usize::from(is_quote(text.at(at)));
    let span = start..text.skip(start, is_base64);
    let value = text.get(&span);
    let is_path = is_word(text.at(span.end)) || value.contains(&b'/') && !value.ends_with(b"=");
    (!is_path && (is_hex_key(value) || looks_generated(value))).then_some(span)
}

/// Returns whether a word shows that its command reads a password from standard input.
fn reads_password(text: Text<'_>, word: &Word<'_>) -> bool {
    match word.bytes {
        b"chpasswd" | b"--password-stdin" | b"--with-token" | b"--passphrase-fd" | b"kinit" | b"cryptsetup"
        | b"smbpasswd" | b"vncpasswd" | b"saslpasswd2" => true,
        b"passwd" | b"htpasswd" => {
            word.previous == b"sudo" || text.before(text.skip_back(word.start, is_blank)) == b'|'
        }
        b"-S" => word.previous == b"sudo",
        b"--stdin" => word.previous == b"passwd",
        b"join" => word.previous == b"realm",
        b"create" => word.previous == b"secret",
        b"tee" => is_password_file(text, word.end + if text.has(word.end, " -a ") { 4 } else { 1 }),
        _ => false,
    }
}

/// Returns whether the path at an offset is named after a secret, like `/run/secrets/db_password`.
fn is_password_file(text: Text<'_>, at: usize) -> bool {
    let path = text.get(&(at..text.skip(at, |b| is_word(b) || b"/~$".contains(&b))));
    !path.ends_with(b"/etc/passwd") && is_secret_word(path.strip_suffix(b".txt").unwrap_or(path))
}

fn names_secret(word: &Word<'_>) -> bool {
    is_secret_word(word.bytes)
}

fn secret_at(text: Text<'_>, at: usize) -> Option<Span> {
    let is_harmless = values::is_harmless(b"", text, at + usize::from(is_quote(text.at(at))));
    (!is_harmless).then(|| values::word(text, at))
}

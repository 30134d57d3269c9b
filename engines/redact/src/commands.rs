//! Secrets that are passed to commands: `--password X`, `mysql -pX`, `curl -u user:X`, and statements of SQL and netrc.

use crate::{
    Span,
    names::{NameKind, classify},
    scan::{Text, Word, is_blank, is_one_of, is_quote},
    values,
};

/// Maximum distance in bytes from `login` to `password` in a netrc file.
const MAX_NETRC_DISTANCE: usize = 120;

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
        b"7z" | b"7za" | b"rar" | b"unrar" | b"xtrabackup" => Syntax::Attached,
        name if name.starts_with(b"mysql") || name.starts_with(b"mariadb") => Syntax::Attached,
        b"sshpass" | b"mongo" | b"mongosh" | b"mongodump" | b"mongorestore" | b"mongoexport" | b"mongoimport"
        | b"cqlsh" | b"useradd" | b"usermod" | b"rabbitmqadmin" => Syntax::Flags("-p"),
        b"login" if is_one_of(word.previous, "docker podman buildah skopeo nerdctl registry oc az cf") => {
            Syntax::Flags("-p")
        }
        b"redis-cli" | b"valkey-cli" | b"redis-benchmark" => Syntax::Flags("-a"),
        b"ldapsearch" | b"ldapadd" | b"ldapmodify" | b"ldapdelete" | b"ldapwhoami" | b"ldappasswd" => {
            Syntax::Flags("-w")
        }
        b"ipmitool" | b"sqlcmd" | b"zip" | b"unzip" | b"mosquitto_pub" | b"mosquitto_sub" => Syntax::Flags("-P"),
        b"ssh-keygen" => Syntax::Flags("-N -P"),
        b"snmpwalk" | b"snmpget" => Syntax::Flags("-c -A -X"),
        b"openssl" => Syntax::Flags("-k -K"),
        b"curl" | b"etcdctl" => Syntax::UserAndPassword("-u -U --user --proxy-user", b':'),
        b"http" | b"https" | b"xh" => Syntax::UserAndPassword("-a", b':'),
        b"smbclient" | b"rpcclient" => Syntax::UserAndPassword("-U --user", b'%'),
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
    in_sql_identification: bool,
    in_netrc_entry: bool,
    netrc_until: usize,
}

/// Returns where the argument after a word starts, also in a list such as `["-p", "x"]`.
fn next_argument(text: Text<'_>, word: &Word<'_>) -> Option<usize> {
    let is_listed = is_quote(text.at(word.end)) && text.before(word.start) == text.at(word.end);
    let end = word.end + usize::from(is_listed);
    let at = text.skip(end, |b| is_blank(b) || is_listed && b",\r\n".contains(&b));
    let first = text.at(at + usize::from(is_quote(text.at(at))));
    // Help texts put several blanks between a flag and its description.
    let is_adjacent = if is_listed {
        is_quote(text.at(at))
    } else {
        at == end + 1
    };
    (is_adjacent && !b"-<>|[\r\n".contains(&first)).then_some(at)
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
    /// Notes a byte between words.
    pub(crate) fn punctuation(&mut self, text: Text<'_>, at: usize) {
        match text.at(at) {
            b'\n' if !b"\\,".contains(&text.before(text.skip_back(at, |b| b == b'\r'))) => {
                (self.syntax, self.echoed, self.in_sql_identification) = (None, None, false);
            }
            b'|' if text.at(at + 1) == b' ' || self.echoed.is_some() => (self.syntax, self.is_piped) = (None, true),
            b'&' if text.before(at) == b'&' => self.syntax = None,
            _ => {}
        }
    }

    /// Returns the secret that `word` introduces. A secret that came before it is added to `found`.
    pub(crate) fn find(&mut self, text: Text<'_>, word: &Word<'_>, found: &mut Vec<Span>) -> Option<Span> {
        let reads_password = || {
            matches!(
                word.bytes,
                b"chpasswd" | b"--password-stdin" | b"--with-token" | b"kinit" | b"cryptsetup"
            ) || matches!((word.previous, word.bytes), (b"sudo", b"-S") | (b"passwd", b"--stdin"))
        };
        if let Some(at) = self.echoed.take_if(|_| self.is_piped && reads_password()) {
            found.extend(secret_at(text.until(word.start), at));
        }
        if word.bytes.starts_with(b"-") {
            return self.flag(text, word);
        }
        match word.bytes {
            b"echo" | b"printf" => {
                let at = word.end + if text.has(word.end, " -n ") { 4 } else { 1 };
                (self.echoed, self.is_piped) = (Some(at), false);
            }
            b"ssh" | b"scp" | b"sftp" | b"rsync" | b"mkdir" | b"cp" => self.syntax = None,
            b"machine" | b"default" => self.in_netrc_entry = word.previous.is_empty(),
            b"login" if std::mem::take(&mut self.in_netrc_entry) => self.netrc_until = word.end + MAX_NETRC_DISTANCE,
            b"password" if word.start < std::mem::take(&mut self.netrc_until) && is_blank(text.at(word.end)) => {
                return secret_at(text, text.skip(word.end, is_blank));
            }
            b"IDENTIFIED" | b"identified" => self.in_sql_identification = true,
            b"BY" | b"by" | b"AS" if std::mem::take(&mut self.in_sql_identification) => {
                let at = next_argument(text, word).filter(|at| !text.has(*at, "password "))?;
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
        match self.syntax? {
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

fn names_secret(word: &Word<'_>) -> bool {
    classify(word.bytes).is_some_and(|kind| kind != NameKind::Ambiguous)
}

fn secret_at(text: Text<'_>, at: usize) -> Option<Span> {
    let is_harmless = values::is_harmless(b"", text, at + usize::from(is_quote(text.at(at))));
    (!is_harmless).then(|| values::word(text, at))
}

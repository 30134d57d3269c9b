//! Directives, statements and commands that take a secret by its position.
//!
//! A pattern describes the arguments after a keyword. Its elements are separated by blanks:
//!
//! | Element | Matches |
//! | --- | --- |
//! | `^`, `>` | as the first element: the keyword starts its line, or follows a prompt |
//! | `a\|b*\|*c`, `[a\|b]` | one of these words, ignoring case; in brackets it is optional |
//! | `_`, `..`, `.` | an operand; any arguments; the end of the statement |
//! | `NAME` | the name of a secret |
//! | `$`, `"` | a secret that is not a common word; one in quotes |
//! | `?`, `!` | a secret that looks like a password; one that looks random |
//! | `p=$`, `*:$` | a secret after this prefix; after the first occurrence of this separator |

/// Returns the patterns of a keyword. All of them are tried.
pub(crate) fn patterns(keyword: &[u8]) -> &'static [&'static str] {
    match keyword {
        // Web servers and proxies
        b"stats" => &["auth *:$"],
        b"insecure-password" | b"cachemgr_passwd" => &["$"],
        b"proxy_set_header" | b"grpc_set_header" | b"add_header" | b"fastcgi_param" | b"uwsgi_param"
        | b"scgi_param" | b"set-header" | b"add-header" | b"header_up" | b"SetEnv" | b"setenv" | b"setx" => &["NAME $"],
        b"RequestHeader" => &["set|add|append NAME $"],
        b"set" => &["^ NAME [ENC] $ ."],
        b"cache_peer" => &[".. login=$"],
        b"BasicAuth" | b"incominguser" | b"outgoinguser" | b"IncomingUser" | b"OutgoingUser" => &["^ _ $ ."],
        b"allow" => &["^ *:? ."],

        // Redis
        b"requirepass" | b"masterauth" | b"primaryauth" | b"sentinel-pass" => &["$"],
        b"auth-pass" => &["_ $"],
        b"AUTH" => &["> $ .", "> _ $ .", "_ ? ."],
        b"auth" => &["> $ .", "> _ $ .", "*:! ."],
        b"redis-cli" | b"valkey-cli" => &[".. auth $ .", ".. auth _ $ ."],
        b"SETUSER" | b"setuser" => &[".. >$", ".. >* .. >$"],
        b"user" => &[
            "^ _ on|off .. >$",
            "^ _ on|off .. >* .. >$",
            "^ _ password $",
            "_ pass|password \"",
            "_ there with password $",
            "add|create *:$",
        ],

        // SQL
        b"PASSWORD" | b"password" | b"Password" => &[
            "for _ = \"",
            ".. is|to|*: !",
            // debconf: `passwd/root-password password X`.
            "password $ .",
        ],
        b"IDENTIFIED" | b"identified" => &["by ?", "by password \"", ".. replace \"", ".. using \""],
        b"mysqladmin" | b"mariadb-admin" => &[".. password $"],
        b"sqlplus" | b"expdp" | b"impdp" | b"sqlldr" | b"rman" | b"dgmgrl" => &["[-*] [-*] [target] */$"],
        b"connect" | b"CONNECT" | b"conn" => &["> */$", "to _ user _ using $"],

        // SNMP
        b"rocommunity" | b"rwcommunity" | b"rocommunity6" | b"rwcommunity6" | b"trapcommunity" => &["$"],
        b"authCommunity" | b"authcommunity" | b"trapsink" | b"trap2sink" | b"informsink" => &["_ $"],
        b"com2sec" | b"com2sec6" => &["_ _ $", "-Cn _ _ _ $"],
        b"createUser" => &[".. MD5|SHA* $", ".. DES|AES* $"],
        b"snmp-server" => &[
            "community $",
            "host _ .. 1|2c $",
            "user .. auth md5|sha* $",
            "user .. priv [aes|des|3des] [128|192|256] $",
        ],
        b"snmp" => &["community $"],

        // Routers, VPNs and mail
        b"enable" => &["^ password|secret [0|5|7|8|9] $ ."],
        b"username" => &[
            "_ password [0|5|7] $",
            "^ _ privilege|role _ password|secret [0|5|7|8|9] $",
            "^ _ secret [0|5|8|9] $",
        ],
        b"neighbor" => &["_ password [0|7] $"],
        b"tacacs-server" | b"radius-server" => &[".. key [0|6|7] $"],
        b"isakmp" => &["key [0|6] $"],
        b"message-digest-key" => &["_ md5 [0|7] $"],
        b"authentication-key" => &["_ md5 $", "[0|7] $ ."],
        b"chap" | b"pap" => &[".. password [0|7] $ ."],
        b"option" => &["^ key|key1 \""],
        b"MONITOR" => &["^ _ _ _ $ master|slave|primary|secondary"],
        b"SHA1" | b"MD5" | b"SHA256" | b"AES128" => &["^ HEX:$", "^ ASCII:$"],
        b"key-string" | b"wireless-key" | b"pre-shared-key" => &["[local|remote|ascii-text] [0|6|7] $ ."],
        b"EAP" | b"XAUTH" | b"NTLM" => &["\" ."],
        b"secret" => &["set .. --body|-b|--value $"],
        b"machine" => &["^ _ password $"],

        // Installers
        b"rootpw" => &["[--plaintext|--iscrypted] $"],
        b"root_password_again" | b"root-password-again" | b"root_password" | b"app-pass" | b"admin-pass" => {
            &["password $"]
        }
        b"password_pbkdf2" => &["_ $"],
        b"d-i" | b"debconf-set-selections" => &[".. NAME password $"],

        // Commands that manage users
        b"add_user" | b"change_password" | b"authenticate_user" => &["_ $ ."],
        b"wpa_passphrase" => &["_ $"],
        b"mosquitto_passwd" => &["[-c] -b [-c] _ _ $"],
        b"openssl" => &[
            "passwd [-1|-5|-6|-apr1|-crypt] $",
            "passwd .. -salt _ [-1|-5|-6|-apr1] $",
        ],
        b"mkpasswd" => &["[--method=*] $ .", "-m _ $"],
        b"prosodyctl" | b"ejabberdctl" => &["register _ _ $"],
        b"hash-password" => &["--plaintext $"],
        b"samba-tool" => &["user create|add _ $"],
        b"net" => &[
            "user _ $ /add|/domain",
            "user _ ? .",
            "use .. /user:* ?",
            "use .. ? /user:*",
            ".. -U *%$",
        ],
        b"ipmitool" => &[".. set password _ $"],
        b"reset-admin-password" | b"set-initial-password" | b"ConvertTo-SecureString" => &["[-String] $"],
        b"pihole" => &["-a -p $", "setpassword $"],
        b"nmcli" => &[".. password|*.psk|*.password $"],

        // Clients
        b"xfreerdp" | b"xfreerdp3" | b"wlfreerdp" => &[".. /p:$"],
        b"vault" | b"bao" => &["login ? .", "operator unseal $"],
        b"iscsiadm" => &[".. NAME -v|--value $"],
        b"consul" | b"nomad" => &[".. -encrypt $"],
        b"mc" | b"mcli" => &["alias set _ _ _ $", "admin user add _ _ $"],
        b"put-parameter" => &[".. SecureString .. --value $", ".. --value $ .. SecureString"],
        _ => &[],
    }
}

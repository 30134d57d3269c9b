# Downloads. Each has a checksum or a commit, so its result can be cached.

_DOWNLOAD_SCRIPT = """curl -fsSLg --proto =http,https --retry 2 --connect-timeout 30 --speed-time 60 -o "$0" -- "$1" || exit
actual=$("$2sum" < "$0") && actual=${actual%% *}
[ "$actual" = "$3" ] || { rm -f "$0"; echo "invalid $2 checksum of the download: expected $3, found $actual" >&2; exit 1; }
chmod "$4" "$0"
"""

def _download_command(file, url, sha1, sha256, is_executable):
    if not url.startswith(("http://", "https://")):
        fail("invalid URL `{}`: expected http:// or https://".format(url))
    checksum = ["sha256", sha256.lower()] if sha256 else ["sha1", sha1.lower()]
    return ["sh", "-c", _DOWNLOAD_SCRIPT, file.as_output(), url, checksum, "755" if is_executable else "644"]

def _download(ctx, name, is_executable = False):
    a = ctx.attrs
    if len(a.urls) != 1:
        fail("invalid `urls`: expected one URL")
    return ctx.actions.download_file(name, a.urls[0], sha1 = a.sha1, sha256 = a.sha256, is_executable = is_executable)

_DOWNLOAD_ATTRS = dict(urls = _STRINGS, sha1 = _OPTIONAL_STRING, sha256 = _OPTIONAL_STRING, size_bytes = _IGNORED, out = _OPTIONAL_STRING)

def _http_file(ctx):
    file = _download(ctx, ctx.attrs.out or ctx.label.name, ctx.attrs.executable)
    return _program_providers(file) if ctx.attrs.executable else [DefaultInfo(file)]

http_file = _prelude_rule(_http_file, executable = _FALSE, **_DOWNLOAD_ATTRS)

_SUB_TARGETS = attrs.one_of(_STRINGS, attrs.dict(attrs.string(), _STRINGS), default = [])

def _tree_providers(tree, names):
    parts = names if type(names) == "dict" else {name: [name] for name in names}
    return [DefaultInfo(tree, sub_targets = {name: [DefaultInfo(default_outputs = map(tree.project, paths))] for name, paths in parts.items()})]

# Unpacks $1, of the type $2, and moves its directory $3 to $0.
_UNPACK_SCRIPT = """rm -rf "$0.tmp"; mkdir -p "$0.tmp/all" || exit
if [ "$2" = zip ]; then unzip -q "$1" -d "$0.tmp/all"; else tar --no-same-owner -xf "$1" -C "$0.tmp/all"; fi && mv -T "$0.tmp/all/$3" "$0"
status=$?; rm -rf "$0.tmp"; exit $status"""

def _http_archive(ctx):
    a = ctx.attrs
    archive, tree = _download(ctx, "__archive__"), ctx.actions.declare_output(a.out or ctx.label.name)
    kind = a.type or ("zip" if a.urls[0].endswith(".zip") else "tar")
    prefix = _checked_path(a.strip_prefix) if a.strip_prefix else ""
    ctx.actions.run(["sh", "-c", _UNPACK_SCRIPT, tree.as_output(), archive, kind, prefix], category = "unpack", local_only = True, _is_staged = True)
    return _tree_providers(tree, a.sub_targets)

http_archive = _prelude_rule(
    _http_archive,
    strip_prefix = _OPTIONAL_STRING,
    type = attrs.option(attrs.enum(["tar", "tar.gz", "tar.bz2", "tar.xz", "tar.zst", "zip"])),
    sub_targets = _SUB_TARGETS,
    **_DOWNLOAD_ATTRS
)

_GIT_SCRIPT = """git init -q --template= "$0" && GIT_TERMINAL_PROMPT=0 git -C "$0" fetch -q --depth=1 -- "$1" "$2" &&
git -C "$0" -c core.autocrlf=false checkout -q "$2" && rm -rf "$0/.git"
"""

def _git_fetch(ctx):
    a, tree = ctx.attrs, ctx.actions.declare_output(ctx.label.name.removesuffix(".git") or "work-tree")
    if not _qd.is_match("^[0-9a-f]{40}$", a.rev):
        fail("invalid `rev` `{}`: expected a commit's 40 hexadecimal digits".format(a.rev))
    ctx.actions.run(["sh", "-c", _GIT_SCRIPT, tree.as_output(), a.repo, a.rev], category = "git_fetch", _is_download = True)
    return _tree_providers(tree, a.sub_targets)

git_fetch = _prelude_rule(_git_fetch, repo = attrs.string(), rev = attrs.string(), sub_targets = _SUB_TARGETS)

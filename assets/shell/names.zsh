# Completes the names of actions, sessions and panes, or else commands and flags.
_qd() {
    local names line value
    local -a candidates
    if ! names=$("${(Q)words[1]}" __complete "${(@Q)words[2,CURRENT-1]}" "${(Q)PREFIX}" 2>/dev/null); then
        _qd_flags "$@"
        return
    fi
    for line in ${(f)names}; do
        value=${${line%%$'\t'*}//\\/\\\\}
        line=${line#*$'\t'}
        candidates+=("${value//:/\\:}${line:+:$line}")
    done
    _describe name candidates
}

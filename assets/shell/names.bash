# Completes the names of actions, sessions and panes, or else commands and flags.
_qd() {
    local word names words=() typed=${COMP_WORDS[COMP_CWORD]}
    # bash splits --flag=value into three words.
    for word in "${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
        [[ $word == = ]] || words+=("$word")
    done
    [[ $typed != = ]] || typed=
    if ! names=$("${COMP_WORDS[0]}" __complete "${words[@]}" "${typed//[\\\'\"]/}" 2>/dev/null); then
        _qd_flags "$@"
        return
    fi
    compopt +o default +o bashdefault 2>/dev/null
    COMPREPLY=()
    while IFS=$'\t' read -r word _; do
        [[ -n $word ]] || continue
        # A name may hold anything. Within quotes, offer only those that need no escaping.
        if [[ $typed != [\'\"]* ]]; then
            printf -v word %q "$word"
        elif [[ $word == *[\\\'\"\$\`!]* ]]; then
            continue
        fi
        COMPREPLY+=("$word")
    done <<<"$names"
}

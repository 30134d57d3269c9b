
# Completes the names of actions, sessions and panes.
function __fish_qd_names
    set -l words (commandline -opc)
    set -l typed (commandline -ct | string unescape)
    command -q $words[1]; and command $words[1] __complete $words[2..] "$typed" 2>/dev/null
end
complete -c qd -n '__fish_qd_names >/dev/null' -f -a '(__fish_qd_names)'
# Only its own rules apply to the value of a flag.
complete -c qd -s s -l session -l pane-id -l event -l name -l vm -n '__fish_qd_names >/dev/null' -x \
    -a '(__fish_qd_names | string replace -r -- "^--[a-z-]+=" "")'

//! Interprets the words of a guessed command: what they risk, which known word they resemble, and the names of fields.

/// Verbs and flags that end or remove something, or that skip a confirmation.
const DESTRUCTIVE: &str = "kill delete del rm remove prune purge stop shutdown destroy reset restart reboot revert \
    revoke restore close quit clear unsafe drain compact compaction reclaim expire failover replicaof isolate disarm \
    override force yes cancel terminate";
/// The other verbs that change something or start a program.
const CHANGING: &str = "run exec shell start pause unpause resume put set cas txn import add move promote transfer \
    split merge defrag grant serve bench node persist save rewrite create autostart setmem setvcpus snapshot api jail \
    linux demo pull unpack upgrade pipe edit replay options build worker oci lint scale rollout apply cordon uncordon";
/// Parts of the names of fields that are sorted with the largest value first.
const AMOUNTS: &str = "cpu memory size bytes count restarts errors requests rate rps duration latency p50 p95 p99 keys \
    calls clients tabs panes";

fn has_part(list: &str, name: &str) -> bool {
    (name.split([' ', '-', '_', '.'])).any(|part| list.split(' ').any(|word| word == part))
}

/// Returns whether a command, action or flag must never be offered as the correction of another word.
pub fn is_destructive(name: &str) -> bool {
    has_part(DESTRUCTIVE, name)
}

/// Returns whether a command may change something. `path` has its words without `qd`.
pub fn is_changing(path: &str) -> bool {
    !path.ends_with("list") && !path.ends_with("status") && (is_destructive(path) || has_part(CHANGING, path))
}

/// Returns how far a typed word is from a known one, if it may be a typing error, an abbreviation or a plural of it.
pub fn distance(typed: &str, known: &str) -> Option<usize> {
    let typed = typed.to_lowercase().replace('_', "-");
    let edits = strsim::damerau_levenshtein(&typed, known);
    let allowed = match typed.len().max(known.len()) {
        0..=2 => 0,
        3..=6 => 1,
        _ => 2,
    };
    let is_prefix = typed.len() >= 3 && known.starts_with(&typed) || known.len() >= 4 && typed.starts_with(known);
    (edits <= allowed).then_some(edits).or(is_prefix.then_some(2))
}

/// Returns a sort key, with its sign, in which a field's name from ps or top is replaced by qd's.
pub fn sort_key(text: &str) -> String {
    let name = text.trim_start_matches(['+', '-']);
    let lower = name.trim_matches('%').to_lowercase();
    let field = match lower.as_str() {
        "pcpu" => "cpu",
        "mem" | "pmem" | "rss" | "res" | "ram" => "memory",
        "vsz" | "vsize" | "virt" => "virtual",
        "cputime" | "time+" => "cpu_time",
        "etime" | "etimes" => "age",
        "start_time" | "lstart" => "started",
        "nlwp" => "threads",
        "comm" => "name",
        "cmd" => "command",
        other => other,
    };
    format!("{}{field}", &text[..text.len() - name.len()])
}

/// Returns the filter for a value of `--sort`. Without a sign, amounts are sorted with the largest first.
pub fn sort_filter(fields: &str) -> String {
    let signed = |key: String| {
        let is_descending = !key.starts_with(['+', '-']) && has_part(AMOUNTS, &key);
        if is_descending { format!("-{key}") } else { key }
    };
    format!(
        "sort:{}",
        Vec::from_iter(fields.split(',').map(str::trim).map(sort_key).map(signed)).join(",")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_descending_unless_they_have_a_sign() {
        assert_eq!(sort_filter("%MEM,name,+size,-pid"), "sort:-memory,name,+size,-pid");
    }

    #[test]
    fn short_words_need_a_closer_match() {
        assert_eq!(distance("hots", "host"), Some(1));
        assert_eq!(distance("cont", "container"), Some(2));
        assert_eq!(distance("ps", "ls"), None);
    }
}

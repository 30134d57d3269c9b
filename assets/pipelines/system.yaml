# What a pipeline pane runs when its layout names no configuration: what is written to the machine's own log files from now
# on, judged by its words. What looks like a problem goes to the channel `problems`, which log panes can follow.
sources:
  files:
    type: file
    include: ["/var/log/**/*.log", /var/log/syslog, /var/log/messages]
    read_from: end
    glob_minimum_cooldown_ms: 10000
    ignore_not_found: true
  pipeline:
    type: internal_logs
  piped:
    type: pane
    channel: "pipeline.in"
transforms:
  judge:
    type: remap
    inputs: [files, pipeline, piped]
    source: |
      text, err = string(.message)
      if err != null { text = "" }
      if !exists(.level) { .level = "info" }
      if match(text, r'(?i)\b(warn|warning|deprecated|retry(ing)?|slow)\b') { .level = "warn" }
      if match(text, r'(?i)\b(err|error|errors|fail|failed|failure|fatal|panic|crit|critical|emerg|alert|denied|refused|timed? ?out)\b') { .level = "error" }
  split:
    type: route
    inputs: [judge]
    route:
      problems: .level != "info"
sinks:
  problems:
    type: pane
    inputs: [split.problems]
  others:
    type: blackhole
    inputs: [split._unmatched]

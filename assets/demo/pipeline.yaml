# Parses the shop's access log, and separates the failed requests.
data_dir: "@DIR@/.state"
sources:
  access:
    type: file
    include: ["@DIR@/log/access.log"]
transforms:
  parse:
    type: remap
    inputs: [access]
    source: . = object!(parse_json!(.message))
  by_status:
    type: route
    inputs: [parse]
    route:
      failed: to_int!(.status) >= 500
sinks:
  failed:
    type: pane
    inputs: [by_status.failed]
  served:
    type: blackhole
    inputs: [by_status._unmatched]

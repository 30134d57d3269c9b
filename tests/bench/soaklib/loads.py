"""All loads, in the order of their visits."""

from . import console, host, logs, network, project, service, stores, workloads
from .base import Load

LOADS: list[type[Load]] = [
    console.Terminal, console.Shell, console.Attach, console.Timeline, console.Plugin,
    logs.Logs, logs.Patterns, logs.Fields, logs.LogServices, logs.Pipeline,
    network.Proxy, network.Worker, network.Traffic, service.ServiceTab,
    stores.KeyValue, stores.Etcd, stores.Redis,
    host.Host, host.Findings, host.History, host.Services, host.Changes, host.Why, host.Kernel, host.Probe, host.Profile, host.Fleet,
    workloads.Containers, workloads.Kubernetes, workloads.KubernetesFindings, workloads.Guests, workloads.VirtualMachine, workloads.Pod,
    project.Search, project.Build, project.Diagnostics,
]
# Those that read through the root helper.
ROOT_VIEW_LOADS: list[type[Load]] = [
    logs.LogServices, network.Traffic, host.Host, host.Findings, host.History, host.Services, host.Changes, host.Why, host.Probe,
    workloads.Guests,
]

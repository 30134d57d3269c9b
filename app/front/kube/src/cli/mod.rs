//! `qd kube`: opens the Kubernetes pane, or prints one table.

use std::path::PathBuf;

use qd_command::{
    Cli, Failure,
    FlagMeaning::Foreign,
    ShortFlag,
    filter::{self, FilterArgs},
    output, pane,
    time::TimeArgs,
};
use qd_core::Timestamp;
use qd_kube::{Row, Scope, Table, Target};
use qd_kube_client::{Client, ClientConfig};
use qd_os::text::escape_line;
use serde_json::{Map, Value, json};

#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "In a session, this opens the Kubernetes pane. Elsewhere it prints the table of `kubectl get`.")]
pub(crate) struct KubeArgs {
    /// Resource type: a plural, singular or short name, such as deployments, node or svc
    #[arg(default_value = "pods")]
    resource: String,
    /// Namespace, or `all` (default: the context's)
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// List all namespaces
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// Label selector, such as app=web,tier!=db
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Replaces the global flag, which would claim `-l`.
    #[arg(id = "layout", long = "layout", hide = true)]
    _layout: Option<String>,
    /// Kubeconfig context (default: the current one)
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Kubeconfig file (default: $KUBECONFIG, else ~/.kube/config, else the pod's service account)
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Make the pane refuse delete, edit, shell, debug and port-forward
    #[arg(long)]
    read_only: bool,
    /// Also print the columns of `kubectl get -o wide`
    #[arg(long)]
    wide: bool,
    /// Print a JSON array with one object per row
    #[arg(long)]
    json: bool,
    /// Print instead of opening a pane, even in a session
    #[arg(long)]
    headless: bool,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    time: TimeArgs,
}

#[derive(clap::Subcommand)]
pub(crate) enum KubeCommands {
    /// Show the pods, events and other resources of a Kubernetes cluster
    Kube(Box<KubeArgs>),
}

impl qd_command::Command for KubeCommands {
    const SHORT_FLAGS: &[ShortFlag] = &[("kube", 's', Foreign("kubectl's --server"))];

    fn run(self, cli: &Cli) -> Result<(), Failure> {
        let Self::Kube(mut args) = self;
        args.filter = args.filter.within(&args.time)?;
        run(cli, &args)
    }
}

fn run(cli: &Cli, args: &KubeArgs) -> Result<(), Failure> {
    let namespace = args.all_namespaces.then_some("all").or(args.namespace.as_deref());
    let target = Target {
        resource: args.resource.clone(),
        scope: Scope::parse(namespace.unwrap_or_default()).map_err(Failure::usage)?,
        selector: args.selector.clone().unwrap_or_default(),
        ..Target::default()
    };
    let config = ClientConfig {
        kubeconfig: args.kubeconfig.clone(),
        context: args.context.clone(),
        in_cluster: false,
    };
    let runtime = qd_command::runtime("qd-kube", 1)?;
    let client = runtime.block_on(Client::connect(&config)).map_err(Failure::failed)?;
    if pane::should_open(args.headless || args.json) {
        return open_pane(cli, args, &client, namespace);
    }
    let table = runtime
        .block_on(qd_kube::fetch_table(&client, &target))
        .map_err(Failure::failed)?;
    let (schema, now, mut rows) = (table.schema(), qd_kit::now().at, table.rows.clone());
    let filter = args.filter.compile(&schema)?;
    table.select(&mut rows, &filter, now);
    if rows.is_empty() {
        filter::refuse_doubtful(&filter)?;
    }
    if args.json {
        output::print_json(&rows.iter().map(|row| row_json(&table, row, now)).collect::<Value>());
    } else if rows.is_empty() {
        let place = match &target.scope {
            scope if !table.resource.is_namespaced || *scope == Scope::All => String::new(),
            Scope::Namespace(name) => format!(" in namespace {name}"),
            _ => format!(" in namespace {}", client.namespace()),
        };
        output::print_stderr(&format!("no {} found{place}", table.resource.name));
    } else {
        let columns = table.columns.iter().filter(|column| args.wide || !column.is_wide);
        let header = Vec::from_iter(columns.map(|column| escape_line(&column.title.to_uppercase())));
        let cells = |row: &Row| Vec::from_iter((0..header.len()).map(|column| escape_line(&row.text(column, now))));
        let rows = Vec::from_iter(rows.iter().map(|row| cells(row)));
        output::print_data(&output::table(&header, &rows, 0..0));
    }
    Ok(())
}

/// Passes the resolved files and context, since the session has its own environment and may be restored later.
fn open_pane(cli: &Cli, args: &KubeArgs, client: &Client, namespace: Option<&str>) -> Result<(), Failure> {
    // Only the syntax can be checked here. The pane checks the fields when it has the table.
    args.filter.compile(&qd_core::Schema::empty().open())?;
    let filter = args.filter.text()?;
    let files = Vec::from_iter(client.kubeconfig_files().iter().map(|file| file.display().to_string()));
    let settings = [
        ("kubeconfig", pane::list_setting(&files, ":")),
        ("context", Some(client.context().to_owned())),
        ("namespace", namespace.map(str::to_owned)),
        ("resource", Some(args.resource.clone())),
        ("selector", args.selector.clone()),
        ("read-only", args.read_only.then(|| "true".to_owned())),
        ("filter", (!filter.trim().is_empty()).then_some(filter)),
    ];
    let mut cli = cli.clone();
    cli.layout = None;
    pane::open(&cli, "kube", &settings, None, None)
}

fn row_json(table: &Table, row: &Row, now: Timestamp) -> Value {
    let known = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let columns = table.columns.iter().enumerate();
    let cells: Map<_, _> = columns
        .map(|(index, column)| (column.field.clone(), known(&row.text(index, now)).into()))
        .collect();
    json!({
        "namespace": known(row.namespace()),
        "name": row.name(),
        "uid": known(&row.uid),
        "created": row.created.map(|time| time.to_string()),
        "health": row.health.as_str(),
        "columns": cells,
    })
}

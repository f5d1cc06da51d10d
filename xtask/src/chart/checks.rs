//! Checks the charts without a cluster: generated files are up to date, Helm 3 and 4 lint and
//! render them identically, the unit tests pass, and all objects match the schemas of the
//! supported management clusters. The `chart` suite in tests/system/chart checks the objects' contents.

use std::fs::{self, File};
use std::io::{BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::files::{annotated, folder, generated, read};
use super::{openapi, unused};
use crate::stopwatch::Stopwatch;
use crate::{checkout, components, program};

/// The pins of the oldest and the newest management cluster. A stable API never loses a field, so
/// the versions between them accept the same objects.
const MANAGEMENT_CLUSTERS: [&str; 2] = ["kubernetes-api-1.33", "kubernetes-1.37"];

/// Checks the main chart and the example charts.
pub(crate) fn check() -> Result<()> {
    for generated in generated()? {
        generated.check()?;
    }

    // A template passes a component's section without naming its keys.
    let users = [folder().join("templates"), checkout::root().join("crates"), checkout::root().join("bin")];
    let unused =
        unused::unused(&annotated()?, &users.iter().map(|it| sources(it)).collect::<Result<String>>()?);
    ensure!(unused.is_empty(), "nothing uses these values: {}", unused.join(", "));

    let tools = Tools::ensure()?;
    let work = checkout::root().join("target/chart");
    let schemas = work.join("schemas");
    for pin in MANAGEMENT_CLUSTERS {
        write_schemas(pin, &schemas.join(pin))?;
    }

    program::run(program::program(&tools.unittest).arg(folder()))?;

    for scenario in scenarios()? {
        let rendered = render(&tools, &scenario)?;
        let file = work.join(format!("{}.yaml", scenario.name));
        write(&file, rendered.as_bytes())?;
        for pin in MANAGEMENT_CLUSTERS {
            let location = schemas.join(pin).join("{{.ResourceKind}}{{.KindSuffix}}.json");
            let mut kubeconform = program::program(&tools.kubeconform);
            // The Kubernetes OpenAPI document has no schema for custom resources.
            kubeconform
                .args(["-strict", "-skip", "PodMonitor,PrometheusRule", "-schema-location"])
                .arg(location)
                .arg(&file);
            program::run(&mut kubeconform)
                .with_context(|| format!("{} with the schemas of {pin}", scenario.name))?;
        }
    }
    Ok(())
}

/// The text of all templates and Rust files below a folder.
fn sources(directory: &Path) -> Result<String> {
    let mut text = String::new();
    for entry in fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))? {
        let path = entry?.path();
        if path.is_dir() {
            text += &sources(&path)?;
        } else if path
            .extension()
            .is_some_and(|it| ["rs", "tpl", "yaml", "txt"].iter().any(|known| it == *known))
        {
            text += &read(&path)?;
        }
    }
    Ok(text)
}

/// A chart with values.
struct Scenario {
    name: String,
    chart: PathBuf,
    values: Option<PathBuf>,
}

/// Returns the main chart with its defaults and with each values file, and the example charts.
fn scenarios() -> Result<Vec<Scenario>> {
    let chart = folder();
    let mut scenarios = vec![
        Scenario { name: "defaults".to_owned(), chart: chart.clone(), values: None },
        Scenario { name: "custom".to_owned(), chart: checkout::root().join(EXAMPLE), values: None },
        Scenario { name: "etcd".to_owned(), chart: checkout::root().join(STANDALONE_ETCD), values: None },
    ];

    for directory in [chart.clone(), chart.join("tests/scenarios")] {
        let entries =
            fs::read_dir(&directory).with_context(|| format!("cannot read {}", directory.display()))?;
        for entry in entries {
            let path = entry?.path();
            let Some(name) = path.file_name().and_then(|name| name.to_str()) else { continue };
            let is_scenario = name != "values.yaml"
                && path.extension().is_some_and(|extension| extension == "yaml")
                && (name.starts_with("values-") || directory != chart);
            if is_scenario {
                let name = name.trim_end_matches(".yaml").to_owned();
                scenarios.push(Scenario { name, chart: chart.clone(), values: Some(path) });
            }
        }
    }

    scenarios.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(scenarios)
}

/// The example of a custom chart.
const EXAMPLE: &str = "charts/examples/etcd-and-api-server";
const STANDALONE_ETCD: &str = "charts/examples/standalone-etcd";

/// Lints and renders a scenario. The output must be deterministic, and the same for Helm 3 and 4
/// apart from blank lines.
fn render(tools: &Tools, scenario: &Scenario) -> Result<String> {
    let stopwatch = Stopwatch::start();
    let mut rendered = Vec::new();
    for helm in &tools.helms {
        program::output(of(scenario, program::program(helm).args(["lint", "--strict"])))?;
        let template = || program::output(of(scenario, program::program(helm).args(["template", "demo"])));
        let output = template()?;
        ensure!(
            output == template()?,
            "{}: two runs of {} rendered different output",
            scenario.name,
            helm.display()
        );
        rendered.push(output);
    }
    let lines =
        |text: &str| text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect::<Vec<_>>();
    let mut each = rendered.iter().map(|text| lines(text));
    let first = each.next().unwrap_or_default();
    ensure!(each.all(|other| other == first), "{}: Helm 3 and 4 render it differently", scenario.name);
    eprintln!("{}: {} lines, the same from Helm 3 and 4, in {stopwatch}", scenario.name, first.len());
    Ok(rendered.pop().unwrap_or_default())
}

fn of<'a>(scenario: &Scenario, command: &'a mut Command) -> &'a mut Command {
    command.arg(&scenario.chart).args(["--namespace", "tenants", "--kube-version", "1.37.2"]);
    if let Some(values) = &scenario.values {
        command.arg("--values").arg(values);
    }
    command
}

/// Writes one schema file per kind, from the OpenAPI document in the release's Go module.
fn write_schemas(pin: &str, directory: &Path) -> Result<()> {
    let done = directory.join(".complete");
    if done.exists() {
        return Ok(());
    }
    let pin = components::pins().join(pin);
    let module = components::module_directory(&pin, "k8s.io/kubernetes")?;
    let document = module.join("api/openapi-spec/swagger.json");
    let file = File::open(&document).with_context(|| format!("cannot read {}", document.display()))?;
    let document = serde_json::from_reader(BufReader::new(file))?;
    for (name, schema) in openapi::schemas(&document)? {
        write(&directory.join(name), serde_json::to_string(&schema)?.as_bytes())?;
    }
    write(&done, b"")
}

fn write(path: &Path, content: &[u8]) -> Result<()> {
    let directory = path.parent().with_context(|| format!("{} has no directory", path.display()))?;
    fs::create_dir_all(directory)
        .and_then(|()| File::create(path)?.write_all(content))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// The programs that check the charts.
struct Tools {
    helms: [PathBuf; 2],
    unittest: PathBuf,
    kubeconform: PathBuf,
}

impl Tools {
    fn ensure() -> Result<Self> {
        let directory = components::ensure_tools(components::Tools::Chart)?;
        Ok(Self {
            helms: ["helm-3", "helm-4"].map(|name| directory.join(name)),
            unittest: directory.join("helm-unittest"),
            kubeconform: directory.join("kubeconform"),
        })
    }
}

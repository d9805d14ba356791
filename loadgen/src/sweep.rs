//! `loadgen sweep`: open-loop runs at rising rates, to find the highest that the target sustains.

mod rates;
pub(crate) mod result;

use std::io::Write;

use piccolo_program::text::escaped;

use crate::bench::{self, plan::Plan, plan::RunLength};
use crate::cli::{OutputFormat, SweepFlags};
use crate::clock::SECOND;
use crate::error::LoadgenError;
use crate::html::Subject;
pub(crate) use rates::Rates;
use result::{Limit, Step, Sweep};

/// The length of a step without `--duration`.
const STEP_NANOS_DEFAULT: u64 = 3 * SECOND;

/// Runs the sweep and prints it. As text, each step is printed when it ends.
pub(crate) fn run(flags: &SweepFlags, out: &mut dyn Write) -> Result<(), LoadgenError> {
    let plan = plan_of_steps(flags)?;
    flags.run.report.check_writable_page()?;
    let mut sweep = Sweep::new(plan.target_names());
    while let Some(rate) = flags.rates.next(sweep.knee, sweep.first_failure().map(|step| step.rate))
    {
        let p99_us_max = flags.p99_max.map(|nanos| nanos.0 / 1000).or(sweep.default_p99_us_max());
        let step = match run_step(&plan, rate, p99_us_max) {
            Err(LoadgenError::Runtime(why)) if !sweep.steps.is_empty() => {
                sweep.abort(rate, &why);
                break;
            }
            outcome => outcome?,
        };
        if flags.run.format == OutputFormat::Text {
            if sweep.steps.is_empty() {
                writeln!(out, "seed {}", plan.seed)?;
            }
            step.print(sweep.steps.is_empty(), out)?;
        }
        let has_errors = step.limit == Some(Limit::Errors);
        sweep.add(step);
        if has_errors {
            break;
        }
    }
    let print_text =
        |sweep: &Sweep, out: &mut dyn Write| writeln!(out, "{}", escaped(&sweep.conclusion));
    let printed = flags.run.format.print(&sweep, print_text, out);
    let outcome = plan.series.check_written().and(sweep.check_succeeded());
    flags.run.report.write(Subject::Sweep(&sweep), outcome).and(printed)
}

fn plan_of_steps(flags: &SweepFlags) -> Result<Plan, LoadgenError> {
    let load = &flags.run.load;
    if load.rate.is_some() || load.requests.is_some() {
        let text = "sweep takes no --rate or --requests: give --rates, and --duration for each";
        return Err(LoadgenError::Usage(text.to_owned()));
    }
    let nanos = load.duration.map_or(STEP_NANOS_DEFAULT, |nanos| nanos.0);
    let series = load.series.clone().live_only_on_request();
    Ok(Plan { run_length: RunLength::Time(nanos), series, ..flags.run.plan()? })
}

/// Repeats a step that was too slow once, so that a single stall does not end the sweep.
fn run_step(plan: &Plan, rate: u64, p99_us_max: Option<u64>) -> Result<Step, LoadgenError> {
    let plan = Plan { requests_per_second: Some(rate), ..plan.clone() };
    let attempt = |number| {
        bench::run(&plan.for_round(2 * rate + number)).map(|run| Step::new(rate, run, p99_us_max))
    };
    let step = attempt(0)?;
    if matches!(step.limit, None | Some(Limit::Errors)) { Ok(step) } else { attempt(1) }
}

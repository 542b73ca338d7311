//! The log of the lab's commands: plain lines, and on a terminal a spinner for each [`mvm_machine::status::Status`].

use std::{env, fmt, io, time::Duration};

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use mvm_machine::status;
use tracing::{
    Event, Level, Subscriber,
    field::Field,
    span::{Attributes, Id, Record},
};
use tracing_subscriber::{
    EnvFilter, Layer,
    filter::Targets,
    fmt::{
        FmtContext,
        format::{FormatEvent, FormatFields, Writer},
    },
    layer::{Context, SubscriberExt},
    registry::LookupSpan,
    util::SubscriberInitExt,
};

use super::live::{self, Above};

const TICK: Duration = Duration::from_millis(120);
const LINES: &str = "warn,mvm_machine::debian=info";
/// The phases of an image build are a status there.
const LINES_BESIDE_SPINNERS: &str = "warn,mvm_machine::debian=info,mvm_machine::debian::phase=off";

/// Whether a command may draw spinners. It must not if it prints JSON, or has a prompt.
#[derive(Clone, Copy)]
pub(super) enum Spinners {
    Allowed,
    Forbidden,
}

/// Begins the log. `MVM_CI_LOG` asks for the format of a server, with times and modules.
pub(super) fn log(spinners: Spinners) {
    let live = live::live().filter(|_| matches!(spinners, Spinners::Allowed));
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(|| Above(io::stderr()))
        .with_ansi(false)
        // Otherwise a line that cannot be written, as on a full disk, panics in what logged it.
        .log_internal_errors(false);
    let filter = env::var("MVM_CI_LOG").ok();
    let lines = match filter.and_then(|filter| EnvFilter::try_new(filter).ok()) {
        Some(filter) => lines.with_filter(filter).boxed(),
        None => {
            let filter = live.as_ref().map_or(LINES, |_| LINES_BESIDE_SPINNERS);
            let lines = lines.event_format(Plain);
            lines.with_filter(EnvFilter::new(filter)).boxed()
        }
    };
    let wanted = Targets::new().with_target(status::TARGET, Level::INFO);
    tracing_subscriber::registry()
        .with(lines)
        .with(live.map(|live| Statuses(live).with_filter(wanted)))
        .init();
}

/// A message without time and module.
struct Plain;

impl<S, N> FormatEvent<S, N> for Plain
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        writer.write_str(match *event.metadata().level() {
            Level::ERROR => "error: ",
            Level::WARN => "warning: ",
            _ => "",
        })?;
        context.format_fields(writer.by_ref(), event)?;
        writeln!(writer)
    }
}

/// Draws a spinner for as long as a span lives.
struct Statuses(MultiProgress);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Statuses {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        let bar = self.0.add(ProgressBar::new_spinner());
        if let Ok(style) = ProgressStyle::with_template("  {spinner} {elapsed:>3} {wide_msg}") {
            bar.set_style(style);
        }
        attributes.record(&mut message_of(&bar));
        bar.enable_steady_tick(TICK);
        span.extensions_mut().insert(bar);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        if let Some(span) = context.span(id)
            && let Some(bar) = span.extensions().get::<ProgressBar>()
        {
            values.record(&mut message_of(bar));
        }
    }

    fn on_close(&self, id: Id, context: Context<'_, S>) {
        if let Some(span) = context.span(&id)
            && let Some(bar) = span.extensions_mut().remove::<ProgressBar>()
        {
            bar.finish_and_clear();
            self.0.remove(&bar);
        }
    }
}

/// A status may quote a client's error, which must neither move the cursor nor take several lines.
fn message_of(bar: &ProgressBar) -> impl FnMut(&Field, &dyn fmt::Debug) {
    |_, text| bar.set_message(format!("{text:?}").replace(char::is_control, " "))
}

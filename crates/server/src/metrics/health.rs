//! Metrics of the environments that are stalled, have failed or have lost data. They are read from memory, so they
//! also cover the environments that the rest of a scrape leaves out.

use millpond_api::access::Parent;
use millpond_runtime::{Engine, Problem};
use millpond_store::LossKind;

use super::names;
use super::text::Text;

pub(super) fn write(engine: &Engine, parent: &Parent, text: &mut Text) {
    text.begin(&names::ENVIRONMENT_UNHEALTHY);
    for Problem { environment, cause, .. } in engine.problems() {
        if parent.contains(&environment) {
            let labels = [("environment", &*environment), ("state", cause.state()), ("cause", cause.name())];
            text.sample(&names::ENVIRONMENT_UNHEALTHY, &labels, 1);
        }
    }
    let losses = engine.losses();
    for (kind, family) in [
        (LossKind::CommitsLost, &names::ENVIRONMENT_COMMITS_LOST),
        (LossKind::CommandsSetAside, &names::ENVIRONMENT_COMMANDS_SET_ASIDE),
    ] {
        text.begin(family);
        for loss in losses.iter().filter(|loss| loss.kind == kind && parent.contains(&loss.environment)) {
            text.sample(family, &[("environment", &loss.environment)], loss.count);
        }
    }
}

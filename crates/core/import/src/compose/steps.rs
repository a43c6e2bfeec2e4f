//! Imports a Dockerfile's `RUN` steps. Each is skipped, added to `build`, or reported.

use super::origin::ContainerOrigin;
use crate::command::{escape_references, regex};
use crate::draft::DraftService;

/// Commands that only set up the image.
const IMAGE_SETUP: &str = "(add|user|group)(add|group|mod|user)|(apk|apt|apt-get) (update|clean)|ch(mod|own)|\
    corepack|cp|echo|export|ln|mkdir|mv|rm|set|touch|(npm|yarn|poetry|bundle) (cache|config)|\
    python3? -m venv|pip3? install (--upgrade|-U) pip$";
/// Commands that the language stack's build already covers.
const COVERED_BY_BUILD: &str = "(bundle|pnpm|poetry|yarn) install|cargo (build|fetch|install --path)|go (build|mod)|\
    mvn|npm (ci|install|i)( --\\S+)*$|uv sync|yarn( --\\S+)*$|\
    (python3? -m )?pip3? install( --\\S+)* (-r (\\S*/)?requirements\\.txt|(-e )?\\.)( --\\S+)*$";
const PACKAGE_SCRIPTS: &str = "(npm|pnpm|yarn) run|(pnpm|yarn) build";

pub(super) fn import(origin: &ContainerOrigin, service: &mut DraftService) {
    let Some(file) = &origin.dockerfile else { return };
    let [image_setup, covered_by_build, scripts] = [IMAGE_SETUP, COVERED_BY_BUILD, PACKAGE_SCRIPTS]
        .map(|starts| regex(&format!("^({starts})( |$)")));
    for (line, step) in &origin.stage.steps {
        let is_done = service
            .build
            .as_ref()
            .is_some_and(|build| build.contains(step) || covered_by_build.is_match(step));
        if step.is_empty()
            || is_done
            || image_setup.is_match(step) && !step.contains("&&") && !step.contains(';')
        {
            continue;
        }
        if scripts.is_match(step) {
            service.add_build_step(&escape_references(step));
        } else {
            let problem = format!("its image is prepared by `{step}` ({file}:{line})");
            service
                .add_issue(problem, "if it needs that, install the same here or add it to `build`");
        }
    }
}

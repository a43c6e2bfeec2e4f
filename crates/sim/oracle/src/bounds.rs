//! Checks that a step's outputs are bounded. Excessive output indicates a loop.

use synod_record::Observation;

use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

/// Far above any legitimate step, which at most applies a window of proposals, responds to each,
/// and notifies every watcher and member.
pub(crate) const OUTPUTS_MAX: usize = 20_000;

#[derive(Debug, Default)]
pub(crate) struct BoundsOracle;

impl Oracle for BoundsOracle {
    const NAME: &'static str = "bounds";

    fn observe(
        &mut self,
        _: &OracleContext<'_>,
        observation: &Observation<'_>,
    ) -> Result<(), OracleError> {
        match *observation {
            Observation::Stepped { member, outputs, .. } if outputs.len() > OUTPUTS_MAX => {
                let (name, len) = (member_name(member), outputs.len());
                let message = format!("one step of {name} produced {len} outputs");
                Err(OracleError::member(member, message))
            }
            _ => Ok(()),
        }
    }
}

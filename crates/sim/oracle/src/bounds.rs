//! A step does a bounded amount: a member that wants ever more done at once is caught in a loop.

use synod_record::Observation;

use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

/// Far above what any step of a run wants: applying a whole window of proposals answers each, wakes
/// each watcher, and speaks to each member.
pub(crate) const OUTPUTS_MAX: usize = 20_000;

/// Counts outputs.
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
                let message = format!("one step of {name} wants {len} things done");
                Err(OracleError::member(member, message))
            }
            _ => Ok(()),
        }
    }
}

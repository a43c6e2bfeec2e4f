//! The world of PBFT: members of which some lie.
//!
//! Every member is the production [`Pbft`](synod_pbft::Pbft), liars too. A liar's messages pass
//! through its lies on their way out, and its lies may send more. The oracles watch the honest members
//! only. Time, network, clocks, scripts and traces are those of the store's world.
//!
//! | part | files |
//! |---|---|
//! | the run | `cluster`, `stage`, `settings`, `faults`, `judge`, `labels` |
//! | a member | `host`, `driver`, `disk`, `registers`, `keys` |
//! | those around it | `clients`, `operator` |
//! | the adversary | `liars`, `twins`, `faulty_client` |
//! | what must hold | `oracles` |

mod adversary;
mod clients;
mod cluster;
mod context;
mod convergence;
mod disk;
mod driver;
mod faults;
mod faulty_client;
mod host;
mod keys;
mod labels;
mod operator;
mod oracles;
mod registers;
mod settings;
mod twins;

pub(crate) use cluster::run;

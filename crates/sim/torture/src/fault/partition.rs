//! Cuts network links between members.

use super::FaultContext;

pub(super) async fn inject(ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
    let victim = ctx.pick_victim().await;
    let name = ctx.member_name(victim);
    let others: Vec<usize> =
        (0..ctx.cluster.env.member_count).filter(|index| *index != victim).collect();
    let network = ctx.cluster.env.network.clone();
    let message = match ctx.rng.below(5) {
        0 => {
            network.unplug(victim)?;
            format!("{name} is unplugged")
        }
        1 => {
            others.iter().try_for_each(|other| network.cut(victim, *other))?;
            format!("{name} cannot send to the others")
        }
        2 => {
            others.iter().try_for_each(|other| network.cut(*other, victim))?;
            format!("{name} cannot receive from the others")
        }
        3 => {
            network.cut(victim, others[0])?;
            network.cut(others[0], victim)?;
            format!("{name} and {} are partitioned", ctx.member_name(others[0]))
        }
        _ => {
            for other in others {
                network.cut(victim, other)?;
                network.cut(other, victim)?;
            }
            format!("{name} and the others are partitioned; clients reach all")
        }
    };
    ctx.log(&message);
    ctx.sleep_random(1_000..8_000).await;
    network.heal()
}

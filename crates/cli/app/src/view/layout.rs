//! Fits the live table into the terminal window.

use std::collections::BTreeMap;

use synod_term::{Terminal, WindowSize};

use super::{InstanceRow, live_table};

/// Renders the table and links within `size`. Omits ready instances first, and appends counts of
/// omitted lines.
pub(crate) fn fit_to_window(
    rows: &[InstanceRow],
    links: &[String],
    terminal: &Terminal,
    size: WindowSize,
) -> Vec<String> {
    let mut order: Vec<usize> = (0..rows.len()).collect();
    order.sort_by_key(|&index| rows[index].ready);
    let mut row_count = rows.len().min(size.rows);
    let mut link_count = links.len();
    loop {
        let mut chosen = order[..row_count].to_vec();
        chosen.sort_unstable();
        let chosen = chosen.into_iter().map(|index| &rows[index]);
        let mut lines = live_table(chosen, terminal, size.columns);
        lines.extend(omitted_summary(order[row_count..].iter().map(|&index| &rows[index])));
        if link_count > 0 {
            lines.push(String::new());
            lines.extend_from_slice(&links[..link_count]);
        }
        if link_count < links.len() {
            let more = links.len() - link_count;
            lines.push(format!("… and {more} more links; `synod ps` shows all"));
        }
        if size.fits(&lines) || (row_count, link_count) == (0, 0) {
            return lines;
        }
        // Keep three instances until all links have been dropped.
        if row_count > 3 || link_count == 0 { row_count -= 1 } else { link_count -= 1 }
    }
}

/// Summarises the omitted instances by state.
fn omitted_summary<'a>(rows: impl Iterator<Item = &'a InstanceRow>) -> Option<String> {
    let mut states = BTreeMap::<&str, usize>::new();
    rows.for_each(|row| *states.entry(row.state).or_default() += 1);
    let count: usize = states.values().sum();
    let states: Vec<String> =
        states.into_iter().map(|(state, count)| format!("{count} {state}")).collect();
    (count > 0).then(|| format!("… and {count} more: {}; `synod ps` shows all", states.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_term::ColorChoice;

    fn render(size: WindowSize, links: usize) -> Vec<String> {
        let mut rows: Vec<InstanceRow> =
            (0..40).map(|slot| InstanceRow::example(&format!("web-{slot}-1"), "ready")).collect();
        rows[30] = InstanceRow::example("web-30-1", "starting");
        let links: Vec<String> =
            (0..links).map(|n| format!("  site{n} http://s{n}.localhost")).collect();
        let lines = fit_to_window(&rows, &links, &Terminal::new(ColorChoice::Never, false), size);
        assert!(size.fits(&lines), "{lines:#?}");
        lines
    }

    #[test]
    fn omits_ready_instances_first() {
        let lines = render(WindowSize { columns: 80, rows: 10 }, 1);
        assert_eq!(lines.len(), 9);
        assert!(lines[5].starts_with("web-30-1  starting"), "{lines:#?}");
        assert_eq!(lines[6], "… and 35 more: 35 ready; `synod ps` shows all");
        assert!(lines[8].ends_with("http://s0.localhost"));
        assert_eq!(render(WindowSize { columns: 80, rows: 60 }, 3).len(), 45);
    }

    #[test]
    fn drops_links_before_last_instances() {
        let lines = render(WindowSize { columns: 80, rows: 12 }, 20);
        assert!(lines.iter().any(|line| line.starts_with("web-30-1")), "{lines:#?}");
        assert!(lines.last().is_some_and(|line| line.contains("more links")), "{lines:#?}");
    }

    #[test]
    fn counts_wrapped_rows() {
        let size = WindowSize { columns: 10, rows: 5 };
        assert_eq!(size.wrapped_rows([0, 10, 11, 25]), 1 + 1 + 2 + 3);
    }
}

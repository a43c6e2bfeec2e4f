//! HTML output.

use std::collections::BTreeSet;

use synod_diagram::{Caption, Diagram, EventSelection};

use crate::lost_vote;

fn page() -> String {
    let caption = Caption {
        title: "Two leaders".to_owned(),
        notes: vec!["seed 1742".to_owned()],
        replay: Some("synod lab replay 1742".to_owned()),
    };
    Diagram::new(&lost_vote::trace(), EventSelection::Ancestors).html(&caption)
}

/// Returns the values of `attribute` in the lines that contain `mark`.
fn values(page: &str, mark: &str, attribute: &str) -> Vec<usize> {
    let lines = page.lines().filter(|line| line.contains(mark));
    let values = lines.filter_map(|line| line.split_once(&format!(" {attribute}=\"")));
    values
        .map(|(_, rest)| rest.split('"').next().expect("quoted").parse().expect("a number"))
        .collect()
}

#[test]
fn everything_drawn_is_listed() {
    let page = page();
    let listed: BTreeSet<usize> = values(&page, "<li ", "data-id").into_iter().collect();
    let drawn: BTreeSet<usize> =
        values(&page, "<g class=\"moment", "data-id").into_iter().collect();
    assert!(listed.len() > 30, "{listed:?}");
    assert_eq!(listed, drawn);
}

/// Follows the rows backward from the violation, as the page's script does.
#[test]
fn cause_chain_leads_from_violation_to_timer() {
    let page = page();
    let row = |id: usize| {
        let mark = format!("data-id=\"{id}\"");
        page.lines().find(|line| line.starts_with("<li ") && line.contains(&mark))
    };
    let violation = page.lines().find(|line| line.starts_with("<li class=\"violation\""));
    let mut line = violation.expect("the violation has a row");
    let mut steps = 0;
    while let Some(cause) = ["data-step", "data-cause"]
        .iter()
        .find_map(|attribute| values(line, "<li ", attribute).first().copied())
    {
        line = row(cause).unwrap_or_else(|| panic!("{cause} has no row, though {line} names it"));
        steps += 1;
    }
    assert!(line.contains("n3: election timeout"), "{line}");
    assert!(steps >= 4, "{steps}");
}

#[test]
fn nothing_is_fetched() {
    let page = page();
    for external_reference in ["http://", "https://", "src=", "href=", "@import", "url("] {
        let page = page.replace("http://www.w3.org/2000/svg", "");
        assert!(!page.contains(external_reference), "{external_reference}");
    }
    assert!(page.contains("<code>synod lab replay 1742</code>"), "replay command is missing");
}

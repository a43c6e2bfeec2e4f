//! The sections of the menu and the command palette.

/// An entry of the menu and the palette.
pub(crate) struct MenuSection {
    pub(crate) title: &'static str,
    /// The section's main page, followed by its other pages.
    paths: &'static [&'static str],
    /// The shortcut key, typed after `g`.
    pub(crate) key: char,
    /// SVG path data in a 16 by 16 view box.
    pub(crate) icon: &'static str,
}

/// The last section is shown only in a cluster.
#[rustfmt::skip]
pub(crate) const SECTIONS: &[MenuSection] = &[
    MenuSection { title: "Overview", paths: &["/"], key: 'o', icon: "M1.5 8h3l2-5 3 10 2-5h3" },
    MenuSection { title: "Services", paths: &["/services", "/service"], key: 's', icon: "M2.5 2.5h4v4h-4zM9.5 2.5h4v4h-4zM2.5 9.5h4v4h-4zM9.5 9.5h4v4h-4z" },
    MenuSection { title: "Map", paths: &["/map"], key: 'm', icon: "M1.5 6.5h3v3h-3zM11.5 2.5h3v3h-3zM11.5 10.5h3v3h-3zM4.5 8c4 0 3-4 7-4M4.5 8c4 0 3 4 7 4" },
    MenuSection { title: "Traces", paths: &["/traces", "/trace", "/hot"], key: 't', icon: "M2 3.5h12M4 6.5h5M7 9.5h4M10 12.5h3" },
    MenuSection { title: "Logs", paths: &["/logs"], key: 'l', icon: "M2.5 4.5l3.5 3.5-3.5 3.5M8 12h5.5" },
    MenuSection { title: "Metrics", paths: &["/metrics"], key: 'i', icon: "M2.5 2.5v11h11M5.5 10l2.5-3.5 2 2 3.5-4.5" },
    MenuSection { title: "Changes", paths: &["/changes", "/diff", "/releases"], key: 'c', icon: "M8 4.5l3.5 3.5-3.5 3.5-3.5-3.5zM1.5 8h3M11.5 8h3" },
    MenuSection { title: "Configuration", paths: &["/configs", "/config"], key: 'f', icon: "M2 5h7M12 5h2M9 3.5h3v3h-3zM2 11h2M7 11h7M4 9.5h3v3h-3z" },
    MenuSection { title: "Secrets", paths: &["/secrets", "/secret"], key: 'x', icon: "M3.5 7.5h9v6h-9zM5.5 7.5v-2.5a2.5 2.5 0 0 1 5 0v2.5" },
    MenuSection { title: "Events", paths: &["/events", "/subscription"], key: 'e', icon: "M9 1.5l-5.5 7.5h4l-.5 5.5 5.5-7.5h-4z" },
    MenuSection { title: "Sagas", paths: &["/sagas", "/saga"], key: 'a', icon: "M2 13h4v-4.5h4v-4.5h4" },
    MenuSection { title: "Store", paths: &["/store", "/keys", "/znodes"], key: 'k', icon: "M3 4c0-2.6 10-2.6 10 0s-10 2.6-10 0v8c0 2.6 10 2.6 10 0v-8M3 8c0 2.6 10 2.6 10 0" },
    MenuSection { title: "Gateway", paths: &["/gateway"], key: 'w', icon: "M1.5 8h8M7 5.5l2.5 2.5-2.5 2.5M8.5 2.5h5v11h-5" },
    MenuSection { title: "Nodes", paths: &["/nodes"], key: 'n', icon: "M2.5 2.5h11v4.5h-11zM2.5 9h11v4.5h-11zM5 4.75h1M5 11.25h1" },
];

impl MenuSection {
    pub(crate) fn path(&self) -> &'static str {
        self.paths[0]
    }

    pub(crate) fn contains(&self, path: &str) -> bool {
        self.paths.contains(&path)
    }
}

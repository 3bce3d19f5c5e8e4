//! The icons: strokes on a grid of 24 by 24.

use maud::{Output, ToHtml, html};

#[derive(Clone, Copy)]
pub(crate) enum Icon {
    Overview,
    Broker,
    Topic,
    Group,
    Transaction,
    Schema,
    User,
    Shield,
    Gauge,
    Trash,
    Coordinator,
    Mirror,
    Connector,
    Search,
    Why,
    Alert,
    Info,
    Check,
    Lock,
    Copy,
    Download,
    Menu,
    Close,
    Theme,
    Exit,
    Folder,
    File,
}

impl ToHtml for Icon {
    fn append_html_to(&self, output: &mut Output) {
        const CIRCLE: &str = "M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0";
        let (base, path) = match self {
            Self::Overview => ("", "M3 12h4l3-7 4 14 3-7h4"),
            Self::Broker => ("M4 4h16v6H4zM4 14h16v6H4z", "M8 7h.01M8 17h.01"),
            Self::Topic => ("", "M12 3l9 5-9 5-9-5zM3 12.5l9 5 9-5M3 17l9 5 9-5"),
            Self::Group => (
                "M5.5 8a3.5 3.5 0 1 0 7 0a3.5 3.5 0 1 0-7 0",
                "M3 20c0-7 12-7 12 0M16 5c3.5 1 3.5 5 0 6M18 15c2 1 3 2.5 3 5",
            ),
            Self::Transaction => ("", "M4 8h16M16 4l4 4-4 4M20 16H4M8 12l-4 4 4 4"),
            Self::Schema => ("M9 4C4 4 9 12 4 12c5 0 0 8 5 8", "M15 4c5 0 0 8 5 8-5 0 0 8-5 8"),
            Self::User => ("M8 8a4 4 0 1 0 8 0a4 4 0 1 0-8 0", "M5 21c0-8 14-8 14 0"),
            Self::Shield => ("M12 3l8 3v6c0 5-4 8-8 9-4-1-8-4-8-9V6z", "M9 12l2 2 4-4"),
            Self::Gauge => ("M5 19a9 9 0 1 1 14 0", "M12 14l4-5"),
            Self::Trash => ("", "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13M10 11v5M14 11v5"),
            Self::Coordinator => ("M9 3h6v6H9zM3 15h6v6H3zM15 15h6v6h-6z", "M12 9v3M6 15v-3h12v3"),
            Self::Mirror => ("M3 7l6 5-6 5zM21 7l-6 5 6 5z", "M12 3v18"),
            Self::Connector => ("M6 8h12v3a6 6 0 0 1-12 0z", "M9 3v5M15 3v5M12 17v4"),
            Self::Search => ("M4 11a7 7 0 1 0 14 0a7 7 0 1 0-14 0", "M16 16l5 5"),
            Self::Why => (CIRCLE, "M9.5 9.5c0-3 5-3 5 0 0 2-2.5 2-2.5 4M12 17h.01"),
            Self::Alert => ("M12 4l9.5 16h-19z", "M12 10v4M12 17h.01"),
            Self::Info => (CIRCLE, "M12 11v5M12 8h.01"),
            Self::Check => (CIRCLE, "M8 12.5l3 3 5-6"),
            Self::Lock => ("M5 11h14v10H5z", "M8 11V7a4 4 0 0 1 8 0v4"),
            Self::Copy => ("M9 9h11v11H9z", "M5 15H4V4h11v1"),
            Self::Download => ("", "M12 4v11M7 10l5 5 5-5M4 20h16"),
            Self::Menu => ("", "M4 6h16M4 12h16M4 18h16"),
            Self::Close => ("", "M6 6l12 12M18 6L6 18"),
            Self::Theme => (CIRCLE, "M12 3v18M12 9l4.5-4.5M12 15l7.5-7.5M13 20l7.5-7.5"),
            Self::Exit => ("", "M10 4H4v16h6M9 12h11M16 8l4 4-4 4"),
            Self::Folder => ("", "M3 5h6l2 3h10v11H3z"),
            Self::File => ("", "M6 3h8l5 5v13H6zM14 3v5h5"),
        };
        output.push(html! {
            svg.icon viewBox="0 0 24 24" aria-hidden="true" { path d={ (base) (path) } {} }
        });
    }
}

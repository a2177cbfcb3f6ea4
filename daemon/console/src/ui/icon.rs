//! Icons: strokes on a grid of 16 units.

use maud::{Markup, Render, html};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Icon {
    Activity,
    Alert,
    Approval,
    Back,
    Check,
    Close,
    Cluster,
    Copy,
    Download,
    Edit,
    Flag,
    Forward,
    History,
    Info,
    Key,
    Lock,
    Overview,
    Person,
    Play,
    Plus,
    Policy,
    Refresh,
    Search,
    Server,
    SignOut,
    Stop,
    Usage,
}

impl Icon {
    fn path(self) -> &'static str {
        match self {
            Self::Activity => "M1.5 8h3l2-5.5 3 11 2-5.5h3",
            Self::Alert => "M8 2.2 14.3 13.3H1.7zM8 6.5v3M8 11.4v.1",
            Self::Approval => {
                "M8 1.75a6.25 6.25 0 1 0 0 12.5 6.25 6.25 0 0 0 0-12.5zM5.5 8.2l1.8 1.8 3.2-3.7"
            }
            Self::Usage => "M3 13.5v-4M8 13.5v-11M13 13.5v-7",
            Self::Back => "m10 4-4 4 4 4",
            Self::Check => "m3 8.5 3.2 3.2L13 4.5",
            Self::Close => "m4 4 8 8M12 4l-8 8",
            Self::Cluster => {
                "M6 1.75h4v3.5H6zM1.75 10.75h4v3.5h-4zM10.25 10.75h4v3.5h-4zM8 5.25V8M3.75 10.75V8h8.5v2.75"
            }
            Self::Copy => "M5.75 5.75h8v8h-8zM10.25 3.5V2.25h-8v8H3.5",
            Self::Download => "M8 2v8M4.75 7 8 10.25 11.25 7M2.5 13.5h11",
            Self::Edit => "m10.75 2.5 2.75 2.75-7.75 7.75-3.5.75.75-3.5z",
            Self::Flag => "M3.5 14.25V2.25h9l-2 3.25 2 3.25h-9",
            Self::Forward => "m6 4 4 4-4 4",
            Self::History => "M2.3 9a5.8 5.8 0 1 0 .7-4M2.25 2.25v3h3M8 5v3.25l2 1.25",
            Self::Info => {
                "M8 1.75a6.25 6.25 0 1 0 0 12.5 6.25 6.25 0 0 0 0-12.5zM8 7.5V11M8 5.1v.1"
            }
            Self::Key => {
                "M5.25 7.5a3.25 3.25 0 1 0 0 6.5 3.25 3.25 0 0 0 0-6.5zM7.6 8.4 13.5 2.5M11.25 4.75l2 2"
            }
            Self::Lock => "M3.25 7.25h9.5v6.5h-9.5zM5.25 7.25V5a2.75 2.75 0 0 1 5.5 0v2.25",
            Self::Overview => {
                "M2.25 2.25h4.5v6h-4.5zM9.25 2.25h4.5v3h-4.5zM9.25 7.75h4.5v6h-4.5zM2.25 10.75h4.5v3h-4.5z"
            }
            Self::Person => {
                "M8 2.75a2.5 2.5 0 1 0 0 5 2.5 2.5 0 0 0 0-5zM3.25 13.25c.6-2 2.4-3 4.75-3s4.15 1 4.75 3"
            }
            Self::Play => "M4.5 2.75v10.5L13 8z",
            Self::Plus => "M8 3v10M3 8h10",
            Self::Policy => "M8 1.75 2.75 3.75v4c0 3 2 5.2 5.25 6.5 3.25-1.3 5.25-3.5 5.25-6.5v-4z",
            Self::Refresh => "M13.7 9A5.8 5.8 0 1 1 13 5M13.75 2.25v3h-3",
            Self::Search => "M7 2.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9zM10.3 10.3l3.2 3.2",
            Self::Server => {
                "M2.25 2.25h11.5v4.5H2.25zM2.25 9.25h11.5v4.5H2.25zM4.75 4.5h.1M4.75 11.5h.1"
            }
            Self::SignOut => "M6.5 2.5h-4v11h4M6.5 8h7M10.75 5l3 3-3 3",
            Self::Stop => "M5.4 1.75h5.2l3.65 3.65v5.2l-3.65 3.65H5.4L1.75 10.6V5.4zM5.5 8h5",
        }
    }
}

impl Render for Icon {
    fn render(&self) -> Markup {
        html! { svg.icon viewBox="0 0 16 16" aria-hidden="true" { path d=(self.path()) {} } }
    }
}

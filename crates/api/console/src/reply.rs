//! What a page returns.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use maud::Html;
use portcullis_service::{Error, Guarded};

use crate::ui::Tone;
use crate::{Context, layout};

pub(crate) type Outcome = Result<Reply, Error>;

pub(crate) enum Reply {
    Page(Page),
    /// A page that shows an allow, which is revalidated before it is sent.
    Guarded(Guarded<Page>),
    /// A redirect to a URL, with a message for that page.
    Redirect(String, Tone, String),
    /// A download.
    Raw(Response),
}

/// The content of a page, without the navigation.
pub(crate) struct Page {
    pub(crate) title: String,
    pub(crate) body: Html,
    pub(crate) lead: String,
    pub(crate) actions: Html,
    /// The label and the URL of the parent page.
    pub(crate) back: Option<(String, String)>,
    pub(crate) status: StatusCode,
}

impl Reply {
    /// Ends a successful write, so that reloading the next page does not repeat it.
    pub(crate) fn done(url: String, message: impl Into<String>) -> Self {
        Self::Redirect(url, Tone::Good, message.into())
    }

    pub(crate) fn respond(self, cx: &Context) -> Response {
        match self {
            Self::Page(page) => layout::signed_in(cx, &page),
            Self::Guarded(page) => page.map(|page| layout::signed_in(cx, &page)).into_response(),
            Self::Redirect(url, tone, message) => {
                let mut response = cx.visit.redirect(&url);
                cx.visit.leave_message(tone, &message, response.headers_mut());
                response
            }
            Self::Raw(response) => response,
        }
    }
}

impl Page {
    pub(crate) fn new(title: impl Into<String>, body: Html) -> Self {
        Self {
            title: title.into(),
            body,
            lead: String::new(),
            actions: Html::default(),
            back: None,
            status: StatusCode::OK,
        }
    }

    /// Adds a sentence under the title.
    pub(crate) fn lead(self, lead: impl Into<String>) -> Self {
        Self { lead: lead.into(), ..self }
    }

    /// Adds buttons beside the title.
    pub(crate) fn actions(self, actions: Html) -> Self {
        Self { actions, ..self }
    }

    pub(crate) fn back(self, label: impl Into<String>, url: impl Into<String>) -> Self {
        Self { back: Some((label.into(), url.into())), ..self }
    }

    pub(crate) fn status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }
}

impl From<Page> for Reply {
    fn from(page: Page) -> Self {
        Self::Page(page)
    }
}

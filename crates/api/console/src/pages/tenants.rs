//! Switches to another tenant.

use maud::html;
use portcullis_wire::v1;

use crate::ui::{self, Tone};
use crate::{Context, HOME, Outcome, Page, Route};

pub(super) const ROUTES: &[Route] = &[Route::get("/ui/tenants", |cx| Box::pin(choose(cx)))];

async fn choose(cx: &Context) -> Outcome {
    // Asking for the list without the right would be recorded as a refused call.
    let may_list = cx.session.verify(&cx.visit, "system").await?.rights.contains(&"read");
    let message =
        v1::ListTenantsRequest { page_size: ui::PAGE_SIZE, page_token: cx.param("page").into(), ..Default::default() };
    let found = if may_list { Some(cx.service.list_tenants(cx.request(message)).await?) } else { None };
    let body = html! {
        form.search.card action=(cx.visit.url(HOME, &[])) {
            (ui::field("Tenant", "tenant", &cx.tenant).required())
            (ui::submit("Switch", Tone::Info))
        }
        @if let Some(found) = found {
            (ui::card("All tenants", &html! {
                div.choices {
                    @for tenant in &found.tenants {
                        a.choice href=(cx.visit.url(HOME, &[("tenant", &tenant.id)])) {
                            strong { (tenant.id) }
                            @if tenant.id == cx.tenant { (ui::badge(Tone::Info, "Current")) }
                        }
                    }
                }
                (ui::pager(cx, "page", &found.next_page_token))
            }))
        }
    };
    Ok(Page::new("Switch tenant", body).lead("Each tenant has its own roles, grants and requests.").into())
}

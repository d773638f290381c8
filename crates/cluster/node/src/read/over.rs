//! Evaluation over a tenant, whether it is in memory or spilled to disk.

/// Evaluates `$value` over a tenant and its pending-write overlay, if any, with `$snapshot` bound to one of the four
/// snapshot types. If reading a spilled tenant fails, the result is discarded and an error is returned.
macro_rules! over {
    ($stored:expr, $overlay:expr, |$snapshot:ident| $value:expr) => {{
        use portcullis_storage::resident::IndexedSnapshot as _;
        let overlay: Option<&portcullis_storage::resident::TenantOverlay> = $overlay;
        let result = match $stored {
            portcullis_storage::state::Stored::Resident(index) => {
                $crate::read::over::with_overlay!(index, overlay, |$snapshot| $value)
                    .map_err($crate::read::check::CheckError::from)
            }
            portcullis_storage::state::Stored::Spilled(spilled) => {
                let reading = spilled.read(overlay);
                let value = $crate::read::over::with_overlay!((&reading), overlay, |$snapshot| $value);
                match reading.failure() {
                    None => value.map_err($crate::read::check::CheckError::from),
                    Some(error) => Err($crate::read::check::CheckError::unreadable(&error)),
                }
            }
        };
        result.map_err(|error| error.under(overlay))
    }};
}

/// Like `over!`, for one type of rows.
macro_rules! with_overlay {
    ($rows:expr, $overlay:expr, |$snapshot:ident| $value:expr) => {
        // Only an overlay hides the relationships that an OpenFGA model ignores.
        match $overlay.or_else(|| $rows.index().has_model().then(portcullis_storage::resident::TenantOverlay::empty)) {
            None => {
                let $snapshot = $rows;
                $value
            }
            Some(overlay) => {
                let $snapshot = &$rows.with_overlay(overlay);
                $value
            }
        }
    };
}

pub(crate) use {over, with_overlay};

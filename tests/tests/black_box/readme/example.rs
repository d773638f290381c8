use portcullis_client::{Client, Options, v1};

pub(crate) async fn may_view(endpoints: &[&str], user: &str, document: &str) -> anyhow::Result<bool> {
    let client = Client::new(Options::new(endpoints.iter().copied()))?;
    let item = v1::CheckItem {
        subject: format!("user:{user}"),
        permission: "view".into(),
        resource: format!("document:{document}"),
        ..Default::default()
    };
    let response = client.check(v1::CheckRequest { item: Some(item), ..Default::default() }).await?;
    Ok(response.decision() == v1::Decision::Allow)
}

//! Reports are accurate in text, JSON and CSV.

use portcullis_tests::Cluster;
use serde_json::Value;

use crate::shell::run_in;

const WORLD: [&str; 14] = [
    "role create viewer --permission document#view folder#view",
    "role create owner --permission document#*",
    "role create spare --permission document#print",
    "relationship create document:plan#parent@folder:q3 group:eng#member@user:alice",
    "grant user:alice viewer folder:q3 --id standing",
    "grant user:bob owner document:plan --id ending --for 1h",
    "grant group:gone#member viewer folder:q3 --id deserted",
    "entitlement create see --role viewer --scope folder:q3 --who user:carol user:dave",
    "entitlement create stuck --role viewer --scope folder:q3 --who user:carol --approve",
    "entitlement create idle --role viewer --scope folder:q3 --who group:eng#member",
    "--as user:carol request create see --id asked --reason =1+1",
    "external add user:max --sponsor user:left --until 30d --reason audit",
    "external add user:eve --sponsor user:alice --until 30d --reason audit",
    "revoke ending",
];

#[tokio::test(flavor = "multi_thread")]
async fn reports_are_exact_at_one_revision() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let environment = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    let run = async |line: &str| -> anyhow::Result<String> {
        Ok(run_in(&environment, &line.split(' ').collect::<Vec<_>>()).await?.done())
    };
    for line in WORLD {
        // The value of `--approve` contains spaces, so it is appended separately.
        let words: Vec<&str> = line.split(' ').collect();
        let reviewers: &[&str] = if line.ends_with("--approve") { &["1 of group:gone#member"] } else { &[] };
        run_in(&environment, &[&words[..], reviewers].concat()).await?.done();
    }
    let column = async |line: &str, name: &str| -> anyhow::Result<Vec<String>> {
        let printed = run(&format!("report {line} -o json")).await?;
        let field = |line: &str| -> anyhow::Result<String> {
            Ok(serde_json::from_str::<Value>(line)?[name].as_str().unwrap_or_default().to_owned())
        };
        printed.lines().map(field).collect()
    };
    assert_eq!(column("standing", "id").await?, ["deserted", "standing"]);
    assert_eq!(column("elevated", "id").await?, ["asked"]);
    assert_eq!(column("unused", "id").await?, ["owner", "spare", "idle", "stuck"]);
    assert_eq!(column("unused --for 1ms", "id").await?, ["owner", "spare", "idle", "see", "stuck"]);
    let expected = [
        "group:gone#member has no members",
        "too few approvers at step 1",
        "its sponsor user:left has no grant and is in no relationship",
    ];
    assert_eq!(column("orphans", "problem").await?, expected);
    assert_eq!(column("access --subject user:alice", "resource").await?, ["document:plan", "folder:q3"]);
    assert_eq!(column("access --resource document:plan", "subject").await?, ["user:alice", "user:carol"]);

    let standing = run("report standing -o csv").await?;
    assert!(standing.starts_with("id,role,subject,scope,since,by,end,state\ndeserted,viewer,"), "{standing}");
    // A reason is escaped, so that spreadsheets do not treat it as a formula.
    assert!(run("report elevated -o csv").await?.ends_with(",ACTIVE,'=1+1\n"));
    let access = run("report access --resource document:plan -o csv").await?;
    let by = "grant standing: user:alice is viewer on folder:q3; folder:q3 is the parent of document:plan";
    assert!(access.contains(&format!("user:alice,view,{by}\n")), "{access}");
    assert!(run("--tenant system report unused").await?.contains("UNUSED"));
    run_in(&environment, &["report", "access"]).await?.assert_refused(&["--subject"]);

    // The latest request of an entitlement is on neither its first page nor its last.
    for id in ["a", "b", "d", "e", "f", "c"] {
        run(&format!("--as user:carol request create stuck --id {id}")).await?;
        run(&format!("--as user:carol request cancel {id}")).await?;
    }
    let request = portcullis_client::v1::GetAccessRequestRequest { id: "c".to_owned(), ..Default::default() };
    let latest = cluster.client(1).get_access_request(request).await?.request.and_then(|request| request.requested_at);
    // Unlike protobuf's text form, a report omits the trailing zeros of a fraction.
    let latest = latest.unwrap_or_default().to_string().parse::<portcullis_model::Timestamp>()?.to_string();
    let unused = run("report unused --for 1ms -o json").await?;
    assert!(unused.contains(&latest) && unused.matches("never been requested").count() == 1, "{latest}: {unused}");
    assert_eq!(column("unused", "id").await?, ["owner", "spare", "idle"]);
    cluster.finish()
}

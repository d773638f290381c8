//! Removals that only one side knows when a recovered root combines its rights with those of a shard.

use super::Drill;
use crate::shards::id_of;
use crate::shell::assert_refused_in_time;

impl Drill {
    async fn may_read(&self, user: &str) -> anyhow::Result<bool> {
        let checked = self.run(&format!("--tenant system check user:{user} read tenant:acme")).await?;
        anyhow::ensure!(matches!(checked.status, Some(0 | 1)), "{checked:?}");
        Ok(checked.status == Some(0))
    }

    /// Starts a cluster whose only shard besides the root is `eu`.
    pub(super) async fn without_us() -> anyhow::Result<Self> {
        let drill = Self::start("").await?;
        drill.must("shard delete us").await?;
        Ok(drill)
    }

    /// Restores the root and `eu` from backups that lack the shard `us`, whose own backup has what `later` changes.
    async fn restore_without_a_later_shard(
        &mut self,
        later: impl AsyncFnOnce(&Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.must("backup create DIR/root.pcb").await?;
        self.must("backup create DIR/eu.pcb --shard eu").await?;
        self.must("shard create us --nodes 3").await?;
        self.create("own", "us").await?;
        later(self).await?;
        self.must("backup create DIR/us.pcb --shard us").await?;
        for shard in ["root", "eu", "us"] {
            self.lose(shard)?;
        }
        self.restore_root("DIR/root.pcb", "--lost-shards eu").await?;
        self.until_done("shard list").await?;
        self.restore("eu", "DIR/eu.pcb").await?;
        assert!(self.allows("acme", "alice").await?);
        Ok(())
    }

    async fn in_system(&self, lines: &[&str]) -> anyhow::Result<()> {
        for line in lines {
            self.must(&format!("--tenant system {line}")).await?;
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_was_created_and_rotated_after_the_roots_backup_can_be_rotated_and_revoked() -> anyhow::Result<()> {
    let mut drill = Drill::without_us().await?;
    drill.must("backup create DIR/root.pcb").await?;
    let holder = drill.sharded.holder("service:app", "reader").await?;
    let id = id_of(&holder);
    for secret in 1..=2 {
        drill.must(&format!("key rotate {id}")).await?;
        drill.must(&format!("key revoke {id} --secret {secret}")).await?;
    }
    drill.lose("root")?;
    drill.restore_root("DIR/root.pcb", "--running-shards eu").await?;
    drill.until_done("tenant create recovered").await?;
    let rotated = drill.must(&format!("key rotate {id}")).await?;
    drill.must(&format!("--tenant system grants get api_key.{id}.4")).await?;
    assert_eq!(drill.sharded.run_by(rotated.trim(), drill.nodes["root"], "whoami").await?.status, Some(0));
    for _ in 0..2 {
        drill.must(&format!("key revoke {id}")).await?;
    }
    assert!(!drill.must("key list").await?.contains(id));
    drill.until_refuses(rotated.trim(), drill.nodes["eu"]).await?;
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_does_not_show_a_manager_the_rights_over_an_earlier_tenant_of_that_name() -> anyhow::Result<()> {
    let mut drill = Drill::without_us().await?;
    drill.in_system(&["grant user:old reader tenant:acme --id backed-up"]).await?;
    drill.must("backup create DIR/root.pcb").await?;
    drill.in_system(&["grant user:old reader tenant:acme --id tagged --tag t"]).await?;
    drill.must("tenant delete acme").await?;
    drill.create("acme", "eu").await?;
    drill.in_system(&["grant user:new reader tenant:acme --id control"]).await?;
    let manager = drill.sharded.holder("user:manager", "admin").await?;
    drill.lose("root")?;
    drill.restore_root("DIR/root.pcb", "--running-shards eu").await?;
    drill.until_done("tenant create recovered").await?;
    for (grant, status) in [("control", 0), ("backed-up", 2), ("tagged", 2)] {
        let line = format!("--tenant system grants get {grant}");
        assert_eq!(
            drill.sharded.run_by(&manager.key, drill.nodes["root"], &line).await?.status,
            Some(status),
            "{grant}"
        );
    }
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_waiting_root_removes_is_also_removed_from_the_lost_shards_rights() -> anyhow::Result<()> {
    let mut drill = Drill::without_us().await?;
    let leaked = drill.sharded.holder("service:leaked", "reader").await?;
    drill
        .in_system(&[
            "role create narrowed --permission tenant#read --permission tenant#check",
            "role create deleted --permission tenant#read",
            "role create elevated --permission tenant#read",
            "role create gone --permission tenant#read",
            "grant user:narrowed narrowed tenant:acme",
            "grant group:ops#member reader tenant:acme",
            "grant user:locked reader tenant:acme",
            "lock add user:old --id reused --reason r",
        ])
        .await?;
    drill.must("backup create DIR/root.pcb").await?;
    let rotated = drill.must(&format!("key rotate {}", id_of(&leaked))).await?;
    drill
        .in_system(&[
            "role edit narrowed --remove-permission tenant#read",
            "relationship create group:ops#member@user:member",
            "grant user:holder reader tenant:acme",
            "grant user:session reader tenant:acme --session s",
            "grant user:control reader tenant:acme --id control",
            "grant user:orphan deleted tenant:acme",
            "grant user:standing elevated tenant:acme",
            "role delete gone",
            "lock remove reused",
            "lock add user:locked --id reused --reason r",
        ])
        .await?;
    drill.must("backup create DIR/eu.pcb --shard eu").await?;
    for shard in ["root", "eu", "us"] {
        drill.lose(shard)?;
    }

    drill.restore_root("DIR/root.pcb", "--lost-shards eu").await?;
    drill.until_done("shard list").await?;
    let secret = format!("key revoke {} --secret 2 --timeout 2s", id_of(&leaked));
    assert_refused_in_time(&["cannot be reached: eu"], async || drill.run(&secret).await).await?;
    drill.must(&format!("key revoke {}", id_of(&leaked))).await?;
    drill
        .in_system(&[
            "relationship delete group:ops#member@user:member",
            "revoke --subject user:holder",
            "role delete deleted",
            "role create heir --inherits gone",
            "grant user:heir heir tenant:acme",
            "grant user:stale gone tenant:acme",
            "role update elevated --permission tenant#read --elevated-only",
            "lock remove reused",
        ])
        .await?;
    for line in ["role edit narrowed --add-permission tenant#audit", "revoke --session s", "revoke control"] {
        let run = async || drill.run(&format!("--tenant system {line} --timeout 2s")).await;
        assert_refused_in_time(&["cannot be reached: eu"], run).await?;
    }
    drill.restore("eu", "DIR/eu.pcb").await?;
    drill.until_refuses(rotated.trim(), drill.nodes["eu"]).await?;
    drill.until_done("--tenant system revoke --session s").await?;
    drill
        .in_system(&["role create deleted --permission tenant#read", "role create gone --permission tenant#read"])
        .await?;
    assert!(drill.may_read("control").await?);
    for user in ["narrowed", "member", "holder", "session", "locked", "orphan", "standing", "heir", "stale"] {
        assert!(!drill.may_read(user).await?, "{user}");
    }
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removals_of_a_shard_that_was_not_named_hold_once_it_is_restored() -> anyhow::Result<()> {
    let mut drill = Drill::without_us().await?;
    let leaked = drill.sharded.holder("service:leaked", "reader").await?;
    drill
        .in_system(&[
            "grant group:ops#member reader tenant:acme",
            "grant user:locked reader tenant:acme",
            "lock add user:old --id reused --reason r",
        ])
        .await?;
    let later = async |drill: &Drill| {
        drill.must(&format!("key rotate {}", id_of(&leaked))).await?;
        drill.must(&format!("key revoke {} --secret 1", id_of(&leaked))).await?;
        drill.in_system(&["lock remove reused", "lock add user:locked --id reused --reason r"]).await
    };
    drill.restore_without_a_later_shard(later).await?;
    let rotate = format!("key rotate {}", id_of(&leaked));
    let rotated = drill.sharded.run_by(&leaked.key, drill.nodes["root"], &rotate).await?.stdout;
    assert!(rotated.contains(id_of(&leaked)), "the root has yet to hear of the revocation");
    drill.must(&format!("key revoke {} --secret 1", id_of(&leaked))).await?;
    drill.in_system(&["relationship create group:ops#member@user:member", "grant user:new reader tenant:acme"]).await?;
    drill.restore("us", "DIR/us.pcb").await?;
    assert!(drill.allows("own", "alice").await?);
    assert_eq!(drill.sharded.run_by(rotated.trim(), drill.nodes["root"], "whoami").await?.status, Some(2));
    assert!(drill.may_read("member").await? && drill.may_read("new").await? && !drill.may_read("locked").await?);
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_member_of_a_locked_group_does_not_return_with_a_shard_that_was_not_named() -> anyhow::Result<()> {
    let mut drill = Drill::without_us().await?;
    drill
        .in_system(&[
            "grant group:ops#member reader tenant:acme",
            "relationship create group:ops#member@user:former",
            "relationship create group:ops#member@user:control",
            "lock add group:ops#member --id ops --reason r",
        ])
        .await?;
    drill.restore_without_a_later_shard(async |_| Ok(())).await?;
    drill.in_system(&["relationship delete group:ops#member@user:former"]).await?;
    drill.restore("us", "DIR/us.pcb").await?;
    assert!(drill.allows("own", "alice").await?);
    drill.in_system(&["lock remove ops"]).await?;
    assert!(drill.may_read("control").await? && !drill.may_read("former").await?);
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_to_an_adopted_grant_does_not_undo_its_revocation() -> anyhow::Result<()> {
    let mut drill = Drill::start("").await?;
    drill.in_system(&["role create own --permission tenant#read"]).await?;
    drill.must("backup create DIR/root.pcb").await?;
    drill.in_system(&["grant user:revoked own tenant:acme --id revoked", "grant user:control own tenant:acme"]).await?;
    let lagging = drill.lose("eu")?;
    drill.run("--tenant system revoke revoked --timeout 3s").await?;
    drill.until_done("backup create DIR/us.pcb --shard us").await?;
    for shard in ["root", "us"] {
        drill.lose(shard)?;
    }
    drill.sharded.cluster.restart_unready(lagging)?;
    drill.restore_root("DIR/root.pcb", "--running-shards eu --lost-shards us").await?;
    drill.until_done("--tenant system check user:revoked read tenant:acme").await?;
    // This rewrites every grant of the role, as the start of a scheduled one does.
    drill.run("--tenant system role update own --permission tenant#read --elevated-only --timeout 3s").await?;
    assert!(!drill.may_read("control").await?);
    drill.restore("us", "DIR/us.pcb").await?;
    drill.until_done("tenant create recovered").await?;
    drill.in_system(&["role update own --permission tenant#read --elevated-only=false"]).await?;
    assert!(drill.may_read("control").await? && !drill.may_read("revoked").await?);
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removals_in_a_backup_that_is_found_after_two_recoveries_of_the_root_hold() -> anyhow::Result<()> {
    let mut drill = Drill::without_us().await?;
    drill.in_system(&["grant user:revoked reader tenant:acme --id revoked"]).await?;
    drill.restore_without_a_later_shard(async |drill: &Drill| drill.in_system(&["revoke revoked"]).await).await?;
    drill.in_system(&["grant user:control reader tenant:acme"]).await?;
    drill.must("backup create DIR/second.pcb").await?;
    drill.lose("root")?;
    drill.restore_root("DIR/second.pcb", "--running-shards eu").await?;
    drill.until_done("--tenant system check user:revoked read tenant:acme").await?;
    drill.restore("us", "DIR/us.pcb").await?;
    assert!(drill.allows("own", "alice").await?);
    assert!(drill.may_read("control").await? && !drill.may_read("revoked").await?);
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removals_in_a_newer_backup_of_the_root_hold_after_a_recovery_from_an_older_one() -> anyhow::Result<()> {
    let mut drill = Drill::without_us().await?;
    drill.in_system(&["grant user:locked reader tenant:acme", "grant user:control reader tenant:acme"]).await?;
    drill.must("backup create DIR/older.pcb").await?;
    let lagging = drill.lose("eu")?;
    drill.run("--tenant system lock add user:locked --reason r --timeout 3s").await?;
    drill.must("backup create DIR/newer.pcb").await?;
    drill.lose("root")?;
    drill.sharded.cluster.restart_unready(lagging)?;
    drill.restore_root("DIR/older.pcb", "--running-shards eu").await?;
    // This returns once `eu` has copied from the recovered root.
    drill.until_done("--tenant system grant user:x reader tenant:acme").await?;
    assert!(drill.may_read("locked").await?);
    drill.lose("root")?;
    drill.restore_root("DIR/newer.pcb", "--running-shards eu").await?;
    drill.until_done("--tenant system check user:control read tenant:acme").await?;
    assert!(!drill.may_read("locked").await?);
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removals_in_a_backup_of_a_waiting_root_hold_after_a_recovery_that_lacked_them() -> anyhow::Result<()> {
    let mut drill = Drill::without_us().await?;
    drill.in_system(&["grant user:locked reader tenant:acme", "grant user:control reader tenant:acme"]).await?;
    drill.must("backup create DIR/older.pcb").await?;
    let lagging = drill.lose("eu")?;
    drill.lose("root")?;
    drill.restore_root("DIR/older.pcb", "--lost-shards eu --keep-nodes").await?;
    drill.until_done("shard list").await?;
    drill.run("--tenant system lock add user:locked --reason r --timeout 3s").await?;
    assert!(!drill.may_read("locked").await?);
    drill.must("backup create DIR/newer.pcb").await?;
    drill.lose("root")?;
    drill.sharded.cluster.restart_unready(lagging)?;
    drill.restore_root("DIR/older.pcb", "--running-shards eu").await?;
    drill.until_done("--tenant system grant user:x reader tenant:acme").await?;
    drill.lose("root")?;
    // Repeating this recovery must not hide which backup it came from.
    drill.restore_root("DIR/newer.pcb", "--running-shards eu,misspelt").await?;
    drill.force("root", "--running-shards eu").await?;
    drill.until_done("--tenant system check user:control read tenant:acme").await?;
    assert!(!drill.may_read("locked").await?);
    drill.sharded.cluster.finish()
}

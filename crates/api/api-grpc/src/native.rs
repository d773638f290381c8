//! `portcullis.v1`. Each RPC calls the [`Service`] method of the same name.

use portcullis_service::{Error, Service, size};
use portcullis_wire::rpc;
use tonic::service::Routes;

use crate::convert::Respond;
use crate::router::{Reply, Router, add_method};
use crate::status;

fn reply<T>(result: Result<impl Respond<T>, Error>) -> Reply<T> {
    match result {
        Ok(result) => Ok(result.respond()),
        Err(error) => Err(status::of(error)),
    }
}

/// Calls a method. A list whose page a stock client could not receive is read again with a smaller page size.
macro_rules! call {
    ($service:expr, $method:ident, $request:ident) => {
        $service.$method($request).await
    };
    ($service:expr, $method:ident, $request:ident, $items:ident) => {{
        let mut request = $request;
        loop {
            let page = $service.$method(request.clone()).await;
            match page.as_ref().ok().and_then(|page| size::smaller_page(page, &page.$items)) {
                Some(page_size) => request.message.page_size = page_size,
                None => break page,
            }
        }
    }};
}

/// Defines `add_to` for the listed RPCs. `(stream)` marks one whose request is a stream, and `=> items` a list with the
/// field that holds its page.
macro_rules! services {
    ($($api:ident { $($method:ident $(($stream:ident))? $(=> $items:ident)?;)+ })+) => {
        /// Adds the services to `routes`.
        pub(crate) fn add_to(routes: Routes, service: &Service) -> Routes {
            let mut methods = Router::new(service.clone());
            $($(add_method!(methods, rpc::$api::$method(), |service, $($stream)? request| {
                reply(call!(service, $method, request $(, $items)?))
            });)+)+
            methods.add_to(routes, rpc::PORTCULLIS_V1)
        }
    };
}

services! {
    AccessRequests {
        create_access_request;
        create_access_request_with_keep_alive;
        get_access_request;
        list_access_requests => requests;
        review_access_request;
        retract_review;
        withdraw_access_request;
        cancel_access_request;
        get_approval_status;
        list_approval_statuses => statuses;
        approve_access_request;
    }
    AccessReviews {
        create_access_review;
        get_access_review => grants;
        list_access_reviews => reviews;
        decide_access_review;
        complete_access_review;
        cancel_access_review;
    }
    Audit {
        read_records;
        list_refused_calls;
        list_decisions;
        get_tree_head;
        read_leaves;
        prove_inclusion;
        prove_consistency;
        list_signing_keys;
        rotate_signing_key;
        erase_subjects;
        prune_audit_log;
        witness_head;
        list_leaves_with_name;
        list_witnessed_heads;
    }
    Authorization {
        lookup_resources;
        lookup_subjects;
        lookup_past_subjects;
        check;
        stream_check(stream);
        watch_check;
        batch_check;
        lookup_permissions;
        explain;
    }
    Backups {
        create_backup;
        get_backup_status;
    }
    Cluster {
        init;
        status;
        join;
        add_node;
        promote_node;
        update_node;
        remove_node;
        transfer_leader;
        state_hash;
        get_lease_config;
        set_lease_config;
        reset_time;
        create_join_token;
        list_join_tokens;
        revoke_join_token;
        rotate_authority;
        list_authorities;
        drop_authority;
    }
    ContextualAuthorization {
        check_contextual;
        batch_check_contextual;
    }
    Lookups {
        list_resources;
        list_subjects;
    }
    Credentials {
        create_api_key;
        list_api_keys => api_keys;
        rotate_api_key;
        revoke_api_key;
        set_not_before;
        who_am_i;
        get_current_api_key;
    }
    Entitlements {
        create_entitlement;
        get_entitlement;
        list_entitlements => entitlements;
        edit_entitlement;
        delete_entitlement;
    }
    ExternalSubjects {
        create_external_subject;
        get_external_subject;
        list_external_subjects => external_subjects;
        update_external_subject;
        delete_external_subject;
    }
    Grants {
        create_grant;
        get_grant;
        list_grants => grants;
        revoke_grants;
        revoke_grants_by_filter;
        renew_grant;
        keep_grant_alive;
        relinquish_grant;
        consume_grant;
    }
    Locks {
        create_lock;
        get_lock;
        list_locks => locks;
        delete_lock;
        get_coverage;
    }
    IdentityProviders {
        set_scim;
        get_scim;
        set_transmitter;
        delete_transmitter;
        list_transmitters;
    }
    Offboarding {
        offboard_subject;
        deactivate_subject;
        reactivate_subject;
        get_deactivation;
        list_deactivations => deactivations;
    }
    Relationships {
        import_relationships(stream);
        load_relationships(stream);
        export_relationships;
        write_relationships;
        delete_relationships;
        replace_subjects;
        delete_object;
        classify_updates;
        acquire_fencing_token;
        read_relationships;
    }
    Reports {
        report_unused;
        report_orphans;
        report_access;
    }
    RiskScores {
        set_risk_score;
        get_risk_score;
        list_risk_scores => risk_scores;
        delete_risk_score;
    }
    Roles {
        create_role;
        get_role;
        list_roles => roles;
        edit_role;
        delete_role;
    }
    Schemas {
        write_schema;
        read_schema;
        validate_schema;
    }
    Routes {
        write_routes;
        list_routes;
    }
    Separations {
        create_separation;
        list_separations;
        delete_separation;
    }
    Shards {
        create_shard;
        list_shards;
        get_shard_status;
        delete_shard;
        add_shard_node;
        remove_shard_node;
        block_caller;
        unblock_caller;
        locate_tenants;
        move_tenant;
        cancel_tenant_move;
        get_tenant_move;
        join_without_root;
    }
    Targets {
        report_target;
        list_targets;
        delete_target;
        list_target_grants => grants;
    }
    Tenants {
        apply_configuration;
        get_configuration_digest;
        export_tenant;
        list_access_changes;
        import_tenant;
        create_tenant;
        list_tenants => tenants;
        get_tenant;
        configure_tenant;
        delete_tenant;
    }
    Watch {
        watch;
        watch_in_parts;
    }
    Webhooks {
        create_webhook;
        get_webhook;
        list_webhooks;
        delete_webhook;
        test_webhook;
        list_dead_letters => dead_letters;
        rotate_webhook_secret;
        redeliver_events;
    }
}

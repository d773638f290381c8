//! Shards, and the tenants in them.

use futures::future::BoxFuture;
use portcullis_wire::v1;

use crate::client::Client;
use crate::error::Error;

impl Client {
    method!(
        /// Creates a shard, and returns when it can take tenants. A repetition finishes an interrupted creation.
        ///
        /// # Errors
        ///
        /// `SHARD_EXISTS` if the name has other nodes or regions, `SHARD_INVALID` for a bad name, `SHARD_MEMBERSHIP` for an
        /// unknown node, and `SHARD_FORMING` if one of its nodes does not answer. Also the [common errors](Error#common-errors).
        create_shard: Shards, CreateShardRequest => CreateShardResponse
    );
    method!(
        /// Lists all shards, beginning with the root, and all nodes.
        ///
        /// # Errors
        ///
        /// The [common errors](Error#common-errors).
        list_shards: Shards, ListShardsRequest => ListShardsResponse
    );
    method!(
        /// Returns the state of a shard as its own nodes report it.
        ///
        /// # Errors
        ///
        /// `SHARD_NOT_FOUND`, `SHARD_FORMING` or `SHARD_UNREACHABLE`. Also the [common errors](Error#common-errors).
        get_shard_status: Shards, GetShardStatusRequest => GetShardStatusResponse
    );
    method!(
        /// Deletes a shard with its audit log.
        ///
        /// # Errors
        ///
        /// `SHARD_NOT_FOUND`, or `SHARD_NOT_EMPTY` if it has tenants. Also the [common errors](Error#common-errors).
        delete_shard: Shards, DeleteShardRequest => DeleteShardResponse
    );
    method!(
        /// Adds a node to a shard, or makes a learner a voter. A repetition finishes an interrupted addition.
        ///
        /// # Errors
        ///
        /// `SHARD_NOT_FOUND`, `SHARD_FORMING` or `SHARD_UNREACHABLE`; `SHARD_MEMBERSHIP` if the node is unknown, was removed from
        /// the shard, or has not caught up. Also the [common errors](Error#common-errors).
        add_shard_node: Shards, AddShardNodeRequest => AddShardNodeResponse
    );
    method!(
        /// Removes a node from a shard for good. A repetition finishes an interrupted removal.
        ///
        /// # Errors
        ///
        /// `SHARD_NOT_FOUND`, `SHARD_FORMING` or `SHARD_UNREACHABLE`; `SHARD_INVALID` for the only voter, and `SHARD_MEMBERSHIP`
        /// if the shard would lose its majority. Also the [common errors](Error#common-errors).
        remove_shard_node: Shards, RemoveShardNodeRequest => RemoveShardNodeResponse
    );
    method!(
        /// Refuses all calls of a subject or an API key in one shard. It works while the root is unreachable.
        ///
        /// # Errors
        ///
        /// `SHARD_NOT_FOUND` or `API_KEY_NOT_FOUND`; `SHARD_INVALID` for the root, and `LAST_ADMINISTRATOR` if no administrator
        /// could remove the block. Also the [common errors](Error#common-errors).
        block_caller: Shards, BlockCallerRequest => BlockCallerResponse
    );
    method!(
        /// Removes a block, if there is one.
        ///
        /// # Errors
        ///
        /// `SHARD_NOT_FOUND`, or `SHARD_INVALID` for the root. Also the [common errors](Error#common-errors).
        unblock_caller: Shards, UnblockCallerRequest => UnblockCallerResponse
    );
    method!(
        /// Returns the shards of up to 1,000 tenants, and omits those that do not exist.
        ///
        /// # Errors
        ///
        /// The [common errors](Error#common-errors).
        locate_tenants: Shards, LocateTenantsRequest => LocateTenantsResponse
    );
    method!(
        /// Starts moving a tenant to another shard. [`Client::get_tenant_move`] shows when the move is complete.
        ///
        /// # Errors
        ///
        /// `TENANT_NOT_FOUND`, `SHARD_NOT_FOUND` or `SHARD_FORMING`; `SHARD_INVALID` for a built-in tenant, and `MOVE_UNFINISHED`
        /// during another move of the tenant. Also the [common errors](Error#common-errors).
        move_tenant: Shards, MoveTenantRequest => MoveTenantResponse
    );
    method!(
        /// Asks that a tenant's move be cancelled. [`Client::get_tenant_move`] shows whether it was.
        ///
        /// # Errors
        ///
        /// `MOVE_NOT_FOUND`, and the [common errors](Error#common-errors).
        cancel_tenant_move: Shards, CancelTenantMoveRequest => CancelTenantMoveResponse
    );
    method!(
        /// Returns the last move of a tenant.
        ///
        /// # Errors
        ///
        /// The [common errors](Error#common-errors).
        get_tenant_move: Shards, GetTenantMoveRequest => GetTenantMoveResponse
    );
    method!(
        /// Joins a node to the cluster without making it a member of the root shard.
        ///
        /// # Errors
        ///
        /// Those of [`Client::join`].
        join_without_root: Shards, JoinRequest => JoinResponse
    );
}

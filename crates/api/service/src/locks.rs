//! `portcullis.v1.Locks`.

use portcullis_machine::command::{CreateLock, DeleteLock, End};
use portcullis_machine::{Operation, placeholder};
use portcullis_model::{LockId, Subject};
use portcullis_wire::v1::create_lock_request::Until;
use portcullis_wire::{self as wire, FieldError, v1};

use crate::call::{Call, position};
use crate::scim::restrictions;
use crate::warnings::Change;
use crate::{Error, Request, Service, paging, reason};

impl Service {
    pub async fn create_lock(&self, request: Request<v1::CreateLockRequest>) -> Result<v1::CreateLockResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let command = create(&message)?.proposal().generating_id(message.id.is_empty());
        let target: Subject = wire::field("target", &message.target)?;
        restrictions::assume_right(&call, &tenant, &target).await?;
        let written = call.write(tenant.clone(), message.options.as_ref(), command).await;
        if let Subject::Object(subject) = &target
            && restrictions::may_have_copies(&written)
        {
            restrictions::copy(&call, &tenant, subject).await?;
        }
        let written = written?;
        let position = Some(position(&self.node, &written));
        let warnings = call.warnings(&tenant, Change::Lock(&message.target)).await;
        Ok(v1::CreateLockResponse { lock: Some(wire::wire_lock(&written.outcome)), position, warnings })
    }

    pub async fn get_lock(&self, request: Request<v1::GetLockRequest>) -> Result<v1::GetLockResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let id: LockId = wire::field("id", &call.message.id)?;
        let source = call.source(&tenant, call.message.consistency.as_ref()).await?;
        let read = call.node.reads().lock(&source, &tenant, &id)?;
        let lock = read
            .found
            .ok_or_else(|| reason::LOCK_NOT_FOUND.error(format!("lock `{id}` does not exist: see `lock list`")))?;
        let position = Some(wire::position(call.node.group_id(), read.revision));
        Ok(v1::GetLockResponse { lock: Some(wire::wire_lock(&lock)), position })
    }

    pub async fn list_locks(&self, request: Request<v1::ListLocksRequest>) -> Result<v1::ListLocksResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant)?;
        let list = paging::list("locks", &[tenant.as_str()]);
        let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
        let source = call.source(&tenant, message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let read = call.node.reads().locks(&source, &tenant, after.as_deref(), max)?;
        Ok(v1::ListLocksResponse {
            locks: read.found.items.iter().map(wire::wire_lock).collect(),
            next_page_token: paging::token(&list, read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn delete_lock(&self, request: Request<v1::DeleteLockRequest>) -> Result<v1::DeleteLockResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let id: LockId = wire::field("id", &call.message.id)?;
        let written = call.write(tenant.clone(), call.message.options.as_ref(), DeleteLock { id: id.clone() }).await;
        if restrictions::may_have_copies(&written) {
            restrictions::unlock_copies(&call, &tenant, &id).await?;
        }
        let written = written?;
        Ok(v1::DeleteLockResponse { position: Some(position(&self.node, &written)) })
    }
}

fn create(message: &v1::CreateLockRequest) -> Result<CreateLock, FieldError> {
    Ok(CreateLock {
        id: wire::optional("id", &message.id)?.unwrap_or_else(placeholder),
        target: wire::field("target", &message.target)?,
        end: match &message.until {
            None => End::Never,
            Some(Until::End(end)) => End::At(wire::timestamp("end", end)?),
            Some(Until::Duration(duration)) => End::After(wire::duration_ms("duration", duration)?),
        },
    })
}

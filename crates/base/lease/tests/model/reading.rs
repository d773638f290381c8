//! The steps of a read, and the invariants on its result.

use portcullis_lease::Fault;

use crate::answer::{Load, Loads, Read, Ready, Stage, View};
use crate::state::{ModelState, NOW, Violation};
use crate::step::Rules;

impl Rules<'_> {
    /// Invokes a read and performs its first load.
    pub(crate) fn read(&self, state: &mut ModelState, id: usize, key: u8) {
        state.node(id).read = Some(new_read(state, key, None));
        self.load(state, id);
    }

    pub(crate) fn load(&self, state: &mut ModelState, id: usize) {
        let Some(mut read) = state.node(id).read.take() else { return };
        let Stage::Loading(loads) = &mut read.stage else { return };
        let node = &state.nodes[id];
        match self.order[loads.taken] {
            Load::Expiry => loads.expiry = node.holder.expiry(),
            Load::Clock => loads.now = Some(NOW),
            Load::View => {
                let mark = node.holder.mark();
                let value = node.last_of(read.key, 0, mark.base);
                let applied = if self.fault == Some(Fault::PendingAboveApplied) { node.applied } else { 0 };
                let pending = node.last_of(read.key, mark.base.max(applied), mark.registered.index);
                let has_floor = state.has_acknowledged(id, read.floor);
                loads.view = Some(View { mark, value, pending, has_floor });
            }
        }
        loads.taken += 1;
        if loads.taken < self.order.len() {
            state.node(id).read = Some(read);
            return;
        }
        let Ok((began, view)) = loads.begin(self.faults()) else { return };
        if let Some(ready) = read.ready.take() {
            return self.emit(state, id, &read, &ready, &view);
        }
        if view.pending > 0 && !began.may_ignore_pending_of(&view.mark) {
            read.stage = Stage::Waiting(began);
            state.node(id).read = Some(read);
            return;
        }
        self.answer(state, id, &read, view, began.token(&view.mark));
    }

    pub(crate) fn resolve(&self, state: &mut ModelState, id: usize) {
        let Some(read) = state.node(id).read.take() else { return };
        let Stage::Waiting(began) = &read.stage else { return };
        let mark = state.nodes[id].holder.mark();
        let value = state.nodes[id].last_of(read.key, 0, mark.base);
        self.answer(state, id, &read, View { mark, value, pending: 0, has_floor: true }, began.token(&mark));
    }

    fn answer(&self, state: &mut ModelState, id: usize, read: &Read, view: View, token: u64) {
        let base = view.mark.base as usize;
        if view.mark.base > state.declared {
            state.found(Violation::NotVisible);
        } else if state.committed.get(..base) != Some(&state.nodes[id].log[..base]) {
            state.found(Violation::NotCommitted);
        } else if !view.has_floor || view.value < read.floor_of_key {
            state.found(Violation::Stale);
        } else if token < view.mark.base || token < read.floor {
            state.found(Violation::Token);
        }
        if self.slice.emission {
            let ready = Ready { value: view.value, base: view.mark.base };
            state.node(id).read = Some(new_read(state, read.key, Some(ready)));
        }
    }

    /// Sends the result, or restarts the read if a newer entry affects it.
    fn emit(&self, state: &mut ModelState, id: usize, read: &Read, ready: &Ready, view: &View) {
        let touched = state.nodes[id].last_of(read.key, ready.base, view.mark.registered.index) > 0;
        let ignored = self.fault == Some(Fault::EmitTouched);
        if touched && !ignored {
            state.node(id).read = Some(new_read(state, read.key, None));
        } else if ready.value < read.floor_of_key {
            state.found(Violation::Stale);
        }
    }
}

/// Creates a read that is invoked now, and so must reflect everything acknowledged so far.
fn new_read(state: &ModelState, key: u8, ready: Option<Ready>) -> Read {
    Read {
        key,
        floor: state.acknowledged(),
        floor_of_key: state.acknowledged_of(key),
        stage: Stage::Loading(Loads::default()),
        ready,
    }
}

//! ZooKeeper's multi request: applies several operations to the tree, all or nothing.

use ottla_common::coordination::protocol::{CoordinationError, Op, OpResult};

use super::{CommandContext, Tree};
use crate::limits::MULTI_OPS_MAX;

impl Tree {
    /// Applies the operations in order. Each sees the effects of those before it. If one fails,
    /// nothing has changed: all work is done on a clone, which replaces the tree at the end. The
    /// clone is cheap, because it shares all unchanged nodes with the tree.
    pub(super) fn apply_multi(
        &mut self,
        context: &mut CommandContext<'_>,
        ops: &[Op],
    ) -> Result<Vec<OpResult>, CoordinationError> {
        if ops.len() > MULTI_OPS_MAX {
            let limit = format!("{MULTI_OPS_MAX} operations in a multi");
            return Err(CoordinationError::LimitReached { limit });
        }
        let mut draft = self.clone();
        let mut results = Vec::with_capacity(ops.len());
        for (index, op) in ops.iter().enumerate() {
            match draft.apply(context, op) {
                Ok(result) => results.push(result),
                Err(error) => {
                    // The earlier operations are discarded with the draft, and must fire no
                    // watches.
                    context.changes.clear();
                    return Err(CoordinationError::MultiFailed { index, error: Box::new(error) });
                }
            }
        }
        *self = draft;
        Ok(results)
    }
}

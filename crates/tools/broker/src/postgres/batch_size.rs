//! The size of a batch. One that is too large for the server's time limit would fail for ever.

use crate::target::Failure;

pub(super) struct BatchSize {
    current: usize,
    max: usize,
}

impl BatchSize {
    pub(super) fn new(max: usize) -> Self {
        Self { current: max, max }
    }

    pub(super) fn get(&self) -> usize {
        self.current
    }

    /// Shrinks after a batch that the server did not finish, until all `waiting` items fit in one.
    pub(super) fn adapt<T>(&mut self, waiting: usize, result: Result<T, Failure>) -> Result<T, Failure> {
        if matches!(result, Err(Failure::Unavailable(_))) {
            self.current = (self.current.min(waiting) / 4).max(1);
        } else if waiting <= self.current {
            self.current = self.max;
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_server_gets_smaller_batches_until_nothing_is_waiting() {
        let (mut size, mut waiting, mut batches) = (BatchSize::new(2_000), 100, Vec::new());
        while waiting > 0 {
            let batch = size.get().min(waiting);
            let result = if batch > 30 { Err(Failure::Unavailable(String::new())) } else { Ok(batch) };
            waiting -= size.adapt(waiting, result).unwrap_or(0);
            batches.push(batch);
        }
        assert_eq!((batches, size.get()), (vec![100, 25, 25, 25, 25], 2_000));
    }
}

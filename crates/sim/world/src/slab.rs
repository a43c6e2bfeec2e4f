//! Stores packets in flight, so that queued events stay small.

/// Items by index. Freed indices are reused.
#[derive(Debug)]
pub(crate) struct Slab<T> {
    slots: Vec<Option<T>>,
    free: Vec<u32>,
}

impl<T> Slab<T> {
    pub(crate) fn new() -> Self {
        Self { slots: Vec::with_capacity(256), free: Vec::with_capacity(256) }
    }

    pub(crate) fn insert(&mut self, item: T) -> u32 {
        if let Some(index) = self.free.pop() {
            self.slots[index as usize] = Some(item);
            return index;
        }
        self.slots.push(Some(item));
        u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 items are stored")
    }

    pub(crate) fn remove(&mut self, index: u32) -> T {
        let item = self.slots[index as usize].take().expect("slot is occupied");
        self.free.push(index);
        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reuses_slots() {
        let mut slab = Slab::new();
        let (a, b) = (slab.insert('a'), slab.insert('b'));
        assert_eq!(slab.remove(a), 'a');
        assert_eq!(slab.insert('c'), a);
        assert_eq!((slab.remove(b), slab.remove(a)), ('b', 'c'));
    }
}

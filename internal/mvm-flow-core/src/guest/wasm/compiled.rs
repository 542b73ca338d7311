//! What was compiled, for whoever asks next. A compilation keeps its result itself: it goes on, and is worth it, when whoever
//! asked for it has gone away.

use std::{collections::HashMap, future::Future, sync::Arc};

use parking_lot::Mutex;

use crate::{guest::CannotRun, id::ModuleHash};

/// Compiled modules in memory. A module takes about ten times its size.
const KEPT_MAX: usize = 64;

/// The modules that were used last.
#[derive(Debug)]
pub(crate) struct Compiled<T> {
    kept: Arc<Mutex<Kept<T>>>,
    /// One module is compiled at a time: many workflows begin with the same one.
    compiling: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug)]
struct Kept<T> {
    uses: u64,
    /// With each, which use was its last.
    modules: HashMap<ModuleHash, (u64, T)>,
}

impl<T> Default for Compiled<T> {
    fn default() -> Self {
        let kept = Kept {
            uses: 0,
            modules: HashMap::new(),
        };
        Self {
            kept: Arc::new(Mutex::new(kept)),
            compiling: Arc::default(),
        }
    }
}

impl<T: Clone + Send + 'static> Compiled<T> {
    /// The module of that hash; if there is none, `compile` makes it of what `bytes` gives, on a thread of its own.
    pub(crate) async fn module<E: From<CannotRun>>(
        &self,
        hash: &ModuleHash,
        bytes: impl Future<Output = Result<Vec<u8>, E>>,
        compile: impl FnOnce(&[u8]) -> Result<T, CannotRun> + Send + 'static,
    ) -> Result<T, E> {
        if let Some(module) = self.kept.lock().get(hash) {
            return Ok(module);
        }
        let turn = Arc::clone(&self.compiling).lock_owned().await;
        if let Some(module) = self.kept.lock().get(hash) {
            return Ok(module);
        }
        let bytes = bytes.await?;
        let (kept, hash) = (Arc::clone(&self.kept), hash.clone());
        let compiling = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let module = compile(&bytes)?;
            kept.lock().keep(hash, module.clone());
            Ok(module)
        });
        let compiled = compiling.await.unwrap_or_else(|error| {
            Err(CannotRun {
                what: "the module could not be compiled",
                why: error.to_string(),
            })
        });
        Ok(compiled?)
    }
}

impl<T: Clone> Kept<T> {
    fn get(&mut self, hash: &ModuleHash) -> Option<T> {
        self.uses += 1;
        let (used, module) = self.modules.get_mut(hash)?;
        *used = self.uses;
        Some(module.clone())
    }

    /// Keeps a module, in the place of the one that was not used for longest.
    fn keep(&mut self, hash: ModuleHash, module: T) {
        if self.modules.len() >= KEPT_MAX {
            let oldest = self.modules.iter().min_by_key(|(_, (used, _))| *used);
            if let Some(oldest) = oldest.map(|(hash, _)| hash.clone()) {
                self.modules.remove(&oldest);
            }
        }
        self.uses += 1;
        self.modules.insert(hash, (self.uses, module));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    fn hash(number: usize) -> ModuleHash {
        ModuleHash::of(&number.to_le_bytes())
    }

    async fn bytes() -> Result<Vec<u8>, CannotRun> {
        Ok(vec![1, 2, 3])
    }

    #[tokio::test]
    async fn what_nobody_waits_for_any_more_is_compiled_once_all_the_same() {
        let compiled = Compiled::default();
        let (begun, begins) = oneshot::channel();
        let (go_on, waits) = mpsc::channel::<()>();
        let first = hash(1);
        let impatient = compiled.module(&first, bytes(), move |bytes| {
            begun.send(()).unwrap();
            waits.recv().unwrap();
            Ok(bytes.len())
        });
        tokio::select! {
            _ = impatient => panic!("it is not compiled yet"),
            begun = begins => begun.unwrap(),
        }
        let next = compiled.module(&first, bytes(), |_| panic!("it is compiled again"));
        tokio::pin!(next);
        assert!(next.as_mut().now_or_never().is_none());
        go_on.send(()).unwrap();
        assert_eq!(next.await.unwrap(), 3);
    }

    #[tokio::test]
    async fn a_module_that_cannot_be_compiled_is_tried_again() {
        let compiled = Compiled::default();
        let refuse = |_: &[u8]| {
            Err(CannotRun {
                what: "the module could not be compiled",
                why: "it is none".into(),
            })
        };
        let module = hash(1);
        let refused: Result<(), _> = compiled.module(&module, bytes(), refuse).await;
        assert!(refused.is_err());
        let panicked = compiled.module(&module, bytes(), |_| panic!("a defect"));
        assert!(panicked.await.is_err());
        let compiles = compiled.module(&module, bytes(), |_| Ok(()));
        compiles.await.unwrap();
    }

    #[test]
    fn the_one_that_was_not_used_for_longest_makes_room() {
        let compiled = Compiled::default();
        let mut kept = compiled.kept.lock();
        for number in 0..KEPT_MAX {
            kept.keep(hash(number), number);
        }
        assert_eq!(kept.get(&hash(0)), Some(0));
        kept.keep(hash(KEPT_MAX), KEPT_MAX);
        assert_eq!(kept.get(&hash(0)), Some(0));
        assert_eq!(kept.get(&hash(1)), None);
        assert_eq!(kept.modules.len(), KEPT_MAX);
    }
}

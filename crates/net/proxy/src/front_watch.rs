//! What a front knows, for those who wait until somebody serves behind it.
//! Refuses to ask anybody: it hears what the front has found out.

use std::net::SocketAddr;

use tokio::sync::watch;

use crate::roster::View;

/// Of the looks through a front that hears from nobody that he serves, so many are spared between two that are made: the front gives up
/// a question after 1.5 s, and who is slower than that may serve all the same.
const SPARED: u32 = 7;

/// Follows what a front knows of its replicas. Does not keep the front.
#[derive(Debug, Clone)]
pub struct FrontWatch {
    view: watch::Receiver<View>,
    /// What each replica said last; why none is known, while none is.
    told: watch::Receiver<String>,
    /// How many looks were not worth it since the last that was.
    spared: u32,
}

impl FrontWatch {
    pub(crate) fn new(view: watch::Receiver<View>, told: watch::Receiver<String>) -> Self {
        Self { view, told, spared: SPARED }
    }

    /// Why it is not worth it to look through the front: no replica is known, or none serves, which the front asks them anyway.
    pub fn nobody(&mut self) -> Option<String> {
        let (known, serving) = {
            let view = self.view.borrow_and_update();
            (!view.usable.is_empty(), view.serving)
        };
        if serving || (known && self.spared >= SPARED) {
            self.spared = 0;
            return None;
        }
        self.spared = self.spared.saturating_add(1);
        Some(self.told.borrow().clone())
    }

    /// Those that have been silent for so long that their open connections are cut, since others serve.
    #[must_use]
    pub fn lost(&self) -> Vec<SocketAddr> {
        self.view.borrow().lost.clone()
    }

    /// Ends when the front sees its replicas in another way than when [`Self::nobody`] was asked; never, once it is gone.
    pub async fn changed(&mut self) {
        if self.view.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

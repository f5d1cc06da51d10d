//! One detail of the status document that says what goes on; each of its changes is a line in the log.
//! Refuses to repeat itself, and to outlive whoever knows it.

use net_health::StatusBoard;

pub(crate) struct Told {
    board: StatusBoard,
    detail: &'static str,
    about: &'static str,
    warns: bool,
    text: String,
}

impl Told {
    pub(crate) fn new(board: &StatusBoard, detail: &'static str, about: &'static str) -> Self {
        Self { board: board.clone(), detail, about, warns: false, text: String::new() }
    }

    /// Of what somebody should know at once.
    pub(crate) fn warning(board: &StatusBoard, detail: &'static str, about: &'static str) -> Self {
        let mut told = Self::new(board, detail, about);
        told.warns = true;
        told
    }

    pub(crate) fn tell(&mut self, text: &str) {
        if self.text == text {
            return;
        }
        self.board.detail(self.detail, text);
        if !text.is_empty() && self.warns {
            tracing::warn!(what = self.detail, now = text, "{}", self.about);
        } else if !text.is_empty() {
            tracing::info!(what = self.detail, now = text, "{}", self.about);
        }
        text.clone_into(&mut self.text);
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.text.is_empty()
    }
}

impl Drop for Told {
    fn drop(&mut self) {
        self.tell("");
    }
}

#[cfg(test)]
mod tests {
    use base_names::Component;

    use super::*;

    #[test]
    fn nothing_is_told_any_more_once_the_task_that_knew_it_has_ended_with_its_child() {
        let board = StatusBoard::new("etcd-0", Component::Etcd, "1");
        let mut alarm = Told::warning(&board, "alarm", "etcd takes no writes");
        alarm.tell("NOSPACE");
        assert_eq!(board.document().details["alarm"], "NOSPACE");
        drop(alarm);
        assert!(board.document().details.is_empty());
    }
}

//! The row in which the command of a temporary console names the user's next step.

use qd_mux::Model;
use qd_ui::{Role, width};

use super::Screen;
use crate::chrome::Chrome;

impl Screen {
    /// Draws the text, in which backticks enclose keys.
    pub(super) fn draw_guide(&mut self, model: &Model, chrome: &Chrome) {
        let row = model.guide_row().map(|row| row.intersect(self.area(model)));
        let Some(row) = row.filter(|row| !row.is_empty()) else {
            return;
        };
        self.frame.fill(row, self.theme.blank(Role::BarBackground));
        let mut x = row.x + 1;
        let roles = [Role::TextInfo, Role::HintKey].into_iter().cycle();
        for (part, role) in chrome.guide().split('`').zip(roles) {
            let text = self.theme.text(part);
            let style = self.theme.on(role, Role::BarBackground);
            self.frame
                .put_str(x, row.y, row.right().saturating_sub(x), &text, style);
            x = x.saturating_add(u16::try_from(width(&text)).unwrap_or(u16::MAX));
        }
    }
}

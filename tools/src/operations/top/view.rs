//! The state of the screen of `raftline top`, and the keys that change it.

use super::tables::{TopOrder, TopRow, TopSnapshot, TopTable};
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::widgets::TableState;
use std::ops::ControlFlow;

pub(super) struct TopView {
    /// The index of the table that has the keyboard focus.
    pub(super) focus: usize,
    pub(super) cursors: [TableState; 3],
    pub(super) orders: [TopOrder; 3],
    pub(super) filter: String,
    pub(super) is_typing: bool,
    /// The table and the name of the row whose detail view is open.
    pub(super) detail: Option<(usize, String)>,
    /// The first line of the detail view's text that is shown.
    pub(super) detail_scroll: u16,
}

impl TopView {
    /// Creates the initial view. A table that has no column called `sort` keeps its default order.
    pub(super) fn new(snapshot: &TopSnapshot, sort: Option<&str>, filter: String) -> Self {
        let orders = snapshot.tables.each_ref().map(|table| table.order(sort));
        let (cursors, is_typing, detail, detail_scroll) = Default::default();
        Self {
            focus: TOPICS,
            cursors,
            orders,
            filter,
            is_typing,
            detail,
            detail_scroll,
        }
    }

    /// Returns a table's rows as they are shown. The filter does not apply to brokers.
    pub(super) fn rows<'a>(&self, snapshot: &'a TopSnapshot, table: usize) -> Vec<&'a TopRow> {
        snapshot.tables[table].arranged(
            self.orders[table],
            if table == BROKERS { "" } else { &self.filter },
        )
    }

    /// Handles a key, and returns `Break` if the user quits.
    pub(super) fn press(&mut self, key: KeyEvent, snapshot: &TopSnapshot) -> ControlFlow<()> {
        match key.code {
            KeyCode::Char('c') if key.modifiers == KeyModifiers::CONTROL => {
                return ControlFlow::Break(());
            }
            code if self.is_typing => self.edit_filter(code),
            KeyCode::Char('q') => return ControlFlow::Break(()),
            code if self.detail.is_some() => self.press_in_detail(code),
            KeyCode::Esc if self.filter.is_empty() => return ControlFlow::Break(()),
            KeyCode::Esc => self.filter.clear(),
            KeyCode::Char('/') => self.is_typing = true,
            KeyCode::Tab => self.focus = (self.focus + 1) % self.cursors.len(),
            KeyCode::Down | KeyCode::Char('j') => self.cursors[self.focus].select_next(),
            KeyCode::Up | KeyCode::Char('k') => self.cursors[self.focus].select_previous(),
            KeyCode::Char('s') => self.sort_by_next_column(&snapshot.tables[self.focus]),
            KeyCode::Char('r') => self.orders[self.focus].is_descending ^= true,
            KeyCode::Enter => {
                let rows = self.rows(snapshot, self.focus);
                let selected = self.cursors[self.focus].selected();
                let row = rows.get(selected.unwrap_or(0)).or(rows.last());
                self.detail = row.map(|row| (self.focus, row.name.clone()));
                self.detail_scroll = 0;
            }
            _ => {}
        }

        ControlFlow::Continue(())
    }

    fn sort_by_next_column(&mut self, table: &TopTable) {
        let order = &mut self.orders[self.focus];
        *order = TopOrder::by((order.column + 1) % table.headings().len());
    }

    fn edit_filter(&mut self, code: KeyCode) {
        match code {
            KeyCode::Char(character) => self.filter.push(character),
            KeyCode::Backspace => _ = self.filter.pop(),
            KeyCode::Enter => self.is_typing = false,
            KeyCode::Esc => (self.filter, self.is_typing) = (String::new(), false),
            _ => {}
        }
    }

    fn press_in_detail(&mut self, code: KeyCode) {
        match code {
            KeyCode::Esc | KeyCode::Enter => self.detail = None,
            KeyCode::Down | KeyCode::Char('j') => {
                self.detail_scroll = self.detail_scroll.saturating_add(1)
            }
            KeyCode::Up | KeyCode::Char('k') => {
                self.detail_scroll = self.detail_scroll.saturating_sub(1)
            }
            _ => {}
        }
    }
}

/// The index of the table of brokers.
pub(super) const BROKERS: usize = 0;
/// The index of the table of topics.
pub(super) const TOPICS: usize = 1;
/// The index of the table of groups.
pub(super) const GROUPS: usize = 2;

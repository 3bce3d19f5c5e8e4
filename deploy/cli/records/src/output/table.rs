//! Lays out tables. On a terminal that is too narrow, headings and then the widest cells wrap,
//! and then the last columns move to a table of their own. In a pipe each row stays one line, for
//! scripts.

use console::{Term, measure_text_width as width_of};

use super::color::{Color, of_state, paint};

const GAP: &str = "  ";
/// Columns do not shrink below this width. Those of numbers do not shrink at all.
const WRAPPED_WIDTH_MIN: usize = 10;

/// `None` if standard output is no terminal.
pub(super) fn terminal_width() -> Option<usize> {
    let terminal = Term::stdout();
    terminal.is_term().then(|| terminal.size_checked().map_or(80, |(_, width)| width.into()))
}

pub(super) fn lines(head: &[&str], rows: Vec<Vec<String>>, limit: Option<usize>) -> Vec<String> {
    let head: Vec<String> = head.iter().map(|name| name.to_uppercase()).collect();
    fitted(&head, &rows, limit.unwrap_or(usize::MAX))
}

fn fitted(head: &[String], rows: &[Vec<String>], limit: usize) -> Vec<String> {
    let fits = |count: &usize| total(&widths(&head[..*count], rows, limit)) <= limit;
    let count = (3..=head.len()).rev().find(fits).unwrap_or(head.len().min(2));
    let widths = widths(&head[..count], rows, limit);
    let mut lines = row_lines(&head[..count], &widths, |_| Some(Color::Bold));
    for row in rows {
        lines.extend(row_lines(&row[..count], &widths, of_state));
    }
    if count < head.len() {
        // The first column names the rows.
        let rest = |row: &[String]| [&row[..1], &row[count..]].concat();
        let rows: Vec<_> = rows.iter().map(|row| rest(row)).collect();
        lines.push(String::new());
        lines.extend(fitted(&rest(head), &rows, limit));
    }
    lines
}

fn total(widths: &[usize]) -> usize {
    widths.iter().sum::<usize>() + GAP.len() * widths.len().saturating_sub(1)
}

fn widths(head: &[String], rows: &[Vec<String>], limit: usize) -> Vec<usize> {
    let of_cells = |column: usize| rows.iter().map(|row| width_of(&row[column])).max().unwrap_or(0);
    let columns = 0..head.len();
    let mut widths: Vec<_> = columns.clone().map(|at| of_cells(at).max(head[at].len())).collect();
    let longest_word = |column: usize| head[column].split(' ').map(str::len).max().unwrap_or(0);
    for column in columns.clone() {
        if total(&widths) > limit {
            widths[column] = of_cells(column).max(longest_word(column));
        }
    }
    let is_text = |cell: &str| cell != "-" && cell.parse::<i64>().is_err();
    let texts: Vec<bool> =
        columns.clone().map(|at| rows.iter().any(|row| is_text(&row[at]))).collect();
    while total(&widths) > limit {
        let can_shrink =
            |at: &usize| texts[*at] && widths[*at] > WRAPPED_WIDTH_MIN.max(longest_word(*at));
        let Some(widest) = columns.clone().filter(can_shrink).max_by_key(|at| widths[*at]) else {
            break;
        };
        widths[widest] -= 1;
    }
    widths
}

fn row_lines(cells: &[String], widths: &[usize], color: fn(&str) -> Option<Color>) -> Vec<String> {
    let wrapped: Vec<_> =
        cells.iter().zip(widths).map(|(cell, width)| wrap(cell, *width)).collect();
    let line = |number: usize| {
        let mut line = String::new();
        for ((parts, width), cell) in wrapped.iter().zip(widths).zip(cells) {
            let part = parts.get(number).copied().unwrap_or_default();
            match color(cell).filter(|_| !part.is_empty()) {
                Some(color) => line += &paint(color, part),
                None => line += part,
            }
            line += &" ".repeat(width.saturating_sub(width_of(part)) + GAP.len());
        }
        line.trim_end().to_owned()
    };
    (0..wrapped.iter().map(Vec::len).max().unwrap_or(0)).map(line).collect()
}

/// Breaks after a space or a comma if possible.
fn wrap(text: &str, width: usize) -> Vec<&str> {
    let (mut rest, mut parts) = (text, Vec::new());
    while width_of(rest) > width {
        let starts = rest.char_indices().map(|(at, _)| at).skip(1);
        let Some(fits) = starts.take_while(|at| width_of(&rest[..*at]) <= width).last() else {
            break;
        };
        let end = match rest[fits..].starts_with(' ') {
            true => fits,
            false => rest[..fits].rfind([' ', ',']).map_or(fits, |at| at + 1),
        };
        parts.push(rest[..end].trim_end());
        rest = rest[end..].trim_start();
    }
    parts.push(rest);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(limit: Option<usize>) -> Vec<String> {
        let row = ["日本", "7", "orders-0,orders-1,orders-2"].map(str::to_owned).to_vec();
        let lines = lines(&["group", "leader epoch", "partitions"], vec![row], limit);
        // The tests may run on a terminal.
        lines.iter().map(|line| line.replace("\x1b[1m", "").replace("\x1b[0m", "")).collect()
    }

    #[test]
    fn a_table_wraps_only_to_fit_a_limit() {
        let whole =
            ["GROUP  LEADER EPOCH  PARTITIONS", "日本   7             orders-0,orders-1,orders-2"];
        assert_eq!(table(None), whole);
        assert_eq!(table(Some(80)), whole);
        assert_eq!(
            table(Some(35)),
            [
                "GROUP  LEADER  PARTITIONS",
                "       EPOCH",
                "日本   7       orders-0,orders-1,",
                "               orders-2"
            ]
        );
        let split = table(Some(20));
        assert_eq!(split[..4], ["GROUP  LEADER EPOCH", "日本   7", "", "GROUP  PARTITIONS"]);
        assert_eq!(wrap("abcdefg", 3), ["abc", "def", "g"]);
    }
}

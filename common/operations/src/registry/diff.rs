//! Compares two texts by lines, for the versions of a schema.

/// The cells of the table of common subsequences, 2 bytes each. Beyond it, all lines between the
/// first and the last change count as changed.
const CELLS_MAX: usize = 4 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiffLine {
    Same(String),
    Removed(String),
    Added(String),
}

/// All lines of both texts. A comma at the end of a line makes no difference, since JSON gains one
/// when something is added below.
pub fn diff(old: &str, new: &str) -> Vec<DiffLine> {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let is_same = |i: usize, j: usize| match (old.get(i), new.get(j)) {
        (Some(old), Some(new)) => old.trim_end_matches(',') == new.trim_end_matches(','),
        _ => false,
    };
    let head = (0..).take_while(|&n| is_same(n, n)).count();
    let rest = old.len().min(new.len()) - head;
    let tail = (1..=rest).take_while(|&n| is_same(old.len() - n, new.len() - n)).count();
    let (old_end, new_end) = (old.len() - tail, new.len() - tail);

    // The length of the longest common subsequence of the changed parts, from lines i and j on.
    let width = new_end - head + 1;
    let cells = (old_end - head + 1).saturating_mul(width);
    let mut table = vec![0_u16; if cells <= CELLS_MAX { cells } else { 0 }];
    let cell = |i: usize, j: usize| (i - head) * width + j - head;
    let common = |table: &[u16], i, j| table.get(cell(i, j)).copied().unwrap_or(0);
    for i in (head..old_end).rev().filter(|_| cells <= CELLS_MAX) {
        for j in (head..new_end).rev() {
            let length = match is_same(i, j) {
                true => common(&table, i + 1, j + 1) + 1,
                false => common(&table, i + 1, j).max(common(&table, i, j + 1)),
            };
            if let Some(own) = table.get_mut(cell(i, j)) {
                *own = length;
            }
        }
    }

    let line = |lines: &[&str], at: usize| lines.get(at).copied().unwrap_or_default().to_owned();
    let (mut i, mut j, mut lines) = (0, 0, Vec::new());
    while i < old.len() || j < new.len() {
        if is_same(i, j) && (i < old_end) == (j < new_end) {
            lines.push(DiffLine::Same(line(&new, j)));
            (i, j) = (i + 1, j + 1);
        } else if i < old_end
            && (j >= new_end || common(&table, i + 1, j) >= common(&table, i, j + 1))
        {
            lines.push(DiffLine::Removed(line(&old, i)));
            i += 1;
        } else {
            lines.push(DiffLine::Added(line(&new, j)));
            j += 1;
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marked(old: &str, new: &str) -> String {
        let lines = diff(&old.replace(' ', "\n"), &new.replace(' ', "\n"));
        let mark = |line| match line {
            DiffLine::Same(text) => text,
            DiffLine::Removed(text) => format!("-{text}"),
            DiffLine::Added(text) => format!("+{text}"),
        };
        lines.into_iter().map(mark).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_what_has_changed_is_marked() {
        assert_eq!(marked("a b c d e", "a x c e f"), "a -b +x c -d e +f");
        assert_eq!(marked("[ a ]", "[ a, b ]"), "[ a, +b ]");
        assert_eq!([marked("", "a"), marked("a a", "a"), marked("", "")], ["+a", "a -a", ""]);
    }

    #[test]
    fn long_texts_are_compared_coarsely() {
        let text = |name: &str| (0..3000).map(|n| format!("{name}{n}\n")).collect::<String>();
        assert_eq!(diff(&format!("x\n{}y", text("a")), &format!("x\n{}y", text("b"))).len(), 6002);
    }
}

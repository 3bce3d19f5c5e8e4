//! Repairs DuckDB's CSV and JSON on their way to a pipe or a file.

use std::io::{self, BufRead, Write};

use ottla_operations::record_text::is_formula;

pub(super) enum Cleaning {
    /// DuckDB prints this word for null, since it prints an empty text without quotes.
    PipedCsv { null: String },
    /// Puts a `'` before each cell that a spreadsheet would take for a formula.
    CsvFile,
    /// Quotes `NaN` and the infinities, which JSON lacks.
    Json,
}

impl Cleaning {
    /// Returns how many formulas it has defused.
    pub(super) fn copy(&self, mut from: impl BufRead, mut to: impl Write) -> io::Result<u64> {
        let (mut cell, mut cleaned, mut defused) = (Vec::new(), Vec::new(), 0);
        let (mut is_quoted, mut is_escaped, mut last_end) = (false, false, b'\n');
        let is_json = matches!(self, Self::Json);
        loop {
            let chunk = from.fill_buf()?;
            if chunk.is_empty() {
                return to.write_all(&cell).map(|()| defused);
            }
            for &byte in chunk {
                let ends_cell = matches!(byte, b',' | b'\n' | b'\r')
                    || is_json && matches!(byte, b':' | b'[' | b']' | b'}');
                if is_quoted || !ends_cell {
                    is_quoted ^= byte == b'"' && !is_escaped;
                    is_escaped = is_json && byte == b'\\' && !is_escaped;
                    cell.push(byte);
                    continue;
                }
                if !(cell.is_empty() && [last_end, byte] == *b"\r\n") {
                    defused += u64::from(self.write(&cell, &mut cleaned));
                }
                cleaned.push(byte);
                cell.clear();
                last_end = byte;
            }
            let length = chunk.len();
            from.consume(length);
            to.write_all(&cleaned)?;
            cleaned.clear();
        }
    }

    /// Returns whether the cell was a formula.
    fn write(&self, cell: &[u8], to: &mut Vec<u8>) -> bool {
        match (self, cell) {
            (Self::PipedCsv { .. }, b"") => to.extend(b"\"\""),
            (Self::PipedCsv { null }, _) if cell == null.as_bytes() => {}
            (Self::Json, b"NaN" | b"Infinity" | b"-Infinity") => {
                to.extend([b"\"", cell, b"\""].concat());
            }
            (Self::CsvFile, _) => {
                let (quote, text) = cell.split_at(usize::from(cell.starts_with(b"\"")));
                let shown = String::from_utf8_lossy(text);
                let is_number = shown.starts_with('-') && shown.parse::<f64>().is_ok();
                let is_defused = is_formula(&shown) && !is_number;
                to.extend(quote.iter().chain(is_defused.then_some(&b'\'')).chain(text));
                return is_defused;
            }
            _ => to.extend(cell),
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_cells_change_however_the_bytes_arrive() {
        let piped = Cleaning::PipedCsv { null: "nil".to_owned() };
        for (cleaning, text, expected) in [
            (
                &piped,
                ",nil,\"a,,\"\"\n\nnil\",nils\r\n\nnil\n",
                "\"\",,\"a,,\"\"\n\nnil\",nils\r\n\"\"\n\n",
            ),
            (
                &Cleaning::CsvFile,
                "=a,\" +1,=2\",-1.5,-inf,-1+1,,\"\",a=1\n",
                "'=a,\"' +1,=2\",-1.5,-inf,'-1+1,,\"\",a=1\n",
            ),
            (
                &Cleaning::Json,
                r#"{"a":NaN,"\\":[-Infinity],"b":"\",NaN,"}"#,
                r#"{"a":"NaN","\\":["-Infinity"],"b":"\",NaN,"}"#,
            ),
        ] {
            for capacity in [1, 100] {
                let (from, mut to) =
                    (io::BufReader::with_capacity(capacity, text.as_bytes()), Vec::new());
                cleaning.copy(from, &mut to).unwrap();
                assert_eq!(str::from_utf8(&to).unwrap(), expected);
            }
        }
    }
}

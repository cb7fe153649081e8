//! Recognises the labels of rows of totals, such as `Grand Total` or `Summe`.
//!
//! Invariant: only the cell's text decides. Whether its row has totals is for `rows::totals`.

/// The words for a total, in lower case.
const TOTALS: [&str; 25] = [
    "total",
    "totals",
    "totale",
    "totaal",
    "gesamt",
    "gesamtbetrag",
    "gesamtergebnis",
    "gesamtsumme",
    "ergebnis",
    "summa",
    "razem",
    "итого",
    "合計",
    "合计",
    "总计",
    "総計",
    "小計",
    "小计",
    "grand_total",
    "sub_total",
    "sub-total",
    "sous-total",
    "subtotal",
    "summe",
    "zwischensumme",
];
/// Those of [`TOTALS`] that the name of a group may follow.
const HEADINGS: [&str; 3] = ["subtotal", "summe", "zwischensumme"];
/// The words that may stand beside one of [`TOTALS`] in a whole label.
const QUALIFIERS: [&str; 12] = [
    "grand",
    "sub",
    "general",
    "général",
    "generale",
    "geral",
    "amount",
    "due",
    "cost",
    "charges",
    "net",
    "ht",
];
/// Every label in ASCII contains one of these, in some case.
const STEMS: [[u8; 3]; 5] = [*b"tot", *b"sum", *b"sam", *b"ebn", *b"zem"];

/// How much a cell looks like the label of a row of totals, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Label {
    /// `Total May 2025`, but also `Total Recall` and `Lump sum`.
    Mention,
    /// `acme Total` and AWS's `InvoiceTotal`, but also `Colgate Total`.
    Ending,
    /// `Total`, `Grand Total (USD)` and `Total for May`.
    Whole,
}

impl Label {
    #[inline]
    pub(crate) fn of(cell: &[u8]) -> Option<Self> {
        // A label ends with a word, or has a space after its first word. Most cells are ids,
        // numbers and times, for which this test is enough.
        let ends_with_word =
            (cell.last()).is_some_and(|last| !last.is_ascii_digit() && *last != b'Z');
        let has_words =
            || cell.first().is_some_and(u8::is_ascii_alphabetic) && cell.contains(&b' ');
        if (ends_with_word || has_words()) && has_stem(cell) {
            Self::of_words(str::from_utf8(cell).ok()?)
        } else {
            None
        }
    }

    fn of_words(text: &str) -> Option<Self> {
        // Names such as `requests_total` are one word, and a sentence's last word has its period.
        let is_decoration = |letter: char| !letter.is_alphanumeric() && letter != '.';
        let words = text.split(' ').map(|word| word.trim_matches(is_decoration));
        let words = words.filter(|word| !word.is_empty());
        let is = |word: &str, list: &[&str]| list.contains(&word.to_lowercase().as_str());
        let (first, last) = (words.clone().next()?, words.clone().next_back()?);
        let is_currency =
            |word: &str| word.len() == 3 && word.bytes().all(|byte| byte.is_ascii_uppercase());
        let mut rest = words.skip_while(|word| is(word, &QUALIFIERS));
        let head = rest.next().filter(|word| is(word, &TOTALS));
        let is_whole = head.is_some_and(|head| {
            is(head, &HEADINGS)
                || rest.clone().next() == Some("for")
                || rest.all(|word| is(word, &QUALIFIERS) || is_currency(word))
        });
        let is_sum = || is(first, &["sum"]) || is(last, &["sum"]);
        if is_whole {
            Some(Self::Whole)
        } else if is(last, &TOTALS) || last.ends_with("Total") || matches!(text, "Sum" | "SUM") {
            Some(Self::Ending)
        } else {
            (head.is_some() || is_sum()).then_some(Self::Mention)
        }
    }
}

/// Whether a cell is more than a [`Label::Mention`].
pub(crate) fn is_label(cell: &[u8]) -> bool {
    Label::of(cell) > Some(Label::Mention)
}

/// Rules out nearly all names and descriptions, much faster than splitting them into words.
fn has_stem(cell: &[u8]) -> bool {
    let mut last_three = 0_u32;
    let ends_stem = |byte: &u8| {
        last_three = last_three >> 8 | u32::from(byte | b' ') << 16;
        let is_it = |&[a, b, c]: &[u8; 3]| u32::from_le_bytes([a, b, c, 0]) == last_three;
        STEMS.iter().any(is_it)
    };
    cell.iter().any(ends_stem) || !cell.is_ascii()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_word_for_a_total_is_a_whole_label_in_any_case() {
        for word in TOTALS {
            for cell in [word.to_owned(), word.to_uppercase() + ":"] {
                assert_eq!(Label::of(cell.as_bytes()), Some(Label::Whole), "{cell}");
            }
        }
    }

    #[test]
    fn a_label_is_whole_only_without_words_of_its_own() {
        for (cells, label) in [
            (
                "Grand Total (USD)|*** TOTAL ***|grand_total|Sous-total|Total amount due|Total $|\
                 Total for May|Summe Mai|Итого",
                Some(Label::Whole),
            ),
            (
                "acme Total|InvoiceTotal|May 2025 total|SUM",
                Some(Label::Ending),
            ),
            (
                "Total Recall|Total May 2025|Total (3 items)|sum|Lump sum",
                Some(Label::Mention),
            ),
            ("TotalEnergies|total-17|Summer|a total of two|Köln|", None),
            (
                "total_cost|requests_total|http.requests.total|It is 42 in total.",
                None,
            ),
        ] {
            for cell in cells.split('|') {
                assert_eq!(Label::of(cell.as_bytes()), label, "{cell}");
            }
        }
    }
}

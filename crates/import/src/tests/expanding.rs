//! Small xlsx and Parquet files that expand greatly.
//!
//! Invariant: each is read correctly, or refused with the cause and a remedy.

#[cfg(feature = "xlsx")]
mod xlsx {
    use std::io::{Cursor, Write};

    use zip::write::{SimpleFileOptions, ZipWriter};

    use crate::tests::events_of_file;

    const MIB: usize = 1 << 20;
    const LONG_CELL: &str = "! a cell unpacks to more than 32 MiB; shorten it";

    fn row(texts: &[&str], rest: &str) -> String {
        let cell = |text| format!("<c t=\"str\"><v>{text}</v></c>");
        let cells = String::from_iter(texts.iter().map(cell));
        format!("<row>{cells}{rest}</row>")
    }

    /// A sheet with the ids 1 and 2. The row of the first ends with `cells`, and `rows` follow it.
    fn table(cells: &str, rows: &str) -> String {
        row(&["id"], "") + &row(&["1"], cells) + rows + &row(&["2"], "")
    }

    /// A workbook of `sheets`, and of other parts by their path below `xl/`.
    fn workbook(sheets: &[String], others: &[(&str, String)]) -> Vec<u8> {
        let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
        let mut add = |name: &str, xml: &str| {
            let options = SimpleFileOptions::default().compression_level(Some(1));
            zip.start_file(name, options).unwrap();
            zip.write_all(xml.as_bytes()).unwrap();
        };
        let link = |id: usize, kind: &str, to: &str| {
            format!(r#"<Relationship Id="{id}" Type="/relationships/{kind}" Target="{to}"/>"#)
        };
        let mut links = String::new();
        let mut list = String::new();
        for (id, rows) in sheets.iter().enumerate() {
            links += &link(id, "worksheet", &format!("{id}.xml"));
            list += &format!(r#"<sheet name="s{id}" r:id="{id}"/>"#);
            let xml = format!("<worksheet><sheetData>{rows}</sheetData></worksheet>");
            add(&format!("xl/{id}.xml"), &xml);
        }
        let all = |links: &str| format!("<Relationships>{links}</Relationships>");
        add(
            "_rels/.rels",
            &all(&link(0, "officeDocument", "xl/workbook.xml")),
        );
        add("xl/_rels/workbook.xml.rels", &all(&links));
        add("xl/workbook.xml", &format!("<workbook>{list}</workbook>"));
        for (name, xml) in others {
            add(&format!("xl/{name}"), xml);
        }
        zip.finish().unwrap().into_inner()
    }

    fn read(sheets: &[String], others: &[(&str, String)]) -> Vec<String> {
        events_of_file(workbook(sheets, others), "for=a")
    }

    fn texts(text: &str, count: usize) -> [(&'static str, String); 1] {
        let texts = format!("<si><t>{text}</t></si>").repeat(count);
        [("sharedStrings.xml", format!("<sst>{texts}</sst>"))]
    }

    #[test]
    fn a_row_of_more_than_a_mebibyte_is_invalid() {
        let cell = "<c t=\"s\"><v>0</v></c>";
        let texts = texts(&"x".repeat(32_767), 1);
        assert_eq!(read(&[table(&cell.repeat(32), "")], &texts), ["1@a", "2@a"]);
        assert_eq!(
            read(&[table(&cell.repeat(33), "")], &texts),
            ["2: longer than 1048576 bytes", "2@a"]
        );
        assert_eq!(
            read(&[row(&["id"], &cell.repeat(33))], &texts),
            ["! line 1: the first row is longer than 1048576 bytes; shorten it"]
        );
    }

    #[test]
    fn a_huge_cell_is_refused_whatever_size_the_zip_declares() {
        let long = "x".repeat(40 * MIB);
        for cell in ["<c><v>@</v></c>", "<c><f>@</f></c>", "<c x=\"@\"/>"] {
            let mut book = workbook(&[table(&cell.replace('@', &long), "")], &[]);
            assert_eq!(events_of_file(&book, "for=a"), [LONG_CELL], "{cell}");
            // The sheet comes first. Its unpacked size is in its header and in the directory.
            for at in [22, memchr::memmem::find(&book, b"PK\x01\x02").unwrap() + 24] {
                book[at..at + 4].copy_from_slice(&100_u32.to_le_bytes());
            }
            let told = events_of_file(book, "for=a");
            assert!(told[0].contains("larger than its declared"), "{told:?}");
        }
        assert_eq!(read(&[table("", "")], &texts(&long, 1)), [LONG_CELL]);
    }

    #[test]
    fn many_texts_and_empty_rows_are_not_taken_for_a_huge_cell() {
        let empty = format!("<row x=\"{}\"/>", "x".repeat(140)).repeat(300_000);
        let texts = texts(&"x".repeat(32_767), 1300);
        assert_eq!(read(&[table("", &empty)], &texts), ["1@a", "2@a"]);
    }

    #[test]
    fn too_many_texts_are_refused() {
        let texts = format!("<sst>{}</sst>", "<si/>".repeat(18_000_000));
        assert_eq!(
            read(&[table("", "")], &[("sharedStrings.xml", texts)]),
            ["! its texts need more than 768 MiB of memory; save the sheet as CSV"]
        );
    }

    #[test]
    fn styles_are_limited_above_the_most_that_excel_has() {
        let read_styles = |code_bytes: usize, count: usize, rest: &str| {
            let format = format!(
                "<numFmt numFmtId=\"200\" formatCode=\"{}\"/>",
                "0".repeat(code_bytes)
            );
            let styles = "<xf numFmtId=\"200\"/>".repeat(count);
            let xml = format!(
                "<styleSheet><numFmts>{format}</numFmts><cellXfs>{styles}</cellXfs>{rest}\
                 </styleSheet>"
            );
            read(&[table("", "")], &[("styles.xml", xml)])
        };
        assert_eq!(read_styles(20, 65_490, ""), ["1@a", "2@a"]);
        for told in [
            read_styles(MIB, 300, ""),
            read_styles(1, 1, &"<a/>".repeat(1_000_000)),
            read_styles(1, 0, &" ".repeat(33 * MIB)),
        ] {
            assert!(
                told[0].starts_with("! its styles, names or list"),
                "{told:?}"
            );
        }
    }

    #[test]
    fn long_formulas_are_limited_in_total() {
        let formula = "1".repeat(MIB);
        let cells = format!("<c><f t=\"array\" ref=\"B2:ZZ2\">{formula}</f></c>");
        assert_eq!(
            read(&[table(&(cells + &"<c/>".repeat(128)), "")], &[]),
            ["! line 2: the long formulas have more than 128 MiB; save the sheet as CSV"]
        );
    }

    #[test]
    fn a_thousand_sheets_are_searched_and_more_need_a_name() {
        let mut sheets = vec![String::new(); 1000];
        sheets[..3].fill("<row><c r=\"XFD1\"><v>1</v></c></row>".to_owned());
        sheets[999] = table("", "");
        assert_eq!(read(&sheets, &[]), ["1@a", "2@a"]);
        sheets.push(String::new());
        let book = workbook(&sheets, &[]);
        assert_eq!(
            events_of_file(&book, "for=a"),
            ["! it has more than 1000 sheets; name one with --sheet"]
        );
        assert_eq!(events_of_file(&book, "for=a sheet=s999"), ["1@a", "2@a"]);
    }
}

#[cfg(feature = "parquet")]
mod parquet {
    use std::sync::Arc;

    use parquet::basic::{Compression, Encoding, ZstdLevel};
    use parquet::data_type::{ByteArray, ByteArrayType};
    use parquet::file::properties::{WriterProperties, WriterPropertiesBuilder};
    use parquet::file::writer::SerializedFileWriter;
    use parquet::schema::parser::parse_message_type;

    use crate::tests::events_of_file;

    const TOO_LARGE: &str = "! the pages of the columns that are read need more than 768 MiB of \
                             memory; export it with smaller row groups or fewer columns, or as CSV";

    fn zstd() -> WriterPropertiesBuilder {
        WriterProperties::builder().set_compression(Compression::ZSTD(ZstdLevel::default()))
    }

    /// A file of text columns, in which an empty text is null. The first column is `id`.
    fn file(columns: &[Vec<&str>], properties: WriterPropertiesBuilder) -> Vec<u8> {
        let others = (1..columns.len()).map(|at| format!("optional binary c{at};"));
        let schema = format!(
            "message m {{ optional binary id; {} }}",
            String::from_iter(others)
        );
        let schema = Arc::new(parse_message_type(&schema).unwrap());
        let properties = Arc::new(properties.build());
        let mut writer = SerializedFileWriter::new(Vec::new(), schema, properties).unwrap();
        let mut group = writer.next_row_group().unwrap();
        for texts in columns {
            let levels = Vec::from_iter(texts.iter().map(|text| i16::from(!text.is_empty())));
            let filled = texts.iter().filter(|text| !text.is_empty());
            let values = Vec::from_iter(filled.map(|text| ByteArray::from(*text)));
            let mut column = group.next_column().unwrap().unwrap();
            let typed = column.typed::<ByteArrayType>();
            typed.write_batch(&values, Some(&levels), None).unwrap();
            column.close().unwrap();
        }
        group.close().unwrap();
        writer.into_inner().unwrap()
    }

    #[test]
    fn rows_stay_aligned_across_pages_in_every_encoding() {
        let ids = Vec::from_iter((0..10_000).map(|id| format!("i{id}")));
        let mut ids = Vec::from_iter(ids.iter().map(String::as_str));
        ids.iter_mut().step_by(7).for_each(|id| *id = "");
        let tenants = Vec::from_iter(["a", "b", "c"].into_iter().cycle().take(ids.len()));
        let expected = ids.iter().zip(&tenants).map(|(id, tenant)| match *id {
            "" => "null".to_owned(),
            id => format!("{id}@{tenant}"),
        });
        let expected = Vec::from_iter(expected);
        for (encoding, has_dictionary, page_bytes) in [
            (Encoding::PLAIN, true, 1 << 20),
            (Encoding::PLAIN, false, 100),
            (Encoding::DELTA_BYTE_ARRAY, false, 1000),
            (Encoding::DELTA_LENGTH_BYTE_ARRAY, false, 1000),
        ] {
            let properties = zstd().set_encoding(encoding).set_write_batch_size(10);
            let properties = properties.set_dictionary_enabled(has_dictionary);
            let properties = properties.set_data_page_size_limit(page_bytes);
            let file = file(&[ids.clone(), tenants.clone()], properties);
            let told = events_of_file(file, "tenant=c1 null=");
            assert_eq!(told.len(), expected.len(), "{encoding}: {:?}", told.first());
            assert_eq!(
                told.iter().zip(&expected).find(|(a, b)| a != b),
                None,
                "{encoding}"
            );
        }
    }

    #[test]
    fn a_huge_text_matters_only_in_a_column_that_is_read() {
        let long = "x".repeat(17 << 20);
        let file = file(&[vec!["1", "2"], vec![&long, "b"]], zstd());
        assert_eq!(events_of_file(&file, "for=a"), ["1@a", "2@a"]);
        let told = events_of_file(&file, "tenant=c1");
        assert!(told == ["1: longer than 1048576 bytes", "2@b"]);
    }

    #[test]
    fn a_page_or_dictionary_that_declares_a_huge_size_is_refused() {
        let file = file(&[vec!["1"]], zstd());
        assert_eq!(events_of_file(&file, "for=a"), ["1@a"]);
        // In the dictionary's header, the unpacked size and the number of entries.
        for (at, stored) in [(7, 5), (12, 1)] {
            assert_eq!(file[at], stored * 2);
            let mut file = file.clone();
            file.splice(at..=at, *b"\xfe\xff\xff\xff\x07");
            assert_eq!(events_of_file(file, "for=a"), [TOO_LARGE]);
        }
    }

    #[test]
    fn thousands_of_columns_are_limited_only_if_they_are_read() {
        let file = file(&vec![vec!["1"]; 6200], zstd());
        assert_eq!(events_of_file(&file, "for=a"), ["1@a"]);
        let told = events_of_file(&file, "for=a row time=id value=m=c1");
        assert_eq!(told.last().unwrap(), TOO_LARGE);
    }
}

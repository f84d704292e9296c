//! Tests of CSV in the forms that spreadsheets and databases save.

use super::{Column, CsvArgs, DecimalMark, Sheet, warnings};
use raftline_codec::{Codec, Language};

fn values(args: &CsvArgs, bytes: &[u8]) -> Vec<String> {
    let records = args.convert(bytes, None).unwrap();
    records
        .iter()
        .map(|record| String::from_utf8(record.value.to_vec()).unwrap())
        .collect()
}

#[test]
fn every_saved_form_gives_the_same_record() {
    let plain = "id,name,total,paid\n007,\"Zoë\nLee\",1234.5,true\n";
    let semicolons = plain.replace(',', ";");
    let marked = format!("\u{feff}{plain}");
    let texts = [
        plain.trim_end().to_owned(),
        marked.clone(),
        plain.replace('\n', "\r\n"),
        plain.replace('\n', "\r"),
        plain.replace(',', "\t"),
        plain
            .replace("true", "TRUE,,\n \n,,,")
            .replace("paid", "paid,,"),
        plain.replace("1234.5", "\"1,234.5\""),
        format!("sep=;\n{semicolons}"),
        semicolons.replace("1234.5", "1234,5"),
        semicolons.replace("1234.5", "1.234,5"),
        semicolons.replace("1234.5", "1\u{a0}234,5"),
    ];

    let mut files = texts.map(String::into_bytes).to_vec();
    files.push(marked.encode_utf16().flat_map(u16::to_le_bytes).collect());
    files.push(marked.encode_utf16().flat_map(u16::to_be_bytes).collect());

    for file in files {
        assert_eq!(
            values(&CsvArgs::default(), &file),
            [r#"{"id":"007","name":"Zoë\nLee","total":1234.5,"paid":true}"#],
            "{}",
            file.escape_ascii()
        );
    }
}

#[test]
fn codes_stay_text() {
    for code in [
        "+4930123",
        "12E3",
        "4111111111111111",
        "192.168.100.200",
        "555 123 456",
        "01.02.2024",
        "NaN",
    ] {
        assert_eq!(
            values(
                &CsvArgs::default(),
                format!("a,b,c\n{code},,0.10").as_bytes()
            ),
            [format!(r#"{{"a":"{code}","b":null,"c":0.10}}"#)]
        );
    }
}

#[test]
fn an_invalid_or_ambiguous_row_is_located() {
    let cases: [(&[u8], &str); 10] = [
        (b"a;b\nx;1.234", "line 2, column `b`"),
        (b"a;b\nx;1.5\ny;2,5", "line 3, column `b`"),
        (b"a,b\r\"x\ry\",1\r\rz", "line 5, column `b`"),
        (b"a,b\nx,1,5", "line 2, column 3"),
        (b"a,b\nx,\"open\ny,z\n", "line 2, column 2"),
        (b"a,b\nx,\"open\ny,\"z\"\n", "line 2, column 2"),
        (b"Title\n\na;b\n1;2", "line 3, column 2"),
        (b"a,a\n1,2", "line 1 names"),
        (b"a\n\xcd\xe5\xec\xe5", "line 2 is not valid"),
        (b"", "the input is empty"),
    ];

    for (file, start) in cases {
        let error = CsvArgs::default().convert(file, None).unwrap_err();
        assert!(error.to_string().starts_with(start), "{start}: {error:#}");
    }
}

#[test]
fn flags_settle_what_cannot_be_detected() {
    let args = CsvArgs {
        header_line: Some(2),
        decimal_mark: Some(DecimalMark::Comma),
        encoding: Some(encoding_rs::WINDOWS_1251),
        text_column: vec!["c".to_owned()],
        skip_column: vec!["D".to_owned()],
        ..CsvArgs::default()
    };

    assert_eq!(
        values(&args, b"Title, 2026\na;b;c;d\n\xe4\xe0;1.234;5;x"),
        [r#"{"a":"да","b":1234,"c":"5"}"#]
    );
}

#[test]
fn another_encoding_needs_the_flag_that_the_error_names() {
    let unmarked_utf16 = "a\nKöln".encode_utf16().flat_map(u16::to_le_bytes);

    for (file, cause, name) in [
        (
            b"a\nK\xf6ln".to_vec(),
            "line 2 is not valid UTF-8",
            "windows-1252",
        ),
        (
            unmarked_utf16.collect(),
            "line 1 contains a NUL",
            "utf-16le",
        ),
    ] {
        let error = CsvArgs::default().convert(&file, None).unwrap_err();
        let message = error.to_string();
        let advice = format!("set --encoding, such as {name}");
        assert!(
            message.starts_with(cause) && message.ends_with(&advice),
            "{message}"
        );

        let args = CsvArgs {
            encoding: Some(super::parse_encoding(name).unwrap()),
            ..CsvArgs::default()
        };
        assert_eq!(values(&args, &file), [r#"{"a":"Köln"}"#]);
    }
}

/// Comparing each column with the earlier ones would take minutes.
#[test]
fn a_file_may_have_very_many_columns() {
    let names: Vec<String> = (0..50_000).map(|index| format!("c{index}")).collect();
    let file = format!("{}\n{}", names.join(","), vec!["x"; names.len()].join(","));
    let args = CsvArgs {
        skip_column: (0..5000).map(|index| format!("C_{index}")).collect(),
        ..CsvArgs::default()
    };

    let values = values(&args, file.as_bytes());
    assert!(values[0].starts_with(r#"{"c5000":"x","c5001":"x","#));
    assert_eq!(values[0].matches(':').count(), 45_000);
}

fn with_columns(names: &str) -> CsvArgs {
    CsvArgs {
        columns: names.split(',').map(str::to_owned).collect(),
        ..CsvArgs::default()
    }
}

#[test]
fn a_flag_names_the_columns_of_a_file_without_a_header() {
    assert_eq!(
        values(&with_columns("name,item"), b"ann,tea\nbob,milk\n"),
        [
            r#"{"name":"ann","item":"tea"}"#,
            r#"{"name":"bob","item":"milk"}"#
        ]
    );
    assert_eq!(
        values(&with_columns("a,b"), b"1,5;2,5\n"),
        [r#"{"a":1.5,"b":2.5}"#]
    );

    for (names, file, start) in [
        (
            "a,b",
            "1,2,3",
            "line 1, column 3: `3` has no column name in --columns",
        ),
        ("a,b,c", "1,2", "line 1, column `c`: the row ends"),
        (
            "a,b",
            "a,b\n1,2",
            "line 1 repeats the column names of --columns",
        ),
        ("a,a", "1,2", "--columns names the column `a` twice"),
        ("a,", "1,2", "--columns has an empty name"),
    ] {
        let error = with_columns(names)
            .convert(file.as_bytes(), None)
            .unwrap_err();
        assert!(error.to_string().starts_with(start), "{start}: {error:#}");
    }
}

#[test]
fn unnamed_row_labels_are_left_out_unless_a_flag_names_them() {
    for file in [
        ",id,name\n0,1,Anna\n",
        ",,id,name\n0,x,1,Anna\n",
        "\"\",\"id\",\"name\"\n\"1\",1,\"Anna\"\n",
    ] {
        assert_eq!(
            values(&CsvArgs::default(), file.as_bytes()),
            [r#"{"id":1,"name":"Anna"}"#]
        );
    }

    let args = CsvArgs {
        header_line: Some(1),
        ..with_columns("row,id")
    };
    assert_eq!(values(&args, b",id\n0,1\n"), [r#"{"row":0,"id":1}"#]);
    assert!(CsvArgs::default().convert(b"a,,c\n1,2,3\n", None).is_err());
}

#[test]
fn a_doubtful_cell_is_named_in_a_warning() {
    let warning = |args: &CsvArgs, file: &str| {
        let sheet = Sheet::read(file.as_bytes(), args).unwrap();
        let columns = Column::all(&sheet, None, args).unwrap();
        warnings::of_column(&columns[0], &sheet)
    };

    for (file, expected) in [
        (
            "a,b\n1,x\n4.00638E+12,x",
            "line 3, column `a`: `4.00638E+12` looks like",
        ),
        (
            "a;b\nA7;x\n4,00638E+12;x",
            "line 3, column `a`: `4,00638E+12` looks like",
        ),
        ("a,b\n\\N,x", "line 2, column `a`: `\\N` is sent as text"),
        (
            "a,b\ntea,x\nNULL,x",
            "line 3, column `a`: `NULL` is sent as text",
        ),
    ] {
        let text = warning(&CsvArgs::default(), file).expect(file);
        assert!(text.contains(expected), "{text}");
    }

    for file in [
        "a;b\n38,40;x",
        "a,b\n\"1,234.5\",x",
        "a,b\n1.5E+03,x",
        "a,b\n4.006381333931E+12,x",
        "a,b\nNull,x",
    ] {
        assert_eq!(warning(&CsvArgs::default(), file), None, "{file}");
    }
}

#[test]
fn a_cell_that_may_be_a_list_needs_a_flag() {
    for file in [
        "a,b\n\"101,102,103\",x\n104,x",
        "a;b\n101,102,103;x\n104;x",
        "a,b\n\"101,102\",x\n\"7,8\",x",
    ] {
        let error = CsvArgs::default()
            .convert(file.as_bytes(), None)
            .unwrap_err();
        assert!(
            error.to_string().starts_with("line 2, column `a`"),
            "{error:#}"
        );
    }

    let file = b"a,b\n\"38,40\",x";
    let number = CsvArgs {
        decimal_mark: Some(DecimalMark::Comma),
        ..CsvArgs::default()
    };
    let text = CsvArgs {
        text_column: vec!["a".to_owned()],
        ..CsvArgs::default()
    };
    assert_eq!(values(&number, file), [r#"{"a":38.40,"b":"x"}"#]);
    assert_eq!(values(&text, file), [r#"{"a":"38,40","b":"x"}"#]);
}

#[test]
fn without_a_schema_the_words_of_databases_stay_text() {
    assert_eq!(
        values(
            &CsvArgs::default(),
            b"a,b,c\nt,\\N,2026-11-22 08:30:00+00\n"
        ),
        [r#"{"a":"t","b":"\\N","c":"2026-11-22 08:30:00+00"}"#]
    );
}

/// Reads one cell for a field of the given type. Returns its JSON, unless it is left out, and the column's warning.
fn typed_cell(
    language: Language,
    field_type: &str,
    cell: &str,
) -> (Option<String>, Option<String>) {
    let schema = if language == Language::Avro {
        format!(r#"{{"type":"record","name":"R","fields":[{{"name":"a","type":{field_type}}}]}}"#)
    } else {
        format!(r#"{{"properties":{{"a":{field_type}}}}}"#)
    };
    let codec = Codec::new(1, language, &schema, &[]).unwrap();
    let fields = codec.fields(None).unwrap();

    let args = CsvArgs {
        skip_column: vec!["id".to_owned()],
        ..CsvArgs::default()
    };
    let sheet = Sheet::read(format!("id,a\n1,{cell}\n").as_bytes(), &args).unwrap();
    let columns = Column::all(&sheet, Some(fields.as_slice()), &args).unwrap();

    let json = columns[0].json(&sheet.rows[0], &args).unwrap();
    (json, warnings::of_column(&columns[0], &sheet))
}

#[test]
fn a_quoted_cell_may_be_null_in_a_field_that_is_not_a_string() {
    for (language, field_type) in [
        (Language::Avro, r#"["null","long"]"#),
        (Language::Avro, r#"["null","bytes"]"#),
        (
            Language::Avro,
            r#"["null",{"type":"enum","name":"E","symbols":["A"]}]"#,
        ),
        (
            Language::Avro,
            r#"["null",{"type":"string","logicalType":"uuid"}]"#,
        ),
        (
            Language::Json,
            r#"{"type":["null","string"],"format":"email"}"#,
        ),
        (
            Language::Json,
            r#"{"type":["null","string"],"enum":[null,"A"]}"#,
        ),
        (
            Language::Json,
            r#"{"type":["null","string"],"minLength":1}"#,
        ),
    ] {
        for cell in [r#""""#, r#""\N""#] {
            let (json, _) = typed_cell(language, field_type, cell);
            assert_eq!(json.as_deref(), Some("null"), "{field_type}: {cell}");
        }
    }
}

#[test]
fn an_empty_cell_is_advised_only_where_it_gives_null() {
    for (field_type, cell, advice) in [
        (r#""string""#, r"\N", "the schema must allow null"),
        (r#"["null","string"]"#, "NULL", "leave the cell empty"),
        (r#"["null","string"]"#, r#""\N""#, "without quotes"),
    ] {
        let (_, warning) = typed_cell(Language::Avro, field_type, cell);
        assert!(warning.unwrap().contains(advice), "{field_type}: {cell}");
    }
}

#[test]
fn an_empty_cell_is_left_out_if_the_format_has_no_empty_text() {
    for (format, cell, expected) in [
        ("date-time", "", None),
        ("time", "", None),
        ("email", "", None),
        ("time", "08:30:00Z", Some(r#""08:30:00Z""#)),
        ("uri-reference", "", Some(r#""""#)),
    ] {
        let field_type = format!(r#"{{"type":"string","format":"{format}"}}"#);
        let (json, _) = typed_cell(Language::Json, &field_type, cell);
        assert_eq!(json.as_deref(), expected, "{format}");
    }
}

#[test]
fn an_avro_timestamp_takes_the_number_that_consume_prints() {
    let field_type = r#"{"type":"long","logicalType":"timestamp-millis"}"#;
    let (json, _) = typed_cell(Language::Avro, field_type, "1782907200000");
    assert_eq!(json.as_deref(), Some("1782907200000"));
}

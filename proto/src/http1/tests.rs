use super::{
    fields::{is_text, text_bytes},
    *,
};
use proptest::prelude::*;

const BOUNDS: HeadBounds = HeadBounds {
    bytes_max: 128,
    fields_max: 3,
};

/// Framing and keep-alive of a head that arrives byte by byte.
fn read<H>(
    head: &str,
    parse: fn(&[u8], HeadBounds) -> Result<Parsed<H>, Malformed>,
) -> Result<(Framing, bool), Malformed> {
    let (head, mut finder) = (head.as_bytes(), HeadFinder::default());
    let found = (0..=head.len()).find_map(|end| finder.find(&head[..end], BOUNDS).transpose());
    assert_eq!(found.expect("it is not waited for")?, head.len());
    parse(head, BOUNDS).map(|parsed| (parsed.framing, parsed.keep_alive))
}

#[test]
fn fields_frame_a_request_in_one_way_or_it_is_refused() {
    for (fields, expected) in [
        ("A: b", Ok(Framing::Length(0))),
        ("CONTENT-length:\t007 ", Ok(Framing::Length(7))),
        (
            "Content-Length: 7\r\nContent-Length: 7",
            Ok(Framing::Length(7)),
        ),
        ("Transfer-Encoding: Chunked", Ok(Framing::Chunked)),
        (
            "Content-Length: 7\r\nContent-Length: 8",
            Err(Malformed::Length),
        ),
        ("Content-Length: 7, 7", Err(Malformed::Length)),
        ("Content-Length: +7", Err(Malformed::Length)),
        ("Content-Length: -0", Err(Malformed::Length)),
        ("Content-Length:", Err(Malformed::Length)),
        (
            "Content-Length: 9223372036854775808",
            Err(Malformed::Length),
        ),
        (
            "Content-Length: 7\r\nTransfer-Encoding: chunked",
            Err(Malformed::Coding),
        ),
        (
            "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked",
            Err(Malformed::Coding),
        ),
        ("Transfer-Encoding: gzip, chunked", Err(Malformed::Coding)),
        ("Transfer-Encoding: chun\u{212a}ed", Err(Malformed::Coding)),
        ("Transfer-Encoding:\x0cchunked", Err(Malformed::Line)),
        ("A : b", Err(Malformed::Line)),
        (": b", Err(Malformed::Line)),
        (" A: b", Err(Malformed::Line)),
        ("A: b\r\n c", Err(Malformed::Line)),
        ("A: b\nC: d", Err(Malformed::Line)),
        ("A: b\rC: d", Err(Malformed::Line)),
        ("A:\r\nB:\r\nC:\r\nD:", Err(Malformed::TooLarge)),
        (&format!("A: {:104}", ""), Ok(Framing::Length(0))),
        (&format!("A: {:105}", ""), Err(Malformed::TooLarge)),
    ] {
        let head = format!("POST / HTTP/1.1\r\n{fields}\r\n\r\n");
        assert_eq!(
            read(&head, RequestHead::parse).map(|read| read.0),
            expected,
            "{fields:?}"
        );
        let whole = HeadFinder::default()
            .find(head.as_bytes(), BOUNDS)
            .and_then(|_| RequestHead::parse(head.as_bytes(), BOUNDS));
        assert_eq!(
            whole.map(|parsed| parsed.framing),
            expected,
            "{fields:?} in one piece"
        );
    }
}

#[test]
fn a_request_line_has_three_parts_and_its_version_decides_about_keep_alive() {
    for (head, keep_alive) in [
        ("\r\n\r\nGET / HTTP/1.1", Some(true)),
        ("GET / HTTP/1.1\r\nConnection: TE, Close", Some(false)),
        ("GET / HTTP/1.0", Some(false)),
        ("GET / HTTP/1.0\r\nConnection: keep-alive", Some(true)),
        ("POST / HTTP/1.0\r\nTransfer-Encoding: chunked", None),
        ("GET  / HTTP/1.1", None),
        ("GET /#a b HTTP/1.1", None),
        ("GET\t/ HTTP/1.1", None),
        ("GET HTTP/1.1", None),
        ("PRI * HTTP/2.0", None),
    ] {
        let read = read(&format!("{head}\r\n\r\n"), RequestHead::parse);
        assert_eq!(read.ok().map(|read| read.1), keep_alive, "{head:?}");
    }
}

#[test]
fn a_connection_is_kept_only_after_a_reply_with_a_clear_end() {
    for (head, expected) in [
        ("200\r\nContent-Length: 2", Ok((Framing::Length(2), true))),
        ("200 OK", Ok((Framing::UntilClose, false))),
        ("204 No Content", Ok((Framing::Length(0), true))),
        (
            "204 No Content\r\nContent-Length: 2",
            Ok((Framing::Length(0), false)),
        ),
        ("101 Switching Protocols", Ok((Framing::Length(0), false))),
        ("2000 OK", Err(Malformed::StartLine)),
    ] {
        assert_eq!(
            read(&format!("HTTP/1.1 {head}\r\n\r\n"), ResponseHead::parse),
            expected,
            "{head:?}"
        );
    }
}

#[test]
fn empty_lines_do_not_begin_a_head() {
    let mut finder = HeadFinder::default();
    for (bytes, has_begun) in [("\r\n", false), ("\r\n\r\n", false), ("\r\n\r\nG", true)] {
        assert_eq!(
            (finder.find(bytes.as_bytes(), BOUNDS), finder.has_begun()),
            (Ok(None), has_begun)
        );
    }
}

#[test]
fn chunks_mean_the_same_in_pieces_of_every_size() {
    for (chunks, expected) in [
        ("1\r\na\r\n02\r\nbc\r\n0\r\n\r\n", Some("abc")),
        ("1 ;x=\"\\\"\"\r\na\r\n0\r\nT: 1\r\n\r\n", Some("a")),
        ("1\na\r\n0\r\n\r\n", None),
        ("1;x\ny\r\na\r\n0\r\n\r\n", None),
        ("1;x=\"\r\n\"\r\n0\r\n\r\n", None),
        ("1\r\nabc0\r\n\r\n", None),
        ("0x1\r\na\r\n0\r\n\r\n", None),
        ("\r\n\r\n", None),
        ("10000000000000000\r\n\r\n", None),
        ("0\r\n\n", None),
        ("0\r\nGET / HTTP/1.1\r\n\r\n", None),
        (&format!("0;{:9000}\r\n\r\n", ""), None),
    ] {
        for size in 1..40 {
            let (mut decoder, mut body, mut consumed) =
                (BodyDecoder::new(Framing::Chunked), Vec::new(), 0);
            for piece in format!("{chunks}NEXT").into_bytes().chunks_mut(size) {
                let decoded = decoder.decode(piece).unwrap_or_default();
                body.extend_from_slice(&piece[..decoded.data]);
                consumed += decoded.consumed;
            }
            let found = decoder.decode(&mut []).ok().map(|_| (&body[..], consumed));
            assert_eq!(
                found,
                expected.map(|body| (body.as_bytes(), chunks.len())),
                "{chunks:?}"
            );
        }
    }
}

#[test]
fn no_name_or_value_injects_a_line_or_a_framing() {
    let mut headers = Fields::from_iter([
        ("A", "1"),
        ("b\r\nc", "2"),
        ("d", "3\r\ne: 4"),
        ("Transfer-Encoding", "chunked"),
    ]);
    headers.insert(FieldName::McpName, "x\ny");
    headers.insert_named("a", "5");
    let mut written = Vec::new();
    RequestHead {
        headers,
        ..RequestHead::default()
    }
    .write(2, &mut written);
    assert_eq!(
        written,
        b"GET / HTTP/1.1\r\na: 5\r\ncontent-length: 2\r\n\r\n"
    );
}

proptest! {
    #[test]
    fn text_ends_at_the_first_control_character(text in "[ -~]{0,20}", rest: Vec<u8>) {
        let bytes = [text.as_bytes(), &rest].concat();
        prop_assert_eq!(text_bytes(&bytes), bytes.iter().take_while(|&&byte| is_text(byte)).count());
    }

    #[test]
    fn the_size_of_a_chunk_is_hexadecimal(bits: usize, shift in 0..usize::BITS) {
        let mut written = Vec::new();
        write_chunk_size(bits >> shift, &mut written);
        prop_assert_eq!(written, format!("{:X}\r\n", bits >> shift).into_bytes());
    }
}

#[test]
fn a_known_name_is_recognised_in_any_case_and_with_no_other_byte() {
    for &name in fields::ALL_NAMES {
        let text = name.as_str();
        for (at, byte) in (0..text.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut line = format!("{text}: v\r\n").into_bytes();
            line[at] = byte;
            let is_it = line[..text.len()].eq_ignore_ascii_case(text.as_bytes());
            let fields = Fields::parse(&line, 1).unwrap_or_default();
            assert_eq!(fields.get(name), is_it.then_some("v"), "{line:?}");
            assert!(!is_it || fields.as_str() == format!("{text}: v\r\n"));
        }
    }
}

#[test]
fn a_shortened_value_is_passed_on_like_a_new_one() {
    let long = format!("{}_t", "p".repeat(40));
    for (lines, value) in [
        ("mcp-name: é_tool\r\nhost:\th \r\n", "tool"),
        ("mcp-name:s_tool\r\nhost: h\r\n", ""),
        ("mcp-name: s_tool\r\nhost:h\r\n", "other"),
        ("mcp-name: s_t\r\nmcp-name: s_t\r\nhost: h\r\n", "t"),
        (&format!("mcp-name: {long}\r\nhost: h\r\n"), "t"),
    ] {
        let mut fields = Fields::parse(lines.as_bytes(), 3).unwrap();
        fields.shorten(FieldName::McpName, value);
        let again = Fields::parse(fields.as_str().as_bytes(), 3).unwrap();
        assert!(again.all(FieldName::McpName).eq([value]), "{lines}");
        let passed: Fields = fields.iter().collect();
        let mut passed: Vec<_> = passed.as_str().split_inclusive('\n').collect();
        passed.sort_unstable();
        assert_eq!(passed, ["host: h\r\n", &format!("mcp-name: {value}\r\n")]);
    }
}

use expect_test::expect;
use quorumkv_client::{
    Compare, LeaseId, Op, Order, Projection, RangeOptions, Span, Transaction, Txn, Version,
};

use super::parser::parse;

#[track_caller]
fn check(text: impl AsRef<[u8]>, expected: &Txn) {
    assert_eq!(parse(text.as_ref()), Ok(Transaction::from(expected.clone())));
}

#[test]
fn conditions_nest_on_one_line_or_on_many() {
    let inner = Txn::new().when([Compare::absent(Span::prefix("p/"))]).then([Op::delete("b")]);
    let txn = Txn::new()
        .when([Compare::version("a").equals(Version::new(3)), Compare::value("a b").differs_from("x")])
        .then([Op::put("a", "1"), inner.into()])
        .otherwise([Op::get("a")]);
    check(
        "if version(a)=3 and value('a b') != x then put a 1; if absent(--prefix p/) then del b end else get a",
        &txn,
    );
    check(
        "# a comment\nIF version(a) == 3\n  and value(\"a b\") != \"x\"\nthen\n  put a 1 # another\n\n  \
         if absent(p/ --prefix) then\n    del b\n  end\nelse\n  get a\nend\n",
        &txn,
    );
}

#[test]
fn operations_take_options_in_any_order() {
    let options = RangeOptions { limit: 2, order: Order::Descending, projection: Projection::Keys };
    check(
        "put k v --lease=ab; put --lease none u http://h/?a=(b)#c; get --limit 2 --to=\"z z\" --reverse --keys-only",
        &Txn::new().then([
            Op::put_with_lease("k", "v", LeaseId::new(0xab)),
            Op::put("u", "http://h/?a=(b)#c"),
            Op::get_with(Span::range("", "z z"), options),
        ]),
    );
}

#[test]
fn quotes_carry_any_bytes() {
    let txn = Txn::new().then([Op::put(&b"\xff\n\"\xc3\xa9\xc3\xa9"[..], r"a\n;#"), Op::put("end", "--x y")]);
    check(r#"put "\xff\n\"\u00e9\u{e9}" 'a\n;#'; put "end" "--x y""#, &txn);
    check(r#"put “\xff\n"éé” ‘a\n;#’; put „end“ “--x y”"#, &txn);
}

#[test]
fn files_from_windows_are_read() {
    let (text, txn) = ("put a é\r\nput b 2\r\n", Txn::new().then([Op::put("a", "é"), Op::put("b", "2")]));
    let marked = format!("\u{feff}{text}");
    check(text, &txn);
    check(&marked, &txn);
    for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        let wide = |text: &str| text.encode_utf16().flat_map(to_bytes).collect::<Vec<_>>();
        check(wide(&marked), &txn);
        let unmarked = super::scanner::decode(&wide("put a 1")).unwrap_err();
        assert!(unmarked.message.contains("save the file as UTF-8"), "{unmarked}");
    }
}

#[test]
fn the_form_of_etcdctl_has_its_meanings() {
    let tests = [Compare::version("k").greater_than(Version::ZERO), Compare::count("k").equals(2_u64)];
    let txn = Txn::new().when(tests).then([Op::put("k", "end")]).otherwise([Op::get(Span::range("a", "c"))]);
    check("mod(\"k\") > \"0\"\nversion(\"k\") = \"2\"\n\nput k end\n\nget a c\n\n", &txn);
    let only_otherwise = Txn::new().when([Compare::value("k").equals("v")]).otherwise([Op::delete("k")]);
    check("value(\"k\") = \"v\"\r\n\r\n\r\n# comment\r\ndel k\r\n", &only_otherwise);
    check("\nput k v\n\n\n", &Txn::new().then([Op::put("k", "v")]));
}

#[test]
fn errors_name_the_line_the_column_and_the_cause() {
    let (deep, long) = ("if exists(a) then ".repeat(100_000), "get a\n".repeat(2000));
    let texts: [&[u8]; 21] = [
        b"",
        b"put a",
        b"put a hello world",
        b"put a 1\nputt b 2",
        b"put a \"1",
        br#"put a "C:\data""#,
        b"put a \xe9",
        b"put a 1 --limit 2",
        b"put a 1 --ttl 2",
        b"put a --b",
        b"put '' 1",
        b"put a 1\n  del --prefix a",
        b"del --prefix ''",
        b"if version(a) >= 1 then get a",
        b"if version(a) = x then get a",
        b"if exists(a) or exists(b) then get a",
        b"if exists(a) then\n put a 1\n",
        b"get a end",
        b"\nput a 1\n\nput b 2\n",
        deep.as_bytes(),
        long.as_bytes(),
    ];
    let errors: String = texts.iter().map(|text| format!("{}\n", parse(text).unwrap_err())).collect();
    expect![[r#"
        line 1, column 1: expected put, del, get or if, found the end of the input
        line 1, column 6: expected a key and a value (quote one that is a keyword), found the end of the input
        line 1, column 13: too many arguments: quote text with spaces, and separate operations with `;`
        line 2, column 1: expected put, del, get or if, found `putt`
        line 1, column 7: this quote is not closed in its line
        line 1, column 10: invalid escape: use \\, \", \n, \r, \t, \xHH, \uHHHH or \u{H…}, or single quotes
        line 1, column 7: this is not text in UTF-8: save the file as UTF-8, and write other bytes as "\xHH"
        line 1, column 17: --limit does not apply here, or is repeated
        line 1, column 9: a transaction has no --ttl: use `kvctl lease grant` and --lease
        line 1, column 7: unknown option: quote a key or value that begins with --
        line 1, column 5: a key has 1 to 65535 bytes
        line 1, column 1: another operation on the same path also puts or deletes this key
        line 1, column 5: this matches all keys: to delete them all, use --all
        line 1, column 15: expected =, !=, < or >, found `>=`
        line 1, column 17: expected a number from 0 to 2^64 - 1
        line 1, column 14: expected `and` or `then`, found `or`
        line 1, column 1: this `if` has no `end`
        line 1, column 7: expected put, del, get or if, found `end`
        line 1, column 1: after an empty first line, etcdctl would skip the last paragraph: remove one of the two
        line 1, column 289: conditions are nested at most 16 deep
        line 1025, column 1: a transaction has at most 1024 steps
    "#]].assert_eq(&errors);
}
